package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/fsm"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// Limits of the queues, and of one batch.
const (
	batchBytesMax    = 256 << 10 // one log entry, or one forwarded batch
	batchCommandsMax = 4096
	queueCommandsMax = 16384
	queueBytesMax    = 128 << 20
	commandBytesMax  = 16 << 20 // one command; twice the largest value
	inFlightMax      = 4        // log entries, or forwarded batches
)

// proposalStatus is what is known about a proposal. The numbers go over the wire.
type proposalStatus byte

const (
	statusDecided     proposalStatus = 1 // committed and applied; there is a result
	statusNotProposed proposalStatus = 2 // this node does not lead, or not yet: try elsewhere
	statusUnknown     proposalStatus = 3 // it may or may not be applied
	statusOverloaded  proposalStatus = 4 // not proposed: a queue is full or the node is frozen
	statusInvalid     proposalStatus = 5 // not proposed: it can never be
	statusNoSpace     proposalStatus = 6 // not proposed: a disk is full
)

// outcome is the end of one attempt to have a command decided.
type outcome struct {
	status proposalStatus
	result lockcluster.Result // statusDecided
	reason string             // the others; for people
}

// encode gives the outcome the form of [Peers.Propose]: one byte for the status,
// then the encoded result or the reason.
func (o outcome) encode() []byte {
	if o.status != statusDecided {
		return append([]byte{byte(o.status)}, o.reason...)
	}
	b, err := command.EncodeResult(o.result)
	if err != nil {
		return append([]byte{byte(statusUnknown)}, "the result cannot be encoded"...)
	}
	return append([]byte{byte(statusDecided)}, b...)
}

func decodeOutcome(b []byte) outcome {
	if len(b) == 0 {
		return outcome{status: statusUnknown, reason: "empty answer"}
	}
	o := outcome{status: proposalStatus(b[0])}
	switch o.status {
	case statusDecided:
		result, err := command.DecodeResult(b[1:])
		if err != nil {
			return outcome{status: statusUnknown, reason: "the answer cannot be read"}
		}
		o.result = result
	case statusNotProposed, statusUnknown, statusOverloaded, statusInvalid, statusNoSpace:
		o.reason = string(b[1:])
	default:
		return outcome{status: statusUnknown, reason: "the answer is of a newer version"}
	}
	return o
}

// proposal is one encoded command on its way.
type proposal struct {
	data   []byte
	until  time.Time    // it is not proposed after this; zero: at any time
	out    chan outcome // receives once
	state  atomic.Int32
	urgent bool // see [command.Type]
}

const (
	proposalQueued    = 0
	proposalTaken     = 1
	proposalCancelled = 2
)

func newProposal(data []byte) *proposal { return &proposal{data: data, out: make(chan outcome, 1)} }

// newProposalFor returns a proposal that ends with ctx, whose deadline counts also
// after the process was suspended, before its timers have run.
func newProposalFor(ctx context.Context, data []byte, req lockcluster.Request) *proposal {
	p := newProposal(data)
	p.urgent = command.TypeOf(req).Urgent
	p.until, _ = ctx.Deadline()
	if ctx.Err() != nil {
		p.until = time.Unix(0, 0) // else the queue could send it before [proposal.await] withdraws it
	}
	return p
}

// finish delivers the outcome; only the first one counts.
func (p *proposal) finish(o outcome) {
	select {
	case p.out <- o:
	default:
	}
}

// cancel withdraws a proposal that is still queued; then it was certainly not proposed.
func (p *proposal) cancel() bool { return p.state.CompareAndSwap(proposalQueued, proposalCancelled) }

// await returns the outcome, or what is known when ctx ends.
func (p *proposal) await(ctx context.Context) outcome {
	select {
	case o := <-p.out:
		return o
	case <-ctx.Done():
	}
	if p.cancel() {
		return outcome{status: statusOverloaded, reason: "it waited in the queue until its deadline"}
	}
	select {
	case o := <-p.out:
		return o
	default:
		return outcome{status: statusUnknown, reason: "no answer until the deadline"}
	}
}

// batch is the proposals of one log entry or one forwarded call.
type batch struct {
	proposals []*proposal
	stored    func() // to be called when it is on this node's disk; later calls do nothing
}

