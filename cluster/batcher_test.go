package cluster

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/cluster/storage"
)

// While a batch is on its way to this node's disk the next is not taken: what
// arrives meanwhile goes with it. It is taken as soon as the first is on disk,
// or has failed, though the first has not been decided yet.
func TestOneBatchAtATimeIsWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type inFlight struct {
			*batch
			done func()
		}
		sent := make(chan inFlight, 10)
		p := newBatchQueue(func(_ context.Context, b *batch, done func()) { sent <- inFlight{b, done} })
		p.writing = make(chan struct{}, 1)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { p.run(ctx) })
		submit := func(n int) {
			for range n {
				if err := p.submit(newProposal([]byte("x"))); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
			}
		}
		wantBatch := func(size int) inFlight {
			t.Helper()
			synctest.Wait()
			select {
			case b := <-sent:
				if len(b.proposals) != size {
					t.Fatalf("a batch of %d, want %d", len(b.proposals), size)
				}
				return b
			default:
				t.Fatalf("no batch was taken, want one of %d", size)
				return inFlight{}
			}
		}
		submit(4)
		first := wantBatch(1)
		if len(sent) > 0 {
			t.Error("a second batch was taken while the first is not on disk")
		}
		first.stored()
		first.stored() // makes no more room
		second := wantBatch(3)
		submit(2)
		if len(sent) > 0 {
			t.Error("a third batch was taken while the second is not on disk")
		}
		second.fail(outcome{status: statusUnknown})
		second.done()
		third := wantBatch(2)
		first.done()
		third.done()
		submit(1)
		wantBatch(1).done()
		cancel()
		wg.Wait()
	})
}

// The log tells which of this node's batches it has on disk; the entries of
// other nodes are nobody's.
func TestLogTellsWhatIsStored(t *testing.T) {
	m := newMachine(nil, nil, nil, nil)
	disk, err := storage.Open(storage.Options{
		Halter: halt.New(func(error) {}), Stall: time.Minute,
		Stores: &storage.Stores{Log: raft.NewInmemStore(), Stable: raft.NewInmemStore(), Snapshots: raft.NewInmemSnapshotStore()},
	})
	if err != nil {
		t.Fatal(err)
	}
	disk.OnAppend(nil, m.stored)
	log := disk.Log
	mine, others := []byte("mine"), []byte("other")
	stored := 0
	m.deliverTo(&batch{stored: func() { stored++ }}, mine)
	if err := log.StoreLogs([]*raft.Log{{Index: 1, Data: others}, {Index: 2}}); err != nil || stored != 0 {
		t.Fatalf("%v; stored %d times, want 0", err, stored)
	}
	if err := log.StoreLogs([]*raft.Log{{Index: 3, Data: mine}}); err != nil || stored != 1 {
		t.Fatalf("%v; stored %d times, want 1", err, stored)
	}
	m.forget(mine)
	m.stored([]*raft.Log{{Index: 4, Data: mine}})
	if stored != 1 {
		t.Errorf("a completed batch was called again")
	}
}

// A batch grows until it is as large as what is in flight, until it is full, or
// until that is completed. A lone request goes at once, and what waits when the
// node closes was not proposed.
func TestBatchFillsWhileOthersAreInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type inFlight struct {
			*batch
			done func()
		}
		sent := make(chan inFlight, 10)
		p := newBatchQueue(func(_ context.Context, b *batch, done func()) { sent <- inFlight{b, done} })
		p.fills = true
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { p.run(ctx) })
		submit := func(n, size int) (last *proposal) {
			t.Helper()
			for range n {
				last = newProposal(make([]byte, size))
				if err := p.submit(last); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
			}
			return last
		}
		want := func(size int) (b inFlight) {
			t.Helper()
			synctest.Wait()
			select {
			case b = <-sent:
			default:
			}
			if b.batch == nil && size > 0 || b.batch != nil && len(b.proposals) != size {
				t.Fatalf("%+v was sent, want a batch of %d", b.batch, size)
			}
			return b
		}
		submit(1, 10)
		first := want(1)
		submit(1, 10)
		second := want(1)
		submit(1, 10)
		want(0)
		submit(1, 10)
		third := want(2)
		submit(3, 10)
		want(0)
		first.done()
		fourth := want(3) // 3 are in flight
		second.done()
		third.done()
		fourth.done()
		submit(1, 10)
		lone := want(1)
		submit(1, 10)
		want(1).done()
		submit(1, batchBytesMax)
		want(1).done()
		lone.done()

		submit(2, 10)
		want(1)
		want(1)
		waits := submit(1, 10)
		want(0)
		cancel()
		wg.Wait()
		if o := <-waits.out; o.status != statusNotProposed {
			t.Errorf("what waited: %+v", o)
		}
	})
}

