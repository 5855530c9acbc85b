package storage

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/lockcluster/lockcluster/internal/boltfile"
	"github.com/lockcluster/lockcluster/internal/fsync"
)

const (
	// replacedDir begins the name of a raftDir that [Stopped.GoOn] has replaced; the time
	// follows.
	replacedDir = "raft-before-"
	// recoveringDir is where the new raftDir is made.
	recoveringDir = "recovering"
)

// Move notes new raft addresses of members for the next start of the node. The cluster, its
// log and its members stay the same.
func (s *Stopped) Move(members []raft.Server, to map[raft.ServerID]raft.ServerAddress) error {
	pending := map[raft.ServerID]move{}
	for _, m := range members {
		if address, ok := to[m.ID]; ok && address != m.Address {
			pending[m.ID] = move{From: m.Address, To: address}
		}
	}
	if err := writeMoves(s.dir, pending); err != nil {
		return fmt.Errorf("note the new addresses: %w", err)
	}
	s.id.Recovered = true
	return errors.Join(writeIdentity(s.dir, s.id), s.giveToOwner())
}

// GoOn is what a node goes on with after [Stopped.GoOn].
type GoOn struct {
	State       func(io.Writer) error // writes the state, as a snapshot of raft
	Index, Term uint64                // of the state
	CurrentTerm uint64                // no leader may have had a greater one
	Self        raft.Server           // the only member
}

// GoOn makes the node the only member of a new cluster. The other members of the old one can
// have a leader without it, or come back, so their connections must be refused: the cluster
// gets a new id, see [SameOrigin]. The old log stays; GoOn returns where.
//
// If it is interrupted, the node does not start, or finds no leader, until GoOn was repeated.
func (s *Stopped) GoOn(g GoOn) (old string, err error) {
	build := filepath.Join(s.dir, recoveringDir)
	if err := os.RemoveAll(build); err != nil {
		return "", err
	}
	if err := s.writeRaft(build, g); err != nil {
		return "", errors.Join(fmt.Errorf("write the new log: %w", err), os.RemoveAll(build))
	}
	s.id.ClusterID, s.id.Recovered, s.id.Fresh, s.id.Committed, s.id.Diverged = nextClusterID(s.id.ClusterID), true, false, 0, false
	if err := errors.Join(writeIdentity(s.dir, s.id), writeMoves(s.dir, nil)); err != nil {
		return "", err
	}
	old = filepath.Join(s.dir, replacedDir+time.Now().UTC().Format("20060102T150405Z"))
	_ = os.Remove(filepath.Join(s.dir, raftDir, reserveFile)) // it only holds space
	return old, errors.Join(
		os.Rename(filepath.Join(s.dir, raftDir), old), os.Rename(filepath.Join(build, raftDir), filepath.Join(s.dir, raftDir)),
		os.Remove(build), s.giveToOwner(), fsync.Dir(s.dir),
	)
}

// originSize is how many characters of a cluster's id stay when a node goes on alone.
const originSize = 16

// nextClusterID returns the id of a cluster that goes on from the data of another one.
func nextClusterID(old string) string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return old[:min(len(old), originSize)] + hex.EncodeToString(b[:])
}

// SameOrigin reports whether two clusters are the same, or have gone on from the data of the
// same one.
func SameOrigin(a, b string) bool {
	return a == b || len(a) >= originSize && len(b) >= originSize && a[:originSize] == b[:originSize]
}

// giveToOwner gives what root has made to the owner of the data directory, as whom the node
// runs.
func (s *Stopped) giveToOwner() error {
	info, err := os.Stat(s.dir)
	if err != nil {
		return err
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || os.Geteuid() != 0 || owner.Uid == 0 {
		return nil
	}
	return filepath.WalkDir(s.dir, func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, os.Lchown(path, int(owner.Uid), int(owner.Gid)))
	})
}

// Resume undoes a [Stopped.GoOn] that was interrupted between its two renames.
func (s *Stopped) Resume() error {
	path := filepath.Join(s.dir, raftDir)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, err := os.Stat(filepath.Join(s.dir, recoveringDir, raftDir)); errors.Is(err, fs.ErrNotExist) {
		// What is left may be the log of an earlier recovery.
		return &DirError{s.dir, "has lost its log", AdviceOtherData}
	}
	old, err := filepath.Glob(filepath.Join(s.dir, replacedDir+"*"))
	if err != nil || len(old) == 0 {
		return err
	}
	return os.Rename(slices.Max(old), path)
}

// writeRaft makes a raftDir in dir that holds a snapshot, the term, and an empty log.
func (s *Stopped) writeRaft(dir string, g GoOn) error {
	stores, _, closers, err := openStores(Options{Dir: dir, LogStore: s.id.LogStore, Library: hclog.NewNullLogger()}, false)
	if err != nil {
		return err
	}
	return errors.Join(writeStart(stores, g), closeAll(closers))
}

func writeStart(stores Stores, g GoOn) error {
	term := binary.BigEndian.AppendUint64(nil, g.CurrentTerm)
	if err := stores.Stable.Set([]byte(keyCurrentTerm), sealStable([]byte(keyCurrentTerm), term)); err != nil {
		return err
	}
	_, trans := raft.NewInmemTransport("") // for a field that only old versions read
	sink, err := stores.Snapshots.Create(raft.SnapshotVersionMax, g.Index, g.Term, raft.Configuration{Servers: []raft.Server{g.Self}}, 1, trans)
	if err != nil {
		return err
	}
	if err := g.State(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// readTerm returns the greatest term that the node in raftPath has seen, 0 if that cannot be
// read. Nothing is changed.
func readTerm(raftPath string) (term uint64) {
	path := filepath.Join(raftPath, voteFile)
	if _, err := boltfile.VerifyFile(path); err != nil { // a page that refers to itself would end the process
		return 0
	}
	_ = safely(func() error {
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: boltOpenTimeout})
		if err != nil {
			return err
		}
		defer db.Close()
		return db.View(func(tx *bbolt.Tx) error {
			conf := tx.Bucket([]byte(boltConf))
			if conf == nil {
				return nil
			}
			value, err := openStable([]byte(keyCurrentTerm), conf.Get([]byte(keyCurrentTerm)))
			if err == nil && len(value) == 8 {
				term = binary.BigEndian.Uint64(value)
			}
			return err
		})
	})
	return term
}
