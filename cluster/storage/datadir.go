package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/fsync"
)

// The layout of a data directory. Persisted: changing a name loses data.
const (
	identityFile = "node.json"
	LockFile     = "lock" // locked while a node uses the directory
	raftDir      = "raft"
	walDir       = "wal"       // raft-wal's segments, in raftDir
	logFile      = "log.db"    // raft-boltdb's log, in raftDir
	voteFile     = "stable.db" // the stable store, in raftDir
)

// formatVersion is the version of the layout and of everything in it.
// 1: the first release.
const formatVersion = 1

// identity is node.json: whose data a directory holds.
type identity struct {
	Format    int       `json:"format"`
	ClusterID string    `json:"cluster_id"` // empty until a joining node was added
	NodeID    string    `json:"node_id"`
	LogStore  string    `json:"log_store"`
	CreatedAt time.Time `json:"created_at"`
	// Fresh is true until the node has once caught up with a leader: it may have
	// lost a disk that had voted and acknowledged, see stable.go.
	Fresh bool `json:"fresh,omitempty"`
	// Committed is up to where the log was committed when the node last stopped itself
	// rather than change that, see [guardedLog.refuse].
	Committed uint64 `json:"committed,omitempty"`
	// Recovered is true after "cluster recover". Addresses have changed since the cluster was
	// founded, or nodes were given up, so --initial-cluster may name others.
	Recovered bool `json:"recovered,omitempty"`
	// Diverged is true when the node's state differed from that of a majority.
	Diverged bool `json:"diverged,omitempty"`
}

// adviceReplace is for a node that cannot go on with its data. The data may be
// the only copy of acknowledged requests, so it stays until the other nodes have a leader.
const adviceReplace = "keep this directory as it is; when the other nodes have a leader, remove this node from the cluster " +
	"and add a new one, with a new id and another --data-dir; if they cannot have one, see \"Too few nodes left\" in OPERATIONS.md"

// DirError is why a data directory cannot be used, and what to do.
type DirError struct {
	Dir    string
	Reason string
	Advice string
}

// Error names the directory, the reason and the advice.
func (e *DirError) Error() string {
	return fmt.Sprintf("data directory %s: %s; %s", e.Dir, e.Reason, e.Advice)
}

// IsNew reports whether no node has used dir as its data directory.
func IsNew(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, identityFile))
	return errors.Is(err, fs.ErrNotExist)
}

// dataDir is an open data directory: locked, and with this node's identity.
type dataDir struct {
	path string
	lock *os.File

	mu sync.Mutex // guards id
	id identity
}

// openDataDir locks the directory of o and checks that it is this node's, making it
// if it is not there. It changes nothing in a directory that it refuses.
func openDataDir(o Options) (*dataDir, error) {
	if err := checkEntries(o.Dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		advice := "make it yourself and give it to this user, or give another --data-dir"
		if errors.Is(err, syscall.EROFS) {
			advice = adviceFor(err, advice)
		}
		return nil, &DirError{o.Dir, "cannot be made: " + err.Error(), advice}
	}
	lock, err := os.OpenFile(filepath.Join(o.Dir, LockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, &DirError{o.Dir, "cannot be written to: " + err.Error(), adviceFor(err, "give this user the right to write there, or another --data-dir")}
	}
	if !takeLock(lock) {
		return nil, &DirError{o.Dir, "another process uses it", "stop that process, or give this node its own --data-dir"}
	}
	d := &dataDir{path: o.Dir, lock: lock}
	d.id, err = readIdentity(o.Dir, "restore it from a backup; without one "+adviceReplace)
	if errors.Is(err, fs.ErrNotExist) {
		d.id, err = newIdentity(o), nil
	} else if err == nil {
		err = d.id.check(o)
	}
	if err == nil && d.id.ClusterID == "" {
		err = d.claim(o)
	}
	if err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

// takeLock locks an open lock file, or closes it if another process has the lock.
func takeLock(lock *os.File) bool {
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = lock.Close() // the lock counts
		return false
	}
	return true
}

// checkEntries refuses a path that is no directory, or one with other people's files,
// before anything is made in it. A node's own directory may hold more than the node
// has put there: a core dump, a backup, files of NFS.
func checkEntries(path string) error {
	entries, err := os.ReadDir(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, syscall.ENOTDIR):
		return &DirError{path, "is a file, or below one", "give another --data-dir"}
	case err != nil:
		return &DirError{path, "cannot be read: " + err.Error(), "give this user the right to read it, or another --data-dir"}
	}
	has := func(name string) bool {
		return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == name })
	}
	switch {
	case has(identityFile):
		return nil
	case has(raftDir):
		return &DirError{
			path, fmt.Sprintf("holds the data of a node (%s) but no %s", raftDir, identityFile),
			fmt.Sprintf("put %s back if you have it; else %s", identityFile, adviceReplace),
		}
	}
	for _, e := range entries {
		switch e.Name() {
		case LockFile, "pid", "log", "audit", "lost+found", identityFile + ".new": // ours, of "lockcluster dev", or of a mount point
		default:
			return &DirError{
				path, fmt.Sprintf("holds %q but no %s: it is not the data directory of a node", e.Name(), identityFile),
				"leave it as it is and give another --data-dir, one that is empty or does not exist yet",
			}
		}
	}
	return nil
}

