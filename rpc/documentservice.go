package rpc

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

const (
	// watchPause separates two scans of a watch, so that its cost does not grow with the write rate.
	watchPause = 20 * time.Millisecond
	// watchIdle is the interval of empty batches, by which a client detects a dead node.
	watchIdle = 500 * time.Millisecond
	// watchedMax bounds the documents of a watch: each scan holds up the state machine.
	watchedMax = 100_000
)

// documentService implements [pb.DocumentServiceServer].
type documentService struct {
	pb.UnsafeDocumentServiceServer
	server *Server
	node   Node
}

type documentStream = grpc.ServerStreamingServer[pb.ListDocumentsResponse]

func (d *documentService) ListDocuments(r *pb.ListDocumentsRequest, stream documentStream) error {
	ns := wire.NamespaceOf(r.GetNamespace())
	if err := lockcluster.ValidateNamespace(ns); err != nil {
		return err
	}
	if r.GetWatch() || lockcluster.IsAgentNamespace(ns) {
		return d.follow(ns, r, stream)
	}
	view, err := d.node.View(stream.Context())
	if err != nil {
		return err
	}
	var all []*lockcluster.Document
	state.Documents(view, ns, r.GetPrefix(), func(doc *lockcluster.Document) bool {
		all = append(all, doc)
		return true
	})
	return sendDocuments(stream, view.Index(), all, nil)
}

// follow serves documents from the node's replicated state, without involving a legacy system.
func (d *documentService) follow(ns string, r *pb.ListDocumentsRequest, stream documentStream) error {
	ctx, cancel := d.server.whileCurrent(stream.Context())
	defer cancel()
	if err := d.server.awaitCurrent(ctx); err != nil {
		return err
	}
	var known map[string]uint64
	var sent time.Time
	for {
		docs, index, err := d.scan(ns, r.GetPrefix())
		if err != nil {
			return err
		}
		var changed []*lockcluster.Document
		var deleted []string
		changed, deleted, known = diffDocuments(known, docs)
		if len(changed)+len(deleted) > 0 || time.Since(sent) >= watchIdle {
			if err := sendDocuments(stream, index, changed, deleted); err != nil || !r.GetWatch() {
				return err
			}
			sent = time.Now()
		}
		idle, stop := context.WithDeadline(ctx, sent.Add(watchIdle))
		_ = d.node.AwaitIndex(idle, index+1) // a timeout is followed by an empty batch
		stop()
		select {
		case <-ctx.Done():
			return cmp.Or(stream.Context().Err(), fmt.Errorf("%w: the watch has ended: %v", lockcluster.ErrNotReady, context.Cause(ctx)))
		case <-time.After(watchPause):
		}
	}
}

func (d *documentService) scan(ns, prefix string) (docs []*lockcluster.Document, index uint64, err error) {
	d.node.StaleRead(func(s state.Reader, at uint64) {
		index = at
		if m := state.GetMigration(s); m.Decides(ns) != lockcluster.SystemEnhanced {
			err = fmt.Errorf("%w: in mode %s the documents of namespace %s cannot be watched", lockcluster.ErrRefused, m.Mode, ns)
			return
		}
		state.Documents(s, ns, prefix, func(doc *lockcluster.Document) bool {
			docs = append(docs, doc)
			return len(docs) <= watchedMax
		})
	})
	if len(docs) > watchedMax {
		err = fmt.Errorf("%w: more than %d documents match: use a longer prefix", lockcluster.ErrRefused, watchedMax)
	}
	return docs, index, err
}

// diffDocuments compares docs with the revisions that the client has, and returns those it has afterwards.
func diffDocuments(known map[string]uint64, docs []*lockcluster.Document) (changed []*lockcluster.Document, deleted []string, next map[string]uint64) {
	next = make(map[string]uint64, len(docs))
	for _, doc := range docs {
		if next[doc.Key] = doc.Revision; known[doc.Key] != doc.Revision {
			changed = append(changed, doc)
		}
	}
	for key := range known {
		if _, ok := next[key]; !ok {
			deleted = append(deleted, key)
		}
	}
	return changed, deleted, next
}

// sendDocuments sends one batch in messages of about [wire.ChunkSize].
func sendDocuments(stream documentStream, index uint64, changed []*lockcluster.Document, deleted []string) error {
	out, size := &pb.ListDocumentsResponse{}, 0
	added := func(n int) error {
		if size += n; size < wire.ChunkSize {
			return nil
		}
		full := out
		out, size = &pb.ListDocumentsResponse{}, 0
		return stream.Send(full)
	}
	for _, doc := range changed {
		out.Documents = append(out.Documents, wire.DocumentToPB(doc, exact))
		if err := added(len(doc.Key) + len(doc.Value)); err != nil {
			return err
		}
	}
	for _, key := range deleted {
		out.DeletedKeys = append(out.DeletedKeys, wire.DocumentToPB(&lockcluster.Document{Key: key}, nil).GetKey()) // made valid UTF-8
		if err := added(len(key)); err != nil {
			return err
		}
	}
	out.Complete, out.Index = true, index
	return stream.Send(out)
}

// exact shows a stored value unchanged. [access.allows] requires the role client for it.
func exact(raw []byte) []byte { return raw }

// shownTo returns what a read shows of stored values.
func shownTo(r interface{ GetExact() bool }, include bool) wire.Shown {
	if r.GetExact() {
		return exact
	}
	return shown(include)
}

// readIn is [Node.Read] of one namespace. An agent namespace stays readable while a legacy store is down.
func readIn(ctx context.Context, node Node, ns string, f func(r state.Reader, index uint64)) error {
	if !lockcluster.IsAgentNamespace(ns) {
		return node.Read(ctx, f)
	}
	if err := node.AwaitCurrent(ctx); err != nil {
		return err
	}
	node.StaleRead(f)
	return nil
}
