package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/cluster/clustertest"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/cluster/storage"
)

// atEnd calls f when all is read.
type atEnd struct {
	io.Reader
	f func()
}

func (r atEnd) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if err == io.EOF {
		r.f()
	}
	return n, err
}

// A backup, grants after it, and a restore whose caller goes away in its midst,
// or with clients that ask on all nodes meanwhile: no token is granted twice,
// and those granted after the restore are newer than all before it.
func TestRestoreGrantsNoTokenAgain(t *testing.T) {
	t.Run("caller gone", func(t *testing.T) { restoreAndGrant(t, 0) })
	t.Run("busy", func(t *testing.T) { restoreAndGrant(t, 20) })
}

func restoreAndGrant(t *testing.T, clientsPerNode int) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		mustDo(t, c, "n1", acquire("acme/kept", 1))
		var backup bytes.Buffer
		if _, err := c.Node(c.Leader()).SaveSnapshot(t.Context(), &backup); err != nil {
			t.Fatal(err)
		}
		g := grants{t: t, c: c, of: map[lockcluster.Token]string{}}
		var last lockcluster.Token
		for i := range 20 {
			last = g.take("n2", fmt.Sprintf("acme/lost%d", i))
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var clients sync.WaitGroup
		begin := sync.OnceFunc(func() {
			if clientsPerNode == 0 {
				cancel()
			}
			for _, id := range c.Running() {
				for i := range clientsPerNode {
					clients.Go(func() { g.take(id, fmt.Sprintf("acme/%s-%d", id, i)) })
				}
			}
		})
		res, err := c.Node(c.Leader()).RestoreSnapshot(ctx, atEnd{bytes.NewReader(backup.Bytes()), begin})
		clients.Wait()
		if err != nil {
			t.Errorf("restore: %v", err)
		}
		if mustHolder(t, c, "n2", acquire("acme/lost0", 1)) != nil {
			t.Error("it was not restored")
		}
		if next := g.take("n3", "acme/next"); next.Epoch <= last.Epoch || !res.Token.Less(next) {
			t.Errorf("token %s after %s and the restore's %s", next, last, res.Token)
		}
		mustAgree(t, c)
	})
}

// grants are the locks that were granted, by their tokens.
type grants struct {
	t  *testing.T
	c  *clustertest.Cluster
	mu sync.Mutex
	of map[lockcluster.Token]string
}

func (g *grants) take(id, repo string) lockcluster.Token {
	res, err := g.c.Node(id).Do(g.t.Context(), lockcluster.RequestID{}, acquire(repo, 1))
	for errors.Is(err, lockcluster.ErrOverloaded) {
		time.Sleep(time.Millisecond) // of the bubble's time
		res, err = g.c.Node(id).Do(g.t.Context(), lockcluster.RequestID{}, acquire(repo, 1))
	}
	if err != nil || res.Status != lockcluster.StatusGranted {
		g.t.Errorf("%s on %s: %s, %v", repo, id, res.Status, err)
		return lockcluster.Token{}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if was := g.of[res.Token]; was != "" {
		g.t.Errorf("token %s was granted for %s and for %s", res.Token, was, repo)
	}
	g.of[res.Token] = repo
	return res.Token
}

// A restore that finds no room for the backup changes nothing, and reads go on without another write.
func TestReadsGoOnAfterAFailedRestore(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		mustDo(t, c, "n1", acquire("acme/kept", 1))
		var backup bytes.Buffer
		if _, err := c.Node(c.Leader()).SaveSnapshot(t.Context(), &backup); err != nil {
			t.Fatal(err)
		}
		t.Setenv("TMPDIR", "/nonexistent")
		if _, err := c.Node(c.Leader()).RestoreSnapshot(t.Context(), &backup); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("restore: %v", err)
		}
		for _, id := range c.Running() {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			if _, err := c.Node(id).View(ctx); err != nil {
				t.Errorf("read on %s: %v", id, err)
			}
			cancel()
		}
	})
}

// While a backup is sent slowly, leadership can be handed over, as a leader does that is told to stop.
func TestSlowRestoreHoldsUpNobody(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		leader, next := c.Leader(), c.Followers()[0]
		r, w := io.Pipe()
		restored := make(chan error, 1)
		go func() {
			_, err := c.Node(leader).RestoreSnapshot(t.Context(), r)
			restored <- err
		}()
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := c.Node(leader).TransferLeader(ctx, next); err != nil {
			t.Errorf("hand over: %v", err)
		}
		_ = w.Close()
		if err := <-restored; err == nil {
			t.Error("a backup without a byte was restored")
		}
	})
}