// What is refused while a restore ends is told so: a request that is taken for
// queued and is not would be waited for until its deadline, or for ever.
func TestQueueReportsWhatItDidNotTake(t *testing.T) {
	p := newBatchQueue(func(context.Context, *batch, func()) {})
	frozen := errors.New("frozen")
	var wg sync.WaitGroup
	done := make(chan struct{})
	wg.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
				p.setClosed(frozen)
				p.setClosed(nil)
			}
		}
	})
	taken := 0
	for range queueCommandsMax {
		if p.submit(&proposal{}) == nil {
			taken++
		}
	}
	close(done)
	wg.Wait()
	if taken != len(p.queue) {
		t.Errorf("%d requests were taken, %d are queued", taken, len(p.queue))
	}
}

// A request that is still inside when its node has closed, whose leader's context
// has ended too, is not tried again.
func TestNoFurtherAttemptOnAClosedNode(t *testing.T) {
	n := &Node{lead: newLeadership("n1")}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.lead.setLeader("n1", "n1:1")
	n.cancel()
	n.lead.close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := n.pause(ctx, n.lead.current(), 0); !errors.Is(err, lockcluster.ErrClosed) {
		t.Errorf("the pause before the next attempt ends with %v, want %v", err, lockcluster.ErrClosed)
	}
}

// An idle queue sends at once; what comes while batches are in flight goes
// together, in order, within the bounds; what was taken back is not sent.
func TestQueueMakesBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var sent [][]string
		release := make(chan struct{})
		p := newBatchQueue(func(_ context.Context, f *batch, done func()) {
			var batch []string
			for _, x := range f.proposals {
				batch = append(batch, string(x.data[:1]))
			}
			mu.Lock()
			sent = append(sent, batch)
			mu.Unlock()
			go func() {
				<-release
				f.fail(outcome{status: statusUnknown})
				done()
			}()
		})
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { p.run(ctx) })
		submit := func(data string) *proposal {
			x := newProposal([]byte(data))
			if err := p.submit(x); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			return x
		}
		for _, s := range []string{"a", "b", "c", "d"} { // one entry each: they find a free slot
			submit(s)
		}
		submit("e")
		back := submit("f")
		submit("g")
		submit("h" + strings.Repeat("x", batchBytesMax))
		if !back.cancel() {
			t.Error("a queued proposal was not taken back")
		}
		if back.cancel() {
			t.Error("it was taken back twice")
		}
		close(release)
		synctest.Wait()
		want := "[a] [b] [c] [d] [e g] [h]"
		var got []string
		for _, b := range sent {
			got = append(got, "["+strings.Join(b, " ")+"]")
		}
		if s := strings.Join(got, " "); s != want {
			t.Errorf("sent %s, want %s", s, want)
		}
		if err := p.drain(ctx); err != nil {
			t.Error(err)
		}
		cancel()
		wg.Wait()
		if err := p.submit(newProposal([]byte("z"))); !errors.Is(err, lockcluster.ErrClosed) {
			t.Errorf("submit to a stopped queue: %v", err)
		}
	})
}

