package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/internal/userfile"
)

// countingWriter counts the bytes written through it.
type countingWriter struct {
	to io.Writer
	n  int64
}

// Write implements [io.Writer].
func (w *countingWriter) Write(b []byte) (int, error) {
	n, err := w.to.Write(b)
	w.n += int64(n)
	return n, err
}

// saveToStdout streams a backup to standard output and verifies it on the way, so it needs no
// writable disk. The summary goes to standard error.
func (a *app) saveToStdout(ctx context.Context, c *connection) error {
	if terminal(a.Out) {
		return usagef("a backup is binary and holds credentials: redirect standard output, or name a file")
	}
	defer beModest()()
	out := &countingWriter{to: a.Out}
	r, w := io.Pipe()
	sent := make(chan error, 1)
	go func() {
		err := c.SnapshotSave(ctx, io.MultiWriter(out, w))
		_ = w.CloseWithError(err) // never fails
		sent <- err
	}()
	info, err := cluster.InspectSnapshot(buffered(r))
	_ = r.Close() // unblocks the sender if verification has failed
	if saved := <-sent; saved != nil && (err == nil || !errors.Is(saved, io.ErrClosedPipe)) {
		err = saved
	}
	if err != nil {
		return fmt.Errorf("save backup: %w; discard the output", err)
	}
	a.noteLegacy(ctx, c, legacyNotSaved)
	b, diagnostics := backupOf(userfile.Stream, out.n, info), *a
	diagnostics.Out = a.Err
	return diagnostics.print(b, b.table)
}

// inspectStdin verifies the backup on standard input and copies it to keep.
func (a *app) inspectStdin(keep io.Writer) (backupView, error) {
	if in, ok := a.In.(io.Writer); ok && terminal(in) {
		return backupView{}, usagef("standard input is a terminal: redirect it from a backup, or name a file")
	}
	read := &countingWriter{to: keep}
	info, err := cluster.InspectSnapshot(buffered(io.TeeReader(a.In, read)))
	if err != nil {
		return backupView{}, fmt.Errorf("standard input is not a sound backup: %w", err)
	}
	return backupOf(userfile.Stream, read.n, info), nil
}

// openBackup verifies a backup and opens it. Standard input is copied to an unlinked
// temporary file, because a restore reads the backup again on each retry.
func (a *app) openBackup(path string) (f *os.File, b backupView, err error) {
	if path != userfile.Stream {
		if b, err = inspect(path); err == nil {
			f, err = os.Open(path)
		}
		return f, b, err
	}
	if f, err = os.CreateTemp("", "lockcluster-restore-*"); err != nil {
		return nil, b, fmt.Errorf("buffer standard input: %w: set TMPDIR to a writable directory", err)
	}
	if err = os.Remove(f.Name()); err == nil {
		b, err = a.inspectStdin(f)
	}
	if err != nil {
		return nil, b, errors.Join(err, f.Close())
	}
	return f, b, nil
}