func (b *batch) decided(results fsm.Applied) {
	for i, p := range b.proposals {
		p.finish(outcome{status: statusDecided, result: results[i]})
	}
}

func (b *batch) fail(o outcome) {
	for _, p := range b.proposals {
		p.finish(o)
	}
}

// batchQueue collects proposals into batches and sends them, a few at a time. There is no
// timer: an idle queue sends the first proposal at once, and proposals that arrive while
// batches are in flight go together in the next.
type batchQueue struct {
	// send starts sending b and returns; it calls done when b is completed: the
	// outcome of its proposals is known.
	send func(ctx context.Context, b *batch, done func())

	mu       sync.Mutex // guards what follows
	queue    []*proposal
	bytes    int
	open     int           // proposals queued or in flight
	inFlight int           // those in flight
	idleC    chan struct{} // closed when open falls to 0; nil if there is no drain
	closed   error         // why nothing is taken any more, nil while it is

	kick  chan struct{}
	slots chan struct{}
	// writing, if there is one, has room for the one batch that is being written to
	// this node's disk. The next is not taken before: it would only wait, while
	// proposals that arrive meanwhile would miss it.
	writing chan struct{}
	// fills makes a batch wait until it is as large as all that is in flight, or
	// full, or until enough of that is completed: an entry costs the nodes as much as
	// several commands. A lone request waits for nothing, none for more than a
	// commit.
	fills bool
}

func newBatchQueue(send func(context.Context, *batch, func())) *batchQueue {
	return &batchQueue{send: send, kick: make(chan struct{}, 1), slots: make(chan struct{}, inFlightMax)}
}

// submit queues all proposals or none. All of them are urgent, or none; the urgent ones have a part of the queue that
// others cannot fill. They overtake nothing: a release must not come before the acquire whose outcome its sender does
// not know, or that lock would be taken for nobody.
func (q *batchQueue) submit(proposals ...*proposal) error {
	if len(proposals) == 0 {
		return nil
	}
	size := 0
	for _, x := range proposals {
		size += len(x.data)
	}
	commandsMax, bytesMax := queueCommandsMax, queueBytesMax
	if !proposals[0].urgent {
		commandsMax, bytesMax = commandsMax-queueCommandsMax/16, bytesMax-queueBytesMax/16
	}
	q.mu.Lock()
	if err := q.closed; err != nil {
		q.mu.Unlock()
		return err
	}
	if len(q.queue)+len(proposals) > commandsMax || q.bytes+size > bytesMax {
		q.mu.Unlock()
		return lockcluster.ErrOverloaded
	}
	q.queue = append(q.queue, proposals...)
	q.bytes += size
	q.open += len(proposals)
	q.mu.Unlock()
	q.wake()
	return nil
}

// wake has run look at the queue.
func (q *batchQueue) wake() {
	select {
	case q.kick <- struct{}{}:
	default:
	}
}

// run sends until ctx ends; then everything that is queued has not been proposed.
func (q *batchQueue) run(ctx context.Context) {
	defer func() {
		q.setClosed(lockcluster.ErrClosed)
		q.fills = false
		for b := q.take(); b != nil; b = q.take() {
			b.fail(outcome{status: statusNotProposed, reason: "the node is closing"})
			q.finished(len(b.proposals))
		}
	}()
	for {
		select {
		case <-q.kick:
		case <-ctx.Done():
			return
		}
		for {
			stored, ok := q.acquire(ctx)
			if !ok {
				return
			}
			b := q.take()
			if b == nil {
				stored()
				<-q.slots
				break
			}
			b.stored = stored
			q.send(ctx, b, func() {
				stored()
				q.completed(len(b.proposals))
				<-q.slots
			})
		}
	}
}

// acquire waits until a batch may be sent; stored lets the next one be written. It
// reports false when ctx ended.
func (q *batchQueue) acquire(ctx context.Context) (stored func(), ok bool) {
	select {
	case q.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, false
	}
	if q.writing == nil {
		return func() {}, true
	}
	select {
	case q.writing <- struct{}{}:
	case <-ctx.Done():
		return nil, false
	}
	return sync.OnceFunc(func() { <-q.writing }), true
}

