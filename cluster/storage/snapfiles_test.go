package storage

import (
	"bytes"
	"crypto/rand"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

func openSnapshotFiles(t *testing.T, dir string) *fileSnapshots {
	t.Helper()
	s, err := openFileSnapshots(dir, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func newSink(t *testing.T, s *fileSnapshots, index uint64) raft.SnapshotSink {
	t.Helper()
	_, trans := raft.NewInmemTransport("")
	sink, err := s.Create(raft.SnapshotVersionMax, index, 1, raft.Configuration{}, 0, trans)
	if err != nil {
		t.Fatal(err)
	}
	return sink
}

func snapshotNames(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(filepath.Join(dir, snapDir))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// A snapshot is read as it was written, across the places where it is synced,
// and the newest ones are kept, the others gone.
func TestSnapshotFilesKeepTheNewest(t *testing.T) {
	dir := t.TempDir()
	s := openSnapshotFiles(t, dir)
	content := map[uint64][]byte{}
	for index := uint64(1); index <= snapshotsKept+2; index++ {
		data := make([]byte, 2*syncEvery+int(index)*12345)
		_, _ = rand.Read(data)
		content[index] = data
		sink := newSink(t, s, index)
		for from := 0; from < len(data); from += 3 << 20 {
			part := data[from:min(from+3<<20, len(data))]
			if n, err := sink.Write(part); n != len(part) || err != nil {
				t.Fatalf("write: %d of %d, %v", n, len(part), err)
			}
		}
		for range 2 { // raft closes twice
			if err := sink.Close(); err != nil {
				t.Fatal(err)
			}
		}
		if err := sink.Cancel(); err != nil {
			t.Fatal(err)
		}
	}
	kept, err := openSnapshotFiles(t, dir).List()
	if err != nil || len(kept) != snapshotsKept || len(snapshotNames(t, dir)) != snapshotsKept {
		t.Fatalf("%d snapshots in %v, %v", len(kept), snapshotNames(t, dir), err)
	}
	for i, meta := range kept {
		if want := uint64(snapshotsKept + 2 - i); meta.Index != want {
			t.Errorf("snapshot %d is at index %d, want %d", i, meta.Index, want)
		}
		_, r, err := s.Open(meta.ID)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(r)
		if err != nil || !bytes.Equal(got, content[meta.Index]) {
			t.Errorf("snapshot at index %d reads differently: %v", meta.Index, err)
		}
		r.Close()
	}
}

// A snapshot that is being sent to another node arrives whole, though newer ones have
// taken its place meanwhile.
func TestSnapshotIsReadToItsEnd(t *testing.T) {
	s := openSnapshotFiles(t, t.TempDir())
	write := func(index uint64, data []byte) {
		t.Helper()
		sink := newSink(t, s, index)
		if _, err := sink.Write(data); err != nil {
			t.Fatal(err)
		}
		if err := sink.Close(); err != nil {
			t.Fatal(err)
		}
	}
	const size = 2*shortenStep + 1
	write(1, make([]byte, size))
	kept, err := s.List()
	if err != nil {
		t.Fatal(err)
	}
	_, r, err := s.Open(kept[0].ID)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for index := range uint64(snapshotsKept) {
		write(index+2, []byte("state"))
	}
	if n, err := io.Copy(io.Discard, r); n != size || err != nil {
		t.Errorf("%d of %d bytes, %v", n, size, err)
	}
}

// A snapshot that was cancelled, or cut off by a crash, leaves nothing.
func TestSnapshotFilesLeaveNoRest(t *testing.T) {
	dir := t.TempDir()
	s := openSnapshotFiles(t, dir)
	cancelled := newSink(t, s, 1)
	if err := cancelled.Cancel(); err != nil {
		t.Fatal(err)
	}
	cut := newSink(t, s, 2)
	if _, err := cut.Write(make([]byte, 1000)); err != nil {
		t.Fatal(err)
	}
	if names := snapshotNames(t, dir); len(names) != 1 {
		t.Fatalf("there are %v, want the unfinished one", names)
	}
	openSnapshotFiles(t, dir)
	if names := snapshotNames(t, dir); len(names) != 0 {
		t.Errorf("left behind: %v", names)
	}
}

// An old snapshot that has lost its state is removed like any other: an error would halt the node.
func TestSnapshotWithoutItsStateIsRemoved(t *testing.T) {
	dir := t.TempDir()
	s := openSnapshotFiles(t, dir)
	damaged := newSink(t, s, 1)
	if err := damaged.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, snapDir, damaged.ID(), snapStateFile)); err != nil {
		t.Fatal(err)
	}
	for i := range uint64(snapshotsKept) {
		if err := newSink(t, s, 2+i).Close(); err != nil {
			t.Fatal(err)
		}
	}
	if names := snapshotNames(t, dir); len(names) != snapshotsKept {
		t.Errorf("snapshots %v, want %d", names, snapshotsKept)
	}
}

// Whatever bit of a snapshot's description changes, no other index, term, size or members are
// believed, by a node or by the offline reader: the snapshot before it is used.
func TestDamagedSnapshotMetaIsNotBelieved(t *testing.T) {
	dir := t.TempDir()
	s := openSnapshotFiles(t, dir)
	_, trans := raft.NewInmemTransport("")
	members := raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "n1:1"}, {ID: "n2", Address: "n2:1", Suffrage: raft.Nonvoter}}}
	for _, index := range []uint64{80, 105} {
		sink, err := s.Create(raft.SnapshotVersionMax, index, 2, members, 1, trans)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := sink.Write([]byte("state")); err != nil {
			t.Fatal(err)
		}
		if err := sink.Close(); err != nil {
			t.Fatal(err)
		}
	}
	listed := func(all []*raft.SnapshotMeta, err error) []*raft.SnapshotMeta {
		if err != nil {
			t.Fatal(err)
		}
		for _, meta := range all {
			meta.Peers = nil //nolint:staticcheck // raft reads it only in older versions of snapshots
		}
		return all
	}
	want := listed(s.List())
	if len(want) != 2 {
		t.Fatalf("%d snapshots, want 2", len(want))
	}
	name := filepath.Join(dir, snapDir, want[0].ID, snapMetaFile)
	sound, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	isTrue := func(got []*raft.SnapshotMeta) bool {
		return reflect.DeepEqual(got, want) || reflect.DeepEqual(got, want[1:])
	}
	believed := 0
	for bit := range 8 * len(sound) {
		damaged := bytes.Clone(sound)
		damaged[bit/8] ^= 1 << (bit % 8)
		if err := os.WriteFile(name, damaged, 0o600); err != nil {
			t.Fatal(err)
		}
		if !isTrue(listed((&offlineReader{raftPath: dir, info: &OfflineInfo{}}).snapshots())) || !isTrue(listed(openSnapshotFiles(t, dir).List())) {
			believed++
		}
	}
	if believed > 0 {
		t.Errorf("%d of %d changed bits were believed", believed, 8*len(sound))
	}

	if err := os.WriteFile(name, sound, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(filepath.Dir(name), snapSumFile)); err != nil {
		t.Fatal(err)
	}
	if got := listed(openSnapshotFiles(t, dir).List()); !reflect.DeepEqual(got, want) {
		t.Error("a snapshot of a version that wrote no checksum is not used")
	}
}
