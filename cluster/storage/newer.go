package storage

import "github.com/lockcluster/lockcluster/cluster/halt"

const adviceNewer = "the data is intact: use the newer build; do not replace or recover the node"

// TooOld returns the halt error of a node that has met data of a newer version during op.
func TooOld(op string, err error) error {
	return &halt.Error{Cause: halt.ErrTooOld, Op: op, Err: err, Advice: adviceNewer}
}

// NoteNewer reports a snapshot of a newer version. A running node halts; one that is starting fails.
func (d *Disk) NoteNewer(err error) {
	if d.guard.newer.Store(&err); d.guard.readsArmed.Load() {
		d.guard.halter.Fail(TooOld("restore snapshot", err))
	}
}

// newerError returns the error of a data directory in which newer data was found, or nil. Raft
// does not pass such an error on, and would fall back to an older snapshot.
func (d *Disk) newerError() error {
	if err := d.guard.newer.Load(); err != nil {
		return &DirError{d.o.Dir, (*err).Error(), adviceNewer}
	}
	return nil
}
