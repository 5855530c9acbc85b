package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

const (
	// unlocksForRate is the number of unlocks from which the share of locks left is checked.
	unlocksForRate = 10_000
	leftShareMax   = 0.002
)

// Every lock that an unlock of Atlantis leaves is logged with its key. Two connection pools of four
// goroutines each are spread over three nodes. LOCKCLUSTER_UNLOCKS sets the number of unlocks.
func TestEveryLockLeftByAnUnlockIsReported(t *testing.T) {
	testutil.Long(t)
	want := int64(times(t, "LOCKCLUSTER_UNLOCKS", 600))
	for name, restarts := range map[string]bool{"no faults": false, "restarts": true} {
		t.Run(name, func(t *testing.T) {
			u := &unlocker{t: t, nodes: Start(t, 3)}
			var err error
			if u.truth, err = u.nodes.dial(u.nodes.GRPC()...); err != nil {
				t.Fatal(err)
			}
			defer u.truth.Close()
			var wg sync.WaitGroup
			defer wg.Wait()
			for i, pool := range slices.Repeat([]*redis.Client{u.pool(), u.pool()}, 4) {
				wg.Go(func() {
					for u.unlocks.Load() < want && !t.Failed() {
						u.cycle(pool, fmt.Sprint("d", i)) // one key, so that every lock has a recent predecessor
					}
				})
			}
			for i, n := range u.nodes.All {
				if restarts {
					testutil.WaitFor(t, 4*time.Minute, func() bool { return t.Failed() || u.unlocks.Load() >= want*int64(i+1)/4 })
					n.Signal(syscall.SIGTERM)
					testutil.WaitFor(t, time.Minute, n.ended)
					n.Start(t)
					u.nodes.WaitServing(t)
				}
			}
			wg.Wait()
			u.check(!restarts && want >= unlocksForRate)
		})
	}
}

// unlocker takes and releases locks with the commands of Atlantis, and reads the outcome over gRPC.
type unlocker struct {
	t              *testing.T
	nodes          *Nodes
	truth          *client.Client
	pulls, unlocks atomic.Int64

	mu   sync.Mutex // guards left
	left []*lockcluster.Lock
}

// pool returns a client whose connections go to the nodes in turn, as with a DNS name of several addresses.
func (u *unlocker) pool() *redis.Client {
	var next atomic.Int64
	c := redis.NewClient(&redis.Options{Dialer: func(ctx context.Context, network, _ string) (conn net.Conn, err error) {
		for range u.nodes.All {
			if conn, err = new(net.Dialer).DialContext(ctx, network, u.nodes.All[int(next.Add(1))%len(u.nodes.All)].RESP); err == nil {
				break
			}
		}
		return conn, err
	}})
	u.t.Cleanup(func() { _ = c.Close() })
	return c
}

// cycle takes the lock of dir for a new pull request, unlocks it, and releases whatever is left.
func (u *unlocker) cycle(pool *redis.Client, dir string) {
	ctx, cancel := context.WithTimeout(u.t.Context(), time.Minute)
	defer cancel()
	pull := int(u.pulls.Add(1))
	key, value := lockRecord("acme/app", dir, pull)
	unlocked := errors.Is(pool.Get(ctx, key).Err(), redis.Nil) && pool.Set(ctx, key, value, 0).Err() == nil && pool.Get(ctx, key).Err() == nil
	if unlocked {
		pool.Del(ctx, key) // Atlantis ignores the reply
		u.unlocks.Add(1)
	}
	lock, _, err := u.truth.GetLock(ctx, lockcluster.DefaultNamespace, key[len("pr/"):])
	if err == nil && lock != nil {
		if unlocked && lock.Owner.Pull == pull {
			u.mu.Lock()
			u.left = append(u.left, lock)
			u.mu.Unlock()
		}
		_, err = u.truth.Do(ctx, lockcluster.RequestID{}, lockcluster.Release{
			Namespace: lockcluster.DefaultNamespace, Text: lock.Key.Text(), Guard: lockcluster.Guard{Token: lock.Token},
		})
	}
	if err != nil {
		u.t.Errorf("check %s: %v", key, err)
	}
}

func (u *unlocker) check(rate bool) {
	reported := 0
	for _, lock := range u.left {
		logged := func(n *Node) bool {
			const line = `"key":"pr/%s","token":"%s"`
			return n.logged(u.t, fmt.Sprintf(line, lock.Key.Text(), lock.Token))+n.logged(u.t, fmt.Sprintf(line, lock.Key.Text(), lockcluster.Token{})) > 0
		}
		if slices.ContainsFunc(u.nodes.All, logged) {
			reported++
		} else {
			u.t.Errorf("%s, token %s, was left and not reported", lock.Key.Text(), lock.Token)
		}
	}
	share := float64(len(u.left)) / float64(u.unlocks.Load())
	u.t.Logf("%d unlocks left %d locks (%.2f %%); %d of them were reported", u.unlocks.Load(), len(u.left), 100*share, reported)
	if rate && share >= leftShareMax {
		u.t.Errorf("want fewer than %.1f %% left", 100*leftShareMax)
	}
}
