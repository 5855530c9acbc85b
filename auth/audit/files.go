package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/diskspace"
)

// files returns the names of the files, the oldest first.
func (l *Log) files() ([]string, error) {
	entries, err := os.ReadDir(l.dir)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), fileSuffix) {
			names = append(names, filepath.Join(l.dir, e.Name()))
		}
	}
	slices.Sort(names)
	return withoutHalfThinned(names), nil
}

// resume finds out how far the files reach. It cuts off the newest one at the first line that cannot be read: what
// followed comes again from Raft's log, or [Log.Restored] records a gap.
func (l *Log) resume() error {
	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return err
	}
	if l.begins {
		if err := l.moveAway(); err != nil {
			return err
		}
		l.begins = false
	}
	names, err := l.files()
	if err != nil {
		return err
	}
	l.last, l.count = 0, 0
	for len(names) > 0 && l.last == 0 { // a file that was just begun has nothing
		if err := l.reopen(names[len(names)-1]); err != nil {
			return err
		}
		names = names[:len(names)-1]
	}
	var covered, written uint64
	if b, err := os.ReadFile(filepath.Join(l.dir, markFile)); err == nil {
		_, _ = fmt.Sscan(string(b), &covered, &written) // without it there is a gap too many
	}
	if written > l.last {
		covered = 0 // a part of what it stands for is lost
	}
	switch {
	case l.count == whole:
		covered = max(covered, l.last)
	case l.last > 0:
		covered = max(covered, l.last-1) // the last entry may be there in part
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.covered, l.written, l.resumed = max(l.covered, covered), l.last, true
	return nil
}

// moveAway moves the files to a new directory below that of the log, which may be a volume of its own.
func (l *Log) moveAway() error {
	entries, err := os.ReadDir(l.dir)
	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool {
		return !strings.HasSuffix(e.Name(), fileSuffix) && e.Name() != markFile
	})
	if err != nil || len(entries) == 0 {
		return err
	}
	to, err := os.MkdirTemp(l.dir, time.Now().UTC().Format("before-2006-01-02-*"))
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := os.Rename(filepath.Join(l.dir, e.Name()), filepath.Join(to, e.Name())); err != nil {
			_ = os.Remove(to) // if nothing was moved
			return err
		}
	}
	l.logger.Warn("this node has no log yet, so the audit log in its directory is of another cluster: it was moved", "to", to)
	return nil
}

// reopen goes on with a file behind its last record that can be read, or removes it if there is none.
func (l *Log) reopen(name string) error {
	b, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	size := 0
	for line := range bytes.Lines(b) {
		var r lockcluster.AuditRecord
		if err := json.Unmarshal(line, &r); err != nil || line[len(line)-1] != '\n' {
			l.logger.Warn("audit log ends with what cannot be read, which is cut off", "file", name, "bytes", len(b)-size, "err", err)
			break
		}
		size += len(line)
		l.note(r.Index, r.Action == actionGap)
	}
	if size == 0 {
		return os.Remove(name)
	}
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	if err := file.Truncate(int64(size)); err != nil {
		return errors.Join(err, file.Close())
	}
	_ = diskspace.Allocate(file, l.fileSize) // if there is room
	l.file, l.size = file, int64(size)
	return nil
}

// note counts a record.
func (l *Log) note(index uint64, gap bool) {
	if index != l.last {
		l.last, l.count = index, 0
	}
	if l.count++; gap {
		l.count = whole
	}
}

// store writes the records of entries that are not in the files yet.
func (l *Log) store(entries []entry) error {
	if !l.resumed {
		if err := l.resume(); err != nil {
			return err
		}
	}
	b := &l.together
	if b.Reset(); b.Cap() > bufferKept {
		*b = bytes.Buffer{}
	}
	last, count, first := l.last, l.count, uint64(0)
	for _, e := range entries {
		if e.index < last || e.index == last && count == whole {
			continue
		}
		if e.index != last {
			last, count = e.index, 0
		}
		n := 0
		for line := range bytes.Lines(e.lines) {
			if n++; n <= count && !e.gap {
				continue
			}
			b.Write(line)
			if first == 0 {
				first = e.index
			}
		}
		if count = max(count, n); e.gap {
			count = whole
		}
	}
	if b.Len() == 0 {
		return nil
	}
	if l.file == nil || l.size >= l.fileSize && first > l.last { // an entry is in one file, which its index names
		if err := l.begin(first); err != nil {
			return err
		}
	}
	n, err := l.file.Write(b.Bytes())
	for err != nil && l.makeRoom(err) {
		if err = l.file.Truncate(l.size); err == nil {
			n, err = l.file.Write(b.Bytes())
		}
	}
	if err != nil { // the next try begins where this one has
		return errors.Join(err, l.file.Truncate(l.size))
	}
	l.size += int64(n)
	l.last, l.count = last, count
	return nil
}

// begin begins a file, and removes the oldest ones that are too many.
func (l *Log) begin(index uint64) error {
	file, err := os.OpenFile(filepath.Join(l.dir, fmt.Sprintf("%020d%s", index, fileSuffix)), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	err = diskspace.Allocate(file, l.fileSize)
	for err != nil && l.makeRoom(err) {
		err = diskspace.Allocate(file, l.fileSize)
	}
	if err != nil {
		return errors.Join(err, file.Close())
	}
	if l.file != nil {
		err = errors.Join(l.file.Sync(), l.file.Close())
	}
	l.file, l.size = file, 0
	return errors.Join(err, l.thinOut())
}

// makeRoom removes the oldest file if err says that the disk is full, and reports whether another try may succeed: the
// newest records are worth more than the oldest.
func (l *Log) makeRoom(err error) bool {
	if !errors.Is(err, syscall.ENOSPC) {
		return false
	}
	names, err := l.files()
	if err != nil || len(names) < 2 || os.Remove(names[0]) != nil {
		return false
	}
	l.logger.Error("disk is full: the oldest part of the audit log was removed", "file", names[0])
	return true
}

// sync writes the mark when everything up to index is on the disk: the index, and that of the last record at that time.
func (l *Log) sync(ctx context.Context, index uint64) error {
	if err := l.wait(ctx, index); err != nil {
		return err
	}
	l.mu.Lock()
	written := l.written
	l.mu.Unlock()
	names, err := l.files()
	if err != nil {
		return err
	}
	if len(names) > 0 {
		f, err := os.Open(names[len(names)-1])
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	mark := filepath.Join(l.dir, markFile)
	write := func() error { return os.WriteFile(mark+".new", fmt.Append(nil, index, " ", written), 0o600) }
	for err = write(); err != nil && l.makeRoom(err); {
		err = write()
	}
	if err != nil {
		return err
	}
	return os.Rename(mark+".new", mark)
}
