package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/lockcluster/lockcluster/internal/diskspace"
	"github.com/lockcluster/lockcluster/internal/fsync"
)

const (
	// walSegmentSize is the size of a segment of the log: to write one in advance
	// must not take long, see [walFiles].
	walSegmentSize = 16 << 20
	// walSpareFile is the next segment, until it is one; in raftDir.
	walSpareFile = "wal-spare"
	// A spare is written while the log is in use: in small steps.
	spareStep  = 1 << 20
	sparePiece = 4 << 10
	sparePause = 5 * time.Millisecond
)

// segmentFiles are raft-wal's files. Raft-wal treats any other file with the suffix of
// its segments, such as a copy, as damage.
type segmentFiles struct{ *walfs.FS }

// ListDir implements [types.VFS].
func (s segmentFiles) ListDir(dir string) ([]string, error) {
	names, err := s.FS.ListDir(dir)
	return slices.DeleteFunc(names, func(name string) bool {
		var info types.SegmentInfo
		_, err := fmt.Sscanf(name, "%d-%x.wal", &info.BaseIndex, &info.ID)
		return err != nil || segment.FileName(info) != name
	}), err
}

// walFiles are raft-wal's files, with two differences. Segments are deleted in
// the background, see [walFiles.Delete]. And a segment is written with zeros
// before it is used. To raft-wal that is the same as room that was only
// set aside, but then each sync of an appended entry has to wait for the file
// system's journal, where it meets whatever else is being written. With two
// nodes on a disk a sync takes a quarter less, beside a backup much less.
type walFiles struct {
	segmentFiles
	spare string     // where the next segment is made
	space *diskSpace // lends what a segment needs; may be nil

	ctx    context.Context // ends with close
	cancel context.CancelFunc
	wg     sync.WaitGroup
	failed atomic.Pointer[error] // why a segment was not made

	mu       sync.Mutex // guards what follows
	ready    uint64     // size of the spare, 0 while there is none
	making   bool       // a spare is being made; then ready is 0
	unwanted []string   // segments to delete
	deleting bool
}

var _ types.VFS = (*walFiles)(nil)

// newWALFiles is for the log in raftPath/walDir. It has to be closed after the log.
func newWALFiles(raftPath string) *walFiles {
	w := &walFiles{segmentFiles: segmentFiles{walfs.New()}, spare: filepath.Join(raftPath, walSpareFile)}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	return w
}

// Close stops the writing and deleting in the background.
func (w *walFiles) Close() error {
	w.cancel()
	w.wg.Wait()
	if err := os.Remove(w.spare); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the spare segment: %w", err)
	}
	return nil
}

// Create implements [types.VFS].
func (w *walFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	f, err := w.create(dir, name, size)
	if err != nil {
		w.failed.Store(&err)
	}
	return f, err
}

func (w *walFiles) create(dir, name string, size uint64) (types.WritableFile, error) {
	path := filepath.Join(dir, name)
	defer w.prepare(size)
	used, making, err := w.useSpare(path, size)
	if making { // the log grows faster than spares are made, and must not wait
		f, err := w.FS.Create(dir, name, size)
		if !isNoSpace(err) {
			return f, err
		}
		_ = os.Remove(path) // there is space for one of them only
		for making {
			time.Sleep(sparePause)
			used, making, err = w.useSpare(path, size)
		}
	}
	if !used && err == nil {
		err = w.write(path, size, 0) // the first of all
	}
	if err != nil {
		return nil, err
	}
	return w.OpenWriter(dir, name)
}

// useSpare makes the spare the segment at path, if there is one of that size; else it reports whether one
// is being made. Until the spare has its new name nobody else may begin to make one: that would
// delete this one, or write zeros over the log.
func (w *walFiles) useSpare(path string, size uint64) (used, making bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ready != size {
		return false, w.making, nil
	}
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return false, false, fmt.Errorf("create %s: %w", path, fs.ErrExist)
	}
	w.ready = 0
	switch err := os.Rename(w.spare, path); {
	case errors.Is(err, fs.ErrNotExist): // somebody has removed it
		return false, false, nil
	case err != nil:
		return false, false, fmt.Errorf("use the spare segment: %w", err)
	}
	return true, false, nil
}

// write makes a segment, from the reserve if need be.
func (w *walFiles) write(path string, size uint64, pause time.Duration) error {
	if w.space != nil {
		defer w.space.lend(walSegmentSpace)()
	}
	return writeZeros(w.ctx, path, size, pause)
}

// OpenWriter implements [types.VFS].
func (w *walFiles) OpenWriter(dir, name string) (types.WritableFile, error) {
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	return &walFile{File: f, dir: dir}, nil
}

// Delete implements [types.VFS]. It returns before the file is gone: when a
// snapshot has made a long log superfluous, raft-wal deletes many segments while
// appends wait. After a crash or [walFiles.Close] raft-wal deletes the rest when it is
// opened, because it has noted which segments count, and uses no name twice.
func (w *walFiles) Delete(dir, name string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unwanted = append(w.unwanted, filepath.Join(dir, name))
	if !w.deleting {
		w.deleting = true
		w.wg.Go(w.deleteUnwanted)
	}
	return nil
}

// deleteUnwanted deletes one file after the other, with pauses in which the file
// system can serve the log.
func (w *walFiles) deleteUnwanted() {
	for {
		w.mu.Lock()
		if len(w.unwanted) == 0 || w.ctx.Err() != nil {
			w.deleting = false
			w.mu.Unlock()
			return
		}
		path := w.unwanted[0]
		w.unwanted = w.unwanted[1:]
		w.mu.Unlock()
		_ = os.Remove(path) // raft-wal tries again when it is opened
		select {
		case <-time.After(sparePause):
		case <-w.ctx.Done():
		}
	}
}

// prepare has a spare of that size made, if there is none yet. Without one the
// next segment is made in raft-wal's own way, so an error here does no harm.
func (w *walFiles) prepare(size uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ready != 0 || w.making {
		return
	}
	w.making = true
	w.wg.Go(func() {
		_ = os.Remove(w.spare) // what a crash has left
		err := w.write(w.spare, size, sparePause)
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.making = false; err == nil {
			w.ready = size
		}
	})
}

// writeZeros makes a file of zeros that are on the disk. It pauses after each
// step.
func writeZeros(ctx context.Context, path string, size uint64, pause time.Duration) (err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			_ = os.Remove(path) // it is of no use
		}
	}()
	_ = diskspace.Allocate(f, int64(size+walSegmentSpace-walSegmentSize)) // far below; it is written anyway
	zeros := make([]byte, sparePiece)
	for left := size; left > 0; {
		// One write of all would make a large folio of the page cache, and every later append and sync look through all of it.
		for step := min(left, spareStep); step > 0; {
			n, err := f.Write(zeros[:min(step, sparePiece)])
			if err != nil {
				return fmt.Errorf("write a log segment in advance: %w", err)
			}
			step, left = step-uint64(n), left-uint64(n) // at most step
		}
		if err := syncData(f); err != nil {
			return fmt.Errorf("write a log segment in advance: %w", err)
		}
		if pause == 0 {
			continue
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// walFile is an open segment.
type walFile struct {
	*os.File
	dir   string
	named atomic.Bool // that it is in dir has been synced
}

// Sync makes the content durable and, the first time, the directory entry.
func (f *walFile) Sync() error {
	if err := syncData(f.File); err != nil {
		return err
	}
	if f.named.Load() {
		return nil
	}
	if err := fsync.Dir(f.dir); err != nil {
		return err
	}
	f.named.Store(true)
	return nil
}