// take removes the next batch from the queue, nil if there is none or it is to
// grow.
func (q *batchQueue) take() *batch {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.fills && len(q.queue) < min(q.inFlight, batchCommandsMax) && q.bytes < batchBytesMax {
		return nil
	}
	var b batch
	size, n, now := 0, 0, time.Now()
	for _, x := range q.queue {
		if len(b.proposals) > 0 && (size+len(x.data) > batchBytesMax || len(b.proposals) >= batchCommandsMax) {
			break
		}
		n++
		q.bytes -= len(x.data)
		if !x.state.CompareAndSwap(proposalQueued, proposalTaken) {
			q.finishedLocked(1) // its caller gave up
			continue
		}
		if !x.until.IsZero() && now.After(x.until) { // also after this process was suspended
			x.finish(outcome{status: statusNotProposed, reason: "its deadline had passed"})
			q.finishedLocked(1)
			continue
		}
		size += len(x.data)
		b.proposals = append(b.proposals, x)
	}
	rest := copy(q.queue, q.queue[n:])
	clear(q.queue[rest:])
	q.queue = q.queue[:rest]
	if len(b.proposals) == 0 {
		return nil
	}
	q.inFlight += len(b.proposals)
	return &b
}

// completed notes that a batch of n proposals is.
func (q *batchQueue) completed(n int) {
	q.mu.Lock()
	q.inFlight -= n
	waits := q.fills && len(q.queue) > 0
	q.finishedLocked(n)
	q.mu.Unlock()
	if waits {
		q.wake()
	}
}

func (q *batchQueue) finished(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.finishedLocked(n)
}

func (q *batchQueue) finishedLocked(n int) {
	q.open -= n
	if q.open == 0 && q.idleC != nil {
		close(q.idleC)
		q.idleC = nil
	}
}

// setClosed makes submit fail with err, or work again if err is nil.
func (q *batchQueue) setClosed(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed == nil || !errors.Is(q.closed, lockcluster.ErrClosed) {
		q.closed = err
	}
}

// drain returns when nothing is queued or in flight, or with ctx's error.
func (q *batchQueue) drain(ctx context.Context) error {
	q.mu.Lock()
	if q.open == 0 {
		q.mu.Unlock()
		return nil
	}
	if q.idleC == nil {
		q.idleC = make(chan struct{})
	}
	idle := q.idleC
	q.mu.Unlock()
	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("drain requests: %w", ctx.Err())
	}
}

// batcher is group commit on the leader: queued proposals go into one log entry, and one
// fsync on each node serves them all.
type batcher struct {
	*batchQueue
	apply   func(data []byte) raft.ApplyFuture
	level   func() int // of entries, see [command.LevelMax]
	machine *machine
	metrics *metrics
	halter  *halt.Halter
	wg      sync.WaitGroup

	// A leadership transfer that was interrupted can leave a leader that refuses
	// all writes (hashicorp/raft#696). refusedSince is when it began to refuse,
	// in Unix nanoseconds, 0 when it does not.
	refusedSince atomic.Int64
	refuseMax    time.Duration
}

func newBatcher(apply func([]byte) raft.ApplyFuture, level func() int, m *machine, h *halt.Halter, mt *metrics, electionTimeout time.Duration) *batcher {
	b := &batcher{apply: apply, level: level, machine: m, halter: h, metrics: mt, refuseMax: 2 * electionTimeout}
	b.batchQueue = newBatchQueue(b.send)
	b.writing = make(chan struct{}, 1)
	b.fills = true
	return b
}

// run sends until ctx ends, and returns when all that it sent is completed.
func (b *batcher) run(ctx context.Context) {
	b.batchQueue.run(ctx)
	b.wg.Wait()
}

func (b *batcher) send(_ context.Context, sent *batch, done func()) {
	commands := make([][]byte, len(sent.proposals))
	for i, p := range sent.proposals {
		commands[i] = p.data
	}
	data, err := command.EncodeEntry(b.level(), time.Now(), commands)
	if err != nil {
		sent.fail(outcome{status: statusInvalid, reason: err.Error()})
		done()
		return
	}
	b.metrics.batch.Observe(float64(len(commands)))
	b.metrics.inFlight.Inc()
	b.machine.deliverTo(sent, data)
	future := b.apply(data)
	b.wg.Go(func() {
		b.complete(data, sent, future)
		b.metrics.inFlight.Dec()
		done()
	})
}

