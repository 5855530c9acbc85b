package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"go.etcd.io/bbolt"

	"github.com/lockcluster/lockcluster/internal/boltfile"
	"github.com/lockcluster/lockcluster/internal/diskspace"
)

// The log stores of [Options.LogStore].
const (
	WAL    = "wal"    // hashicorp/raft-wal
	BoltDB = "boltdb" // hashicorp/raft-boltdb/v2
)

// boltOpenTimeout bounds the wait for bbolt's own file lock. The directory lock
// is held already, so it can only be a tool that has the file open.
const boltOpenTimeout = 2 * time.Second

// openStores opens the stores in the data directory. A node that has held data has voted and
// acknowledged: all its files must be there.
func openStores(o Options, heldData bool) (s Stores, space *diskSpace, closers []io.Closer, err error) {
	fail := func(what string, err error) (Stores, *diskSpace, []io.Closer, error) {
		_ = closeAll(closers) // the error of the opening counts
		return Stores{}, nil, nil, &DirError{o.Dir, fmt.Sprintf("open %s: %v", what, err), adviceFor(err, "if the data is damaged, "+adviceReplace)}
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // see safely
	path := o.raftPath()
	if heldData {
		err = checkFilesExist(path, o.LogStore)
	}
	if err == nil {
		err = verifyStores(path, o.LogStore, heldData)
	}
	if err != nil {
		return fail("stores", err)
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return fail(raftDir, err)
	}
	if space, err = openSpace(path); err != nil {
		return fail(reserveFile, err)
	}
	closers = append(closers, space)
	snapshots, err := openFileSnapshots(path, o.Library)
	if err != nil {
		return fail("snapshot store", err)
	}
	snapshots.space = space
	s.Snapshots = snapshots
	// From here on a little is written, and perhaps a segment.
	defer space.lend(walSegmentSpace)()
	stable, err := openBolt(filepath.Join(path, voteFile))
	if err != nil {
		return fail("stable store", err)
	}
	closers = append(closers, stable)
	s.Stable = stable

	switch o.LogStore {
	case BoltDB:
		log, err := openBolt(filepath.Join(path, logFile))
		if err != nil {
			return fail("log store", err)
		}
		closers = append(closers, log)
		s.Log = log
	default:
		walPath := filepath.Join(path, walDir)
		if err := os.MkdirAll(walPath, 0o700); err != nil {
			return fail("log store", err)
		}
		if free, err := diskspace.Free(path); heldData && err == nil && free < walSegmentSpace {
			if err := shortenLog(walPath, snapshots); err != nil {
				return fail("log store", err)
			}
		}
		if err := recoverTail(walPath); err != nil {
			return fail("log store", err)
		}
		files := newWALFiles(path)
		files.space, space.segments = space, files
		closers = append(closers, files)
		log, err := openWAL(walPath, files, o.Library)
		if err != nil {
			return fail("log store", err)
		}
		closers = append(closers, log)
		files.prepare(walSegmentSize)
		s.Log = walLog{log, files}
	}
	return s, space, closers, nil
}

// checkFilesExist refuses missing files, which raft would silently make again: without its
// stable store a node could vote twice in one term, without its log it would lack what it
// acknowledged.
func checkFilesExist(path, logStore string) error {
	for _, f := range boltFiles(logStore) {
		info, err := os.Stat(filepath.Join(path, f))
		switch {
		case errors.Is(err, os.ErrNotExist):
			return fmt.Errorf("%s is gone, though this node has held data", f)
		case err != nil:
			return err
		case info.Size() == 0:
			return fmt.Errorf("%s is empty, though this node has held data", f)
		}
	}
	return nil
}

// walMetaFile is raft-wal's own database of its segments.
const walMetaFile = "wal-meta.db"

// openWAL opens raft-wal, which panics on some kinds of damage.
func openWAL(path string, files types.VFS, logger hclog.Logger) (log *wal.WAL, err error) {
	defer orPanic(&err)
	return wal.Open(path, wal.WithLogger(logger), wal.WithSegmentSize(walSegmentSize),
		wal.WithSegmentFiler(segment.NewFiler(path, files)))
}

// walLog is an open log of raft-wal. If that has failed to make its next segment it only says
// that the last one is full.
type walLog struct {
	*wal.WAL
	files *walFiles
}

// StoreLogs implements [raft.LogStore].
func (l walLog) StoreLogs(logs []*raft.Log) error {
	err := l.WAL.StoreLogs(logs)
	if cause := l.files.failed.Load(); err != nil && cause != nil {
		return fmt.Errorf("%w (%w)", *cause, err)
	}
	return err
}

// openBolt opens a raft-boltdb store. NoFreelistSync keeps commits cheap after
// the file has grown; NoSync is never set.
func openBolt(path string) (store *raftboltdb.BoltStore, err error) {
	defer orPanic(&err)
	return raftboltdb.New(raftboltdb.Options{
		Path: path,
		BoltOptions: &bbolt.Options{
			Timeout: boltOpenTimeout, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType,
		},
	})
}

// errDamaged marks the loss of what was acknowledged. The libraries treat some kinds of
// damage like an unfinished write after a crash, and go on without the data, so it is
// looked for before they open the files.
var errDamaged = errors.New("damaged")

// verifyStores refuses such damage in the bbolt files of a node. One that has held data
// has them all.
func verifyStores(path, logStore string, heldData bool) error {
	for _, name := range boltFiles(logStore) {
		err := verifyBolt(filepath.Join(path, name))
		if err != nil && (heldData || !errors.Is(err, os.ErrNotExist)) {
			return err
		}
	}
	if !heldData {
		return nil
	}
	return verifyVote(filepath.Join(path, voteFile))
}

// boltFiles returns the names of the bbolt files in raftDir.
func boltFiles(logStore string) []string {
	if logStore == BoltDB {
		return []string{voteFile, logFile}
	}
	return []string{voteFile, filepath.Join(walDir, walMetaFile)}
}

// verifyVote refuses a stable store that has lost a key: raft would assume that the
// node has not voted. A lost key shows in an unknown name, or in a later key
// without it.
func verifyVote(path string) (err error) {
	defer orPanic(&err)
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: boltOpenTimeout})
	if err != nil {
		return err
	}
	defer db.Close()
	missing := func(key string) error { return fmt.Errorf("%s: %w: %s is not there", voteFile, errDamaged, key) }
	return db.View(func(tx *bbolt.Tx) error {
		conf := tx.Bucket([]byte(boltConf))
		if conf == nil {
			return missing(boltConf)
		}
		keys := map[string]bool{keyCurrentTerm: false, keyLastVoteTerm: false, keyLastVoteCand: false}
		err := conf.ForEach(func(key, value []byte) error {
			if _, known := keys[string(key)]; !known || len(value) == 0 {
				return fmt.Errorf("%s: %w: it has %d bytes under the key %.32q", voteFile, errDamaged, len(value), key)
			}
			keys[string(key)] = true
			_, err := openStable(key, value)
			return err
		})
		switch {
		case err != nil:
			return err
		case !keys[keyCurrentTerm]:
			return missing(keyCurrentTerm)
		case keys[keyLastVoteCand] && !keys[keyLastVoteTerm]:
			return missing(keyLastVoteTerm)
		}
		return nil
	})
}