// What frees locks is taken when the queue is full for all others, and overtakes none of them: it may be about a lock whose
// acquire is still in the queue, and whose sender has heard nothing.
func TestReleasesFindRoomAndKeepTheirPlace(t *testing.T) {
	q := newBatchQueue(nil)
	for q.submit(newProposalFor(t.Context(), []byte("a"), lockcluster.Acquire{})) == nil {
	}
	for _, name := range []string{"1", "2"} {
		if err := q.submit(newProposalFor(t.Context(), []byte(name), lockcluster.Release{})); err != nil {
			t.Fatalf("release %s: %v", name, err)
		}
	}
	order := ""
	for b := q.take(); b != nil; b = q.take() {
		for _, p := range b.proposals {
			order += string(p.data)
		}
	}
	if !strings.HasSuffix(order, "a12") || strings.Count(order, "a") != len(order)-2 {
		t.Errorf("the last of %d were sent in the order %s", len(order), order[len(order)-5:])
	}
}

// A full queue refuses, and says that nothing was proposed.
func TestQueueIsBounded(t *testing.T) {
	p := newBatchQueue(nil)
	many := make([]*proposal, queueCommandsMax-queueCommandsMax/16)
	for i := range many {
		many[i] = newProposal([]byte("x"))
	}
	if err := p.submit(many...); err != nil {
		t.Fatal(err)
	}
	if err := p.submit(newProposal([]byte("x"))); !errors.Is(err, lockcluster.ErrOverloaded) {
		t.Errorf("got %v", err)
	}
	p = newBatchQueue(nil)
	big := newProposal(make([]byte, queueBytesMax))
	if err := p.submit(big, newProposal([]byte("x"))); !errors.Is(err, lockcluster.ErrOverloaded) {
		t.Errorf("got %v", err)
	}
}

// A proposal that nobody took by its deadline was certainly not proposed; one
// that was taken may have been.
func TestAwaitSaysWhatIsKnown(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if o := newProposal(nil).await(ended); o.status != statusOverloaded {
		t.Errorf("queued: status %d", o.status)
	}
	taken := newProposal(nil)
	taken.state.Store(proposalTaken)
	if o := taken.await(ended); o.status != statusUnknown {
		t.Errorf("taken: status %d", o.status)
	}
}

// A request whose caller has given up is not sent, also if the queue comes to it before the caller withdraws it.
func TestCancelledRequestIsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newBatchQueue(func(_ context.Context, _ *batch, done func()) {
			t.Error("it was sent")
			done()
		})
		go q.run(t.Context())
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		p := newProposalFor(ended, nil, lockcluster.Release{})
		if err := q.submit(p); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if o := p.await(ended); o.status != statusNotProposed {
			t.Errorf("status %d, want that it was not proposed", o.status)
		}
	})
}

// What raft's errors mean for an entry.
func TestOutcomeOfRaftErrors(t *testing.T) {
	for err, want := range map[error]proposalStatus{
		raft.ErrNotLeader: statusNotProposed, raft.ErrLeadershipTransferInProgress: statusNotProposed, raft.ErrAbortedByRestore: statusNotProposed,
		raft.ErrEnqueueTimeout: statusNotProposed, raft.ErrLeadershipLost: statusUnknown, raft.ErrRaftShutdown: statusUnknown,
		errors.New("else"): statusUnknown,
	} {
		if o := outcomeOf(err); o.status != want {
			t.Errorf("%v: status %d, want %d", err, o.status, want)
		}
	}
}

// Outcomes keep their meaning on the wire, and nonsense means "unknown".
func TestOutcomeOnTheWire(t *testing.T) {
	for _, o := range []outcome{
		{status: statusDecided, result: lockcluster.Result{Status: lockcluster.StatusGranted, Index: 7}},
		{status: statusNotProposed, reason: "why"},
		{status: statusUnknown},
		{status: statusOverloaded, reason: "full"},
		{status: statusInvalid, reason: "bad"},
	} {
		got := decodeOutcome(o.encode())
		if got.status != o.status || got.reason != o.reason || got.result.Index != o.result.Index || got.result.Status != o.result.Status {
			t.Errorf("%+v became %+v", o, got)
		}
	}
	for _, b := range [][]byte{nil, {99, 1}, {byte(statusDecided), 0xff, 0xff}} {
		if o := decodeOutcome(b); o.status != statusUnknown {
			t.Errorf("%v: status %d", b, o.status)
		}
	}
}