// A leader that is cut off when only it has the restored state does not go on with it, and says so. The others keep
// the old state. When they have restored the backup too, it follows them.
func TestLeaderIsLostDuringARestore(t *testing.T) {
	var restored func()
	o := clustertest.Options{NodeOptions: func(string) []cluster.Option {
		return []cluster.Option{cluster.WithRestored(func() { restored() })}
	}}
	restored = func() {}
	inBubble(t, o, func(t *testing.T, c *clustertest.Cluster) {
		var backup bytes.Buffer
		if _, err := c.Node(c.Leader()).SaveSnapshot(t.Context(), &backup); err != nil {
			t.Fatal(err)
		}
		mustDo(t, c, "n1", acquire("acme/later", 1))
		old := c.Leader()
		restored = sync.OnceFunc(func() { c.Network.Isolate(old, c.Running()...) })
		if _, err := c.Node(old).RestoreSnapshot(t.Context(), bytes.NewReader(backup.Bytes())); err == nil {
			t.Error("the restore was a success")
		}
		if err := c.Halted(old, 2*time.Minute); !errors.Is(err, halt.ErrRestart) {
			t.Fatalf("halted with %v", err)
		}
		if mustHolder(t, c, c.Leader(), acquire("acme/later", 1)) == nil {
			t.Error("the others lack the last lock")
		}
		c.Network.Heal()
		c.Up(old)
		next := c.Leader(old)
		if _, err := c.Node(next).RestoreSnapshot(t.Context(), bytes.NewReader(backup.Bytes())); err != nil {
			t.Fatal(err)
		}
		if mustHolder(t, c, old, acquire("acme/later", 1)) != nil {
			t.Error("the old leader lacks the second restore")
		}
		mustAgree(t, c)
	})
}

// A restore that has worked is a success, also if the followers took so long with the state that the leader lost its
// leadership. If another node leads then, the old leader may have to be replaced before it knows: it does not say that nothing
// was done, for a client would restore once more, and lose the locks that were granted since.
func TestRestoreThatCostsTheLeadership(t *testing.T) {
	for name, another := range map[string]bool{"same leader": false, "another leader": true} {
		t.Run(name, func(t *testing.T) {
			restored := func(string) {}
			o := clustertest.Options{NodeOptions: func(id string) []cluster.Option {
				return []cluster.Option{cluster.WithRestored(func() { restored(id) })}
			}}
			inBubble(t, o, func(t *testing.T, c *clustertest.Cluster) {
				var backup bytes.Buffer
				if _, err := c.Node(c.Leader()).SaveSnapshot(t.Context(), &backup); err != nil {
					t.Fatal(err)
				}
				mustDo(t, c, "n1", acquire("acme/later", 1))
				old, followers := c.Leader(), c.Followers()
				term := func() uint64 {
					s, err := c.Node(c.Leader()).Status(t.Context())
					if err != nil {
						t.Fatal(err)
					}
					return s.Term
				}
				before := term()
				cutOff := sync.OnceFunc(func() {
					if another {
						c.Network.Isolate(old, followers...)
						time.AfterFunc(20*time.Second, c.Network.Heal)
					}
				})
				restored = func(id string) {
					if id != old {
						time.Sleep(time.Second)
						cutOff() // it has lost the leadership by now
						time.Sleep(time.Second)
					}
				}
				res, err := c.Node(old).RestoreSnapshot(t.Context(), &backup)
				if unknown := errors.Is(err, lockcluster.ErrOutcomeUnknown) && !errors.Is(err, lockcluster.ErrNoLeader); err != nil && !(another && unknown) {
					t.Fatal(err)
				} else if err == nil && res.Token.Epoch < 1_000_000 {
					t.Errorf("token %v", res.Token)
				}
				if mustHolder(t, c, c.Leader(), acquire("acme/later", 1)) != nil {
					t.Error("the cluster has the old state")
				}
				if term() == before {
					t.Error("the leadership was not lost")
				}
				if !another {
					mustAgree(t, c)
				}
			})
		})
	}
}

// The followers install the restored state and elect a leader before they get the entry that follows it. The old leader
// has that entry, which the new leader replaces. It follows the new leader without a halt.
func TestOldLeaderFollowsAfterARestore(t *testing.T) {
	for _, store := range []string{storage.WAL, storage.BoltDB} {
		t.Run(store, func(t *testing.T) {
			restored := func(string) {}
			o := onDisk(store, nil)
			o.NodeOptions = func(id string) []cluster.Option {
				return []cluster.Option{cluster.WithRestored(func() { restored(id) })}
			}
			inBubble(t, o, func(t *testing.T, c *clustertest.Cluster) {
				var backup bytes.Buffer
				if _, err := c.Node(c.Leader()).SaveSnapshot(t.Context(), &backup); err != nil {
					t.Fatal(err)
				}
				mustDo(t, c, "n1", acquire("acme/later", 1))
				old, followers := c.Leader(), c.Followers()
				cutOff := sync.OnceFunc(func() {
					c.Network.Isolate(old, followers...)
					time.AfterFunc(20*time.Second, c.Network.Heal)
				})
				restored = func(id string) {
					if id != old {
						time.Sleep(time.Second) // of the bubble's time
						cutOff()
						time.Sleep(time.Second)
					}
				}
				if _, err := c.Node(old).RestoreSnapshot(t.Context(), &backup); err != nil && !errors.Is(err, lockcluster.ErrOutcomeUnknown) {
					t.Fatal(err)
				}
				if err := c.Halted(old, 2*time.Minute); err != nil {
					t.Fatalf("the old leader halted: %v", err)
				}
				if mustHolder(t, c, old, acquire("acme/later", 1)) != nil {
					t.Error("the old leader has the old state")
				}
				mustAgree(t, c)
			})
		})
	}
}