// orPanic turns a panic, with which bbolt and raft-wal react to some kinds of damage, into
// an error.
func orPanic(err *error) {
	if r := recover(); r != nil {
		*err = fmt.Errorf("the files are %w: %v", errDamaged, r)
	}
}

// safely calls f, which works on a store, and makes an error of a panic, and of the
// fault when a mapped file cannot be read.
func safely(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer orPanic(&err)
	return f()
}

// verifySegments checks raft-wal's notes of its segments in dir, which have no checksum.
// raft-wal deletes a segment that is not noted, and makes a missing one again.
func verifySegments(dir string, s types.PersistentState) error {
	files, err := segmentFiles{walfs.New()}.ListDir(dir)
	if err != nil {
		return err
	}
	if len(s.Segments) == 0 {
		if len(files) > 0 || s.NextSegmentID > 0 {
			return fmt.Errorf("%s: %w: it has no segment", walMetaFile, errDamaged)
		}
		return nil
	}
	for i, seg := range s.Segments {
		last := i == len(s.Segments)-1
		sound := seg.BaseIndex > 0 && seg.MinIndex >= seg.BaseIndex && seg.SealTime.IsZero() == last
		if last {
			sound = sound && seg.ID+1 == s.NextSegmentID && seg.MaxIndex == 0
		} else {
			next := s.Segments[i+1]
			sound = sound && next.ID > seg.ID && seg.MinIndex <= seg.MaxIndex &&
				next.BaseIndex == seg.MaxIndex+1 && next.MinIndex == next.BaseIndex
		}
		if !sound {
			return fmt.Errorf("%s: %w: its note of segment %d is not possible", walMetaFile, errDamaged, seg.ID)
		}
	}
	// If the last segment has a file, other files are of segments that were given up. If
	// it has none, no other file can be of the same or of a later segment.
	tail := s.Segments[len(s.Segments)-1]
	if _, err := os.Stat(filepath.Join(dir, segment.FileName(tail))); err == nil {
		return nil
	}
	for _, name := range files {
		var base, id uint64
		if _, err := fmt.Sscanf(name, "%d-%x.wal", &base, &id); err != nil || id >= tail.ID {
			return fmt.Errorf("%s: %w: %s is not in it", walMetaFile, errDamaged, name)
		}
	}
	return nil
}

// verifyBolt checks the structure of a bbolt file, and both of its roots: bbolt goes
// on from the older one when the newer is not valid, which loses the last commit, a
// vote or acknowledged entries.
func verifyBolt(path string) error {
	metas, err := boltfile.VerifyFile(path)
	switch {
	case errors.Is(err, boltfile.ErrDamaged), errors.Is(err, boltfile.ErrNotBolt):
		return fmt.Errorf("%s: %w: %w", filepath.Base(path), errDamaged, err)
	case err != nil:
		return err
	case !metas.Whole():
		return fmt.Errorf("%s: %w: one of its two roots does not match its checksum", filepath.Base(path), errDamaged)
	}
	return nil
}
