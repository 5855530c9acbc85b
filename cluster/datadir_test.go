package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func testConfig(dir string) Config {
	return Config{
		NodeID: "n1", DataDir: dir, RaftAddr: "n1:1", GRPCAddr: "n1",
		InitialCluster: []Member{{ID: "n1", RaftAddr: "n1:1"}},
	}
}

func openTestNode(cfg Config) (*Node, error) {
	_, trans := raft.NewInmemTransport(raft.ServerAddress(cfg.RaftAddr))
	return Open(cfg, WithTransport(trans), WithHalt(func(error) {}))
}

func mustOpenClose(t *testing.T, cfg Config) {
	t.Helper()
	n, err := openTestNode(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Close(context.Background()); err != nil {
		t.Fatal(err)
	}
}

// listing is everything under dir, with content.
func listing(t *testing.T, dir string) string {
	t.Helper()
	var b strings.Builder
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		b.WriteString(path + "=" + string(content) + "\n")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// A data directory that is not this node's is refused with a text that says
// what to do, and is not changed.
func TestDataDirOfAnotherNodeIsRefused(t *testing.T) {
	write := func(name, content string) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	start := func(t *testing.T, cfg Config) {
		mustOpenClose(t, cfg)
		if err := os.Remove(filepath.Join(cfg.DataDir, "lock")); err != nil { // made anew by each start
			t.Fatal(err)
		}
	}
	used := func(t *testing.T, dir string) { start(t, testConfig(dir)) }
	waits := func(t *testing.T, dir string) {
		cfg := testConfig(dir)
		cfg.InitialCluster, cfg.Join, cfg.RequestTimeout = nil, []string{"n2"}, time.Millisecond
		start(t, cfg)
	}
	cases := []struct {
		name    string
		prepare func(*testing.T, string)
		change  func(*Config)
		want    string
	}{
		{"other files", write("notes.txt", "mine"), func(*Config) {}, "not the data directory of a node"},
		{"node.json is no JSON", write("node.json", "hello"), func(*Config) {}, "is damaged"},
		{"node.json is empty", write("node.json", ""), func(*Config) {}, "is damaged"},
		{"newer format", write("node.json", `{"format":99,"node_id":"n1","log_store":"wal"}`), func(*Config) {}, "use the newer build"},
		{"newer format with other types", write("node.json", `{"node_id":{"name":"n1"},"format":2}`), func(*Config) {}, "newer version"},
		{"other node id", used, func(c *Config) { c.NodeID, c.InitialCluster[0].ID = "n7", "n7" }, "start it with --node-id n1"},
		{"other log store", used, func(c *Config) { c.LogStore = storage.BoltDB }, "start it with --log-store wal"},
		{"other cluster", used, func(c *Config) { c.InitialCluster = append(c.InitialCluster, Member{"n2", "n2:1"}) }, "belongs to another cluster"},
		{"nothing to found or join", func(*testing.T, string) {}, func(c *Config) { c.InitialCluster = nil }, "give --initial-cluster or --join"},
		{"nothing to found or join, after a join without an answer", waits, func(c *Config) { c.InitialCluster = nil }, "give --initial-cluster or --join"},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			dir := t.TempDir()
			tc.prepare(t, dir)
			before := listing(t, dir)
			cfg := testConfig(dir)
			tc.change(&cfg)
			n, err := openTestNode(cfg)
			var refused *storage.DirError
			if !errors.As(err, &refused) || !strings.Contains(err.Error(), tc.want) || !strings.Contains(err.Error(), dir) {
				if n != nil {
					_ = n.Close(context.Background())
				}
				t.Fatalf("got %v, want a refusal that says %q", err, tc.want)
			}
			_ = os.Remove(filepath.Join(dir, "lock"))
			if after := listing(t, dir); after != before {
				t.Errorf("the directory was changed:\n%s\nbefore:\n%s", after, before)
			}
		})
	}
}