// readIdentity reads node.json. The error is [fs.ErrNotExist] if there is none, else a
// [*DirError]; ifDamaged is its advice for a damaged file.
func readIdentity(dir, ifDamaged string) (id identity, err error) {
	b, err := os.ReadFile(filepath.Join(dir, identityFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return id, err
	case err != nil:
		return id, &DirError{dir, "cannot be read: " + err.Error(), "give this user the right to read it, or run this as the node's user"}
	}
	err = json.Unmarshal(b, &id) // it goes on after a field of another type, as a newer format may have
	if id.Format > formatVersion {
		return id, &DirError{dir, fmt.Sprintf("%v (format %d, this build supports up to %d)", command.ErrNewer, id.Format, formatVersion), adviceNewer}
	}
	if err != nil || id.Format == 0 {
		return id, &DirError{dir, identityFile + " is damaged", ifDamaged}
	}
	return id, nil
}

func newIdentity(o Options) identity {
	return identity{
		Format: formatVersion, NodeID: o.NodeID, LogStore: o.LogStore,
		CreatedAt: time.Now().UTC().Truncate(time.Second), Fresh: true,
	}
}

// claim makes a directory that belongs to no cluster this node's. It is new, or the node was
// started to join a cluster and was never added.
func (d *dataDir) claim(o Options) error {
	if o.ClusterID == "" && !o.Joins {
		return &DirError{o.Dir, "belongs to no cluster, and the node was told neither to found one nor to join one", "give --initial-cluster or --join"}
	}
	d.id.ClusterID = o.ClusterID
	return d.write()
}

// check refuses the data of another node, data that is kept in another way, and data that is wrong.
func (id identity) check(o Options) error {
	switch {
	case id.NodeID != o.NodeID:
		return &DirError{
			o.Dir, fmt.Sprintf("belongs to node %q, this is node %q", id.NodeID, o.NodeID),
			fmt.Sprintf("start it with --node-id %s, or give this node its own --data-dir", id.NodeID),
		}
	case id.LogStore != o.LogStore:
		return &DirError{
			o.Dir, fmt.Sprintf("keeps its log in %q, not in %q", id.LogStore, o.LogStore),
			fmt.Sprintf("start it with --log-store %s; to change the log store, replace the node by a new one", id.LogStore),
		}
	case o.ClusterID != "" && id.ClusterID != "" && id.ClusterID != o.ClusterID && !id.Recovered:
		return &DirError{
			o.Dir, "belongs to another cluster than the one --initial-cluster names",
			"give the --initial-cluster of the first start, or none at all; if the nodes have new addresses, run 'lockcluster cluster recover'; " +
				"for a new cluster give another --data-dir",
		}
	case id.Diverged:
		return fmt.Errorf("%w: %w", halt.ErrDiverged, &DirError{o.Dir, "its state was found to differ from the majority's", adviceReplace})
	}
	return nil
}

func (d *dataDir) identity() identity {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.id
}

// change changes the identity durably, if f changes it.
func (d *dataDir) change(f func(*identity)) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	old := d.id
	if f(&d.id); d.id == old {
		return nil
	}
	err := d.write()
	if err != nil {
		d.id = old // so that the next call writes it
	}
	return err
}

func (d *dataDir) write() error { return writeIdentity(d.path, d.id) }

func writeIdentity(dir string, id identity) error {
	b, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		return fmt.Errorf("encode %s: %w", identityFile, err)
	}
	return replaceFile(filepath.Join(dir, identityFile), append(b, '\n'))
}

// replaceFile writes a file so that after a crash it is the old or the new one.
func replaceFile(path string, b []byte) error {
	f, err := os.OpenFile(path+".new", os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		return err
	}
	return fsync.Dir(filepath.Dir(path))
}

// close releases the directory.
func (d *dataDir) close() { d.lock.Close() }

// Unclaim notes the contents of dir before a node starts there. If the cluster refuses to
// add the node, undo removes the files that the node has made since, so that dir can be
// used under another node id. The node must be closed.
func Unclaim(dir string) (undo func() error) {
	before, err := os.ReadDir(dir)
	existed := err == nil
	if !IsNew(dir) || !existed && !errors.Is(err, fs.ErrNotExist) {
		return func() error { return nil }
	}
	return func() error {
		lock, err := os.OpenFile(filepath.Join(dir, LockFile), os.O_RDWR, 0)
		if err != nil || !takeLock(lock) {
			return nil // nothing was made, or it is another process's
		}
		defer lock.Close()
		if id, err := readIdentity(dir, ""); err != nil || id.ClusterID != "" || !id.Fresh {
			return nil // it may hold data, so it stays
		}
		if !existed {
			return os.RemoveAll(dir)
		}
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if !slices.ContainsFunc(before, func(b os.DirEntry) bool { return b.Name() == e.Name() }) {
				if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
					return err
				}
			}
		}
		return nil
	}
}