// complete waits for the outcome of a log entry. When it was applied, the machine has
// delivered the results already.
func (b *batcher) complete(data []byte, sent *batch, future raft.ApplyFuture) {
	err := future.Error()
	b.machine.forget(data)
	b.noteTransfer(err)
	if err != nil {
		sent.fail(outcomeOf(err))
		return
	}
	applied, ok := future.Response().(fsm.Applied)
	if !ok { // the state machine stopped in the middle of it
		sent.fail(outcome{status: statusUnknown, reason: "the node halted"})
		return
	}
	sent.decided(applied)
}

// outcomeOf returns the outcome of an entry for which raft returned err.
func outcomeOf(err error) outcome {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress),
		errors.Is(err, raft.ErrEnqueueTimeout), errors.Is(err, raft.ErrAbortedByRestore):
		return outcome{status: statusNotProposed, reason: err.Error()}
	}
	return outcome{status: statusUnknown, reason: err.Error()}
}

func (b *batcher) noteTransfer(err error) {
	if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		b.refusedSince.Store(0)
		return
	}
	now := time.Now().UnixNano()
	if b.refusedSince.CompareAndSwap(0, now) {
		return
	}
	if since := time.Duration(now - b.refusedSince.Load()); since > b.refuseMax && since < time.Duration(now) {
		b.halter.Fail(&halt.Error{
			Cause: halt.ErrStuck, Op: fmt.Sprintf("a leadership transfer has refused all writes for %s", since.Round(time.Millisecond)),
			Advice: "start the node again",
		})
	}
}

// transferStarts clears refusals of an earlier transfer.
func (b *batcher) transferStarts() { b.refusedSince.Store(0) }

// forwarder sends the queued proposals of a follower to the leader, several in one call.
type forwarder struct {
	*batchQueue
	peers   Peers
	lead    *leadership
	metrics *metrics
	timeout time.Duration
	wg      sync.WaitGroup
}

func newForwarder(peers Peers, lead *leadership, m *metrics, timeout time.Duration) *forwarder {
	w := &forwarder{peers: peers, lead: lead, metrics: m, timeout: timeout}
	w.batchQueue = newBatchQueue(w.send)
	return w
}

func (w *forwarder) run(ctx context.Context) {
	w.batchQueue.run(ctx)
	w.wg.Wait()
}

func (w *forwarder) send(ctx context.Context, sent *batch, done func()) {
	leader := w.lead.current()
	if leader.Self || leader.GRPCAddr == "" {
		sent.fail(outcome{status: statusNotProposed, reason: "no leader is known"})
		done()
		return
	}
	w.wg.Go(func() {
		defer done()
		w.forward(ctx, leader, sent)
	})
}

// forward calls the leader. It gives up when the leader changes: a call to a
// leader that sleeps would block everyone behind it.
//
// The call must arrive before the earliest deadline in it. After its deadline a Redis client
// repeats a write at another node, under another request id, and the first must not follow
// that. If the call is refused, the requests that still have time are sent again.
func (w *forwarder) forward(ctx context.Context, leader leaderInfo, sent *batch) {
	ctx, cancel := context.WithTimeout(ctx, w.timeout)
	defer cancel()
	defer context.AfterFunc(leader.Ctx, cancel)()
	batch := make([][]byte, len(sent.proposals))
	var until time.Time
	for i, p := range sent.proposals {
		batch[i] = p.data
		if until.IsZero() || !p.until.IsZero() && p.until.Before(until) {
			until = p.until
		}
	}
	w.metrics.forwarded.Add(float64(len(batch)))
	answers, err := w.peers.Propose(ctx, leader.GRPCAddr, batch, until)
	switch {
	case errors.Is(err, lockcluster.ErrNoLeader):
		sent.fail(outcome{status: statusNotProposed, reason: err.Error()})
	case errors.Is(err, lockcluster.ErrOverloaded):
		sent.fail(outcome{status: statusOverloaded, reason: err.Error()})
	case err != nil:
		sent.fail(outcome{status: statusUnknown, reason: err.Error()})
	case len(answers) != len(batch):
		sent.fail(outcome{status: statusUnknown, reason: fmt.Sprintf("%d answers to %d commands", len(answers), len(batch))})
	default:
		for i, p := range sent.proposals {
			p.finish(decodeOutcome(answers[i]))
		}
	}
}