// A node starts whatever else lies in its data directory. What has no node.json is
// not taken for a node's, and no advice would cost the data that is there.
func TestStrayFilesInDataDir(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "lost+found"), 0o700); err != nil {
		t.Fatal(err)
	}
	mustOpenClose(t, testConfig(dir))
	stray := []string{".nfs0001", "backup.snap", "core", "zzz"}
	for _, folder := range []string{"raft", filepath.Join("raft", "wal"), filepath.Join("raft", "snapshots")} {
		for _, name := range []string{"copy of log.wal", "2026-12-17.wal", "00000000000000000001-0000000000000000 copy.wal", "core"} {
			stray = append(stray, filepath.Join(folder, name))
		}
	}
	for _, name := range stray {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		mustOpenClose(t, testConfig(dir))
	}
	if err := os.Remove(filepath.Join(dir, "node.json")); err != nil {
		t.Fatal(err)
	}
	for _, first := range []string{"core", "raft"} {
		_, err := openTestNode(testConfig(dir))
		if err == nil || !strings.Contains(err.Error(), "holds the data of a node") || !strings.Contains(err.Error(), "keep this directory") {
			t.Errorf("without %s, %s is there: %v", "node.json", first, err)
		}
		_ = os.Remove(filepath.Join(dir, "core"))
	}
}

// Two processes never use one data directory.
func TestDataDirInUseIsRefused(t *testing.T) {
	dir := t.TempDir()
	n, err := openTestNode(testConfig(dir))
	if err != nil {
		t.Fatal(err)
	}
	_, trans := raft.NewInmemTransport("n1:1")
	_, err = Open(testConfig(dir), WithTransport(trans), WithAudit(func(bool) Audit {
		t.Error("the second opens the audit log of the first, and would cut off what that is writing")
		return nil
	}))
	if err == nil || !strings.Contains(err.Error(), "another process uses it") {
		t.Errorf("second open: %v", err)
	}
	if err := n.Close(context.Background()); err != nil {
		t.Fatal(err)
	}
	mustOpenClose(t, testConfig(dir))
}

// A path that is a file, and a store that is no store, are refused with advice.
func TestDamagedDataDirIsRefused(t *testing.T) {
	testutil.Long(t)
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := openTestNode(testConfig(file)); err == nil || !strings.Contains(err.Error(), "data directory") {
		t.Errorf("a file as data directory: %v", err)
	}
	for name, damage := range map[string]func(dir string) error{
		"stable store": func(dir string) error {
			return os.WriteFile(filepath.Join(dir, "raft", "stable.db"), []byte(strings.Repeat("garbage ", 2000)), 0o600)
		},
		"all lost":     func(dir string) error { return os.RemoveAll(filepath.Join(dir, "raft")) },
		"log lost":     func(dir string) error { return os.RemoveAll(filepath.Join(dir, "raft", "wal")) },
		"vote lost":    func(dir string) error { return os.Remove(filepath.Join(dir, "raft", "stable.db")) },
		"vote emptied": func(dir string) error { return os.Truncate(filepath.Join(dir, "raft", "stable.db"), 0) },
		"log emptied":  func(dir string) error { return os.Truncate(filepath.Join(dir, "raft", "wal", "wal-meta.db"), 0) },
		"log damaged": func(dir string) error {
			return os.WriteFile(filepath.Join(dir, "raft", "wal", "wal-meta.db"), []byte(strings.Repeat("garbage ", 2000)), 0o600)
		},
		"one byte of the log": func(dir string) error {
			names, err := filepath.Glob(filepath.Join(dir, "raft", "wal", "*.wal"))
			if err != nil || len(names) != 1 {
				return fmt.Errorf("segments %q, %w", names, err)
			}
			return changeByte(names[0], 100)
		},
		"one byte of the vote": func(dir string) error {
			return changeByte(filepath.Join(dir, "raft", "stable.db"), 16+56)
		},
	} {
		dir := t.TempDir()
		cfg := testConfig(dir)
		n, err := openTestNode(cfg)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n.View(t.Context()); err != nil { // so that it has led
			t.Fatal(err)
		}
		if err := n.Close(context.Background()); err != nil {
			t.Fatal(err)
		}
		if err := damage(dir); err != nil {
			t.Fatal(err)
		}
		if n, err := openTestNode(cfg); err == nil || !strings.Contains(err.Error(), "remove this node from the cluster") {
			if n != nil {
				_ = n.Close(context.Background())
			}
			t.Errorf("%s: %v", name, err)
		}
	}
}

func changeByte(path string, at int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, at); err != nil {
		return err
	}
	b[0] ^= 1
	_, err = f.WriteAt(b, at)
	return err
}

// The data directory and what is in it are for its owner only.
func TestDataDirIsPrivate(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	mustOpenClose(t, testConfig(dir))
	for _, path := range []string{dir, filepath.Join(dir, "raft")} {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if perm := info.Mode().Perm(); perm != 0o700 {
			t.Errorf("%s has mode %o", path, perm)
		}
	}
}

