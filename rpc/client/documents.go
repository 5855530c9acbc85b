package client

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// watchSilenceMin is the least time without a message after which a watch moves to another node.
const watchSilenceMin = 2 * time.Second

// DocumentChanges leads from one state of the watched documents to a newer one.
type DocumentChanges struct {
	// Reset is set when Changed is a full listing that replaces everything received before: at the
	// start, and after a change of node.
	Reset   bool
	Changed []lockcluster.Document
	Deleted []string
	Index   uint64 // log index of the new state
}

// ListDocuments returns the documents whose key begins with prefix, in key order, with the exact
// stored bytes. It is linearizable and takes the role client.
func (c *Client) ListDocuments(ctx context.Context, ns, prefix string) (docs []lockcluster.Document, err error) {
	err = c.documents(ctx, &pb.ListDocumentsRequest{Namespace: ns, Prefix: prefix}, func(all DocumentChanges) { docs = all.Changed })
	return docs, err
}

// WatchDocuments calls each with a listing as by [Client.ListDocuments], then with the changes, and with
// empty changes twice a second while there are none. Changes in quick succession are merged.
//
// It always returns an error: when ctx ends, no node has answered for [Config.Timeout], or the stream has
// reached its maximum age. Call it again to continue.
func (c *Client) WatchDocuments(ctx context.Context, ns, prefix string, each func(DocumentChanges)) error {
	return c.documents(ctx, &pb.ListDocumentsRequest{Namespace: ns, Prefix: prefix, Watch: true}, each)
}

func (c *Client) documents(ctx context.Context, in *pb.ListDocumentsRequest, each func(DocumentChanges)) error {
	return c.stream(ctx, kindRead, func() bool { return true }, func(ctx context.Context, cc *grpc.ClientConn, w *watch) error {
		w.limit = max(w.limit, watchSilenceMin)
		w.begin()
		stream, err := pb.NewDocumentServiceClient(cc).ListDocuments(ctx, in)
		if err != nil {
			return err
		}
		for batch := (DocumentChanges{Reset: true}); ; {
			w.begin()
			out, err := stream.Recv()
			w.end()
			if errors.Is(err, io.EOF) {
				return errStreamEnded
			} else if err != nil {
				return err
			}
			for _, doc := range out.GetDocuments() {
				batch.Changed = append(batch.Changed, *wire.DocumentFromPB(doc))
			}
			batch.Deleted, batch.Index = append(batch.Deleted, out.GetDeletedKeys()...), out.GetIndex()
			if !out.GetComplete() {
				continue
			}
			each(batch)
			if !in.GetWatch() {
				return nil
			}
			batch = DocumentChanges{}
		}
	})
}