// loseLastEntry makes the log of a stopped node end one entry earlier, without a
// trace in the log itself.
func loseLastEntry(t *testing.T, cfg Config) {
	t.Helper()
	var log interface {
		raft.LogStore
		io.Closer
	}
	var err error
	if cfg.LogStore == storage.BoltDB {
		log, err = raftboltdb.NewBoltStore(filepath.Join(cfg.DataDir, "raft", "log.db"))
	} else {
		log, err = wal.Open(filepath.Join(cfg.DataDir, "raft", "wal"))
	}
	if err != nil {
		t.Fatal(err)
	}
	last, err := log.LastIndex()
	if err = errors.Join(err, log.DeleteRange(last, last), log.Close()); err != nil {
		t.Fatal(err)
	}
}

// A node without others that has lost its last log entry refuses to start. After the recovery
// that it advises, it does not grant the token of that entry again. An export of its data warns.
func TestLoneNodeThatLostEntries(t *testing.T) {
	for _, store := range []string{storage.WAL, storage.BoltDB} {
		t.Run(store, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := testConfig(t.TempDir())
				cfg.LogStore = store
				grantAndClose(t, cfg, "acme/kept")
				lost := grantAndClose(t, cfg, "acme/lost")
				if r := recoverLoneNode(t, cfg); r.Alone || r.MembersUnknown {
					t.Error("a node with its whole log became a new cluster")
				}
				loseLastEntry(t, cfg)
				if _, info, err := ReadOffline(cfg.DataDir); err != nil || !strings.Contains(strings.Join(info.Warnings, " "), "acknowledged locks may be missing") {
					t.Errorf("offline: %q, %v", info.Warnings, err)
				}
				for range 2 {
					var refused *storage.DirError
					if _, err := openTestNode(cfg); !errors.As(err, &refused) {
						t.Fatalf("got %v", err)
					} else if want := "lockcluster cluster recover --data-dir " + cfg.DataDir + " n1=n1:1"; !strings.Contains(refused.Advice, want) {
						t.Errorf("advice %q, want %q", refused.Advice, want)
					}
				}
				if !recoverLoneNode(t, cfg).MembersUnknown {
					t.Error("the recovery takes it for certain that the lost entry has added no node")
				}
				if next := grantAndClose(t, cfg, "acme/next"); !lost.Less(next) {
					t.Errorf("token %s after %s", next, lost)
				}
				mustOpenClose(t, cfg)
			})
		})
	}
}

// A node without others that has lost its vote starts again after a recovery, with its locks.
func TestLoneNodeThatLostItsVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig(t.TempDir())
		kept := grantAndClose(t, cfg, "acme/kept")
		if err := os.Remove(filepath.Join(cfg.DataDir, "raft", "stable.db")); err != nil {
			t.Fatal(err)
		}
		recoverLoneNode(t, cfg)
		if next := grantAndClose(t, cfg, "acme/next"); !kept.Less(next) {
			t.Errorf("token %s after %s", next, kept)
		}
		if mem, _, err := ReadOffline(cfg.DataDir); err != nil || state.GetStats(mem.View()).Locks != 2 {
			t.Errorf("want both locks: %v", err)
		}
	})
}

// grantAndClose starts a node, takes a lock, stops the node and returns the token.
func grantAndClose(t *testing.T, cfg Config, repo string) lockcluster.Token {
	t.Helper()
	n, err := openTestNode(cfg)
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(10 * time.Second) // of the bubble's time: the node's own entries come first
	res, err := n.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{
		Key:   lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: repo, Path: ".", Workspace: "default"},
		Owner: lockcluster.Owner{Repo: repo, Pull: 1},
	})
	if err := errors.Join(err, n.Close(context.Background())); err != nil || res.Status != lockcluster.StatusGranted {
		t.Fatalf("%s: %s, %v", repo, res.Status, err)
	}
	return res.Token
}

// recoverLoneNode runs a recovery on the stopped node of a cluster of one.
func recoverLoneNode(t *testing.T, cfg Config) *Recovery {
	t.Helper()
	r, err := OpenRecovery(cfg.DataDir, cfg.InitialCluster)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if _, _, err := r.Run(); err != nil {
		t.Fatal(err)
	}
	return r
}
