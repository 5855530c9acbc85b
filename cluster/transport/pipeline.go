package transport

import (
	"runtime"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// earlyBytesMax is how large an entry may be that is sent early. With many
	// clients entries are larger, and several are in flight anyway: it would only
	// cost.
	earlyBytesMax = 16 << 10
	// earlyMax is the greatest age of an early request when raft sends its own. Raft
	// takes the time at which it gets an answer for that of the contact.
	earlyMax = 100 * time.Millisecond
)

// pipeline carries entries to one follower. Raft hands an entry over when it is on
// the leader's own disk. One that comes alone is sent before that, so that the
// disks of leader and followers are written at the same time; when raft then sends
// it, it gets the answer to the early request, and nothing more is sent. For raft
// nothing changes: it counts a follower for an entry only after its own
// write. A leader whose write fails stops, so no other entry can get
// that index in its term: Ongaro, "Consensus: Bridging Theory and Practice", 2014,
// 10.2.1.
type pipeline struct {
	raft.AppendPipeline
	transport *Transport
	id        raft.ServerID
	ready     chan raft.AppendFuture
	offered   chan *raft.AppendEntriesRequest // to be sent early
	wg        sync.WaitGroup

	sendMu sync.Mutex // one sends at a time; before mu

	mu     sync.Mutex // guards what follows
	early  *early     // sent early, and not by raft yet
	owed   map[*raft.AppendEntriesRequest]*early
	known  []raft.AppendFuture // sent by raft after the answer had come
	term   uint64              // in which raft has sent
	last   uint64              // the last entry that raft has sent
	asked  chan struct{}       // known is not empty
	closed chan struct{}       // closed by Close
	over   bool
}

// early is one request that was sent early.
type early struct {
	sent   *raft.AppendEntriesRequest
	at     time.Time
	answer raft.AppendFuture
	asked  *askedFuture // set when raft has sent it, too
}

// askedFuture is the future of raft's own request, with the answer to the early one.
type askedFuture struct {
	raft.AppendFuture
	args *raft.AppendEntriesRequest
	resp *raft.AppendEntriesResponse
}

// Request implements [raft.AppendFuture].
func (f *askedFuture) Request() *raft.AppendEntriesRequest { return f.args }

// Response implements [raft.AppendFuture].
func (f *askedFuture) Response() *raft.AppendEntriesResponse { return f.resp }

func newPipeline(inner raft.AppendPipeline, t *Transport, id raft.ServerID) *pipeline {
	p := &pipeline{
		AppendPipeline: inner, transport: t, id: id, ready: make(chan raft.AppendFuture, 1), offered: make(chan *raft.AppendEntriesRequest, 1),
		owed: map[*raft.AppendEntriesRequest]*early{}, asked: make(chan struct{}, 1), closed: make(chan struct{}),
	}
	p.wg.Go(p.run)
	p.wg.Go(p.sendOffered)
	return p
}

// Consumer implements [raft.AppendPipeline].
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.ready }

// Close implements [raft.AppendPipeline].
func (p *pipeline) Close() error {
	p.mu.Lock()
	if !p.over {
		p.over = true
		close(p.closed)
	}
	p.mu.Unlock()
	p.transport.forget(p)
	err := p.AppendPipeline.Close()
	p.wg.Wait()
	return err
}

// AppendEntries implements [raft.AppendPipeline].
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.sendMu.Lock()
	defer p.sendMu.Unlock()
	if f := p.ask(args, resp); f != nil {
		return f, nil
	}
	f, err := p.AppendPipeline.AppendEntries(args, resp)
	if err != nil {
		return nil, p.transport.note(p.id, "", err)
	}
	p.transport.noteCommitted(p.id, args.LeaderCommitIndex)
	return f, nil
}

// ask returns the future of the early request, if raft sends the same now.
func (p *pipeline) ask(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) raft.AppendFuture {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.term, p.last = args.Term, args.PrevLogEntry+uint64(len(args.Entries))
	e := p.early
	p.early = nil // otherwise its answer is dropped when it comes
	if e == nil || !sameEntries(e.sent, args) || time.Since(e.at) > earlyMax {
		return nil
	}
	p.transport.noteCommitted(p.id, e.sent.LeaderCommitIndex)
	e.asked = &askedFuture{args: args, resp: resp}
	if e.answer != nil {
		p.known = append(p.known, e.finish()) // raft may not receive before this returns
		select {
		case p.asked <- struct{}{}:
		default:
		}
	}
	return e.asked
}

func (e *early) finish() *askedFuture {
	*e.asked.resp = *e.answer.Response()
	e.asked.AppendFuture = e.answer
	return e.asked
}

// sameEntries reports whether a follower does the same with both: an entry is
// known by its index and term.
func sameEntries(a, b *raft.AppendEntriesRequest) bool {
	return a.Term == b.Term && a.PrevLogEntry == b.PrevLogEntry && a.PrevLogTerm == b.PrevLogTerm &&
		len(a.Entries) == 1 && len(b.Entries) == 1 && a.Entries[0].Index == b.Entries[0].Index && a.Entries[0].Term == b.Entries[0].Term
}

// run passes the answers on until Close, in the order of raft's requests. After an older
// answer behind a newer one, raft would assume that the follower lacks entries that it has,
// and a transfer of leadership would not end.
func (p *pipeline) run() {
	for {
		select {
		case f := <-p.AppendPipeline.Consumer():
			p.deliver(p.answered(f))
		case <-p.asked:
			p.deliver(p.answered(nil))
		case <-p.closed:
			return
		}
	}
}

// answered returns the answers for raft. f is the one that has come, if one has; the known
// ones are to earlier requests.
func (p *pipeline) answered(f raft.AppendFuture) []raft.AppendFuture {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.known
	p.known = nil
	if f == nil {
		return known
	}
	e := p.owed[f.Request()]
	if e == nil {
		return append(known, f)
	}
	delete(p.owed, e.sent)
	e.answer = f
	if e.asked == nil {
		return known
	}
	return append(known, e.finish())
}

func (p *pipeline) deliver(futures []raft.AppendFuture) {
	for _, f := range futures {
		select {
		case p.ready <- f:
		case <-p.closed:
			return
		}
	}
}

// sendEarly sends an entry, if raft sends it next and no other early request is in flight.
// It does not wait.
func (p *pipeline) sendEarly(args *raft.AppendEntriesRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isNextLocked(args) {
		return
	}
	select {
	case p.offered <- args:
	default: // raft sends it
	}
}

// sendOffered sends the early requests until Close. Raft's encoder needs a deep stack: a new
// goroutine for each request would have to grow one while the client waits.
func (p *pipeline) sendOffered() {
	for {
		select {
		case args := <-p.offered:
			if p.sendMu.TryLock() {
				p.send(args)
				p.sendMu.Unlock()
			}
		case <-p.closed:
			return
		}
	}
}

// isNextLocked reports whether raft, in its term, has sent all before that entry, and
// not the entry. A follower refuses one that comes before its turn.
func (p *pipeline) isNextLocked(args *raft.AppendEntriesRequest) bool {
	return !p.over && p.term == args.Term && p.last == args.PrevLogEntry && p.early == nil && len(p.owed) == 0
}

func (p *pipeline) send(args *raft.AppendEntriesRequest) {
	e := &early{sent: args, at: time.Now()}
	p.mu.Lock()
	next := p.isNextLocked(args)
	if next {
		p.early, p.owed[args] = e, e
	}
	p.mu.Unlock()
	if !next {
		return // raft was faster
	}
	if _, err := p.AppendPipeline.AppendEntries(args, &raft.AppendEntriesResponse{}); err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.early = nil // raft's own request will get the error
		delete(p.owed, args)
	}
}

// MaySendEarly reports whether these log entries are of the kind that [Transport.SendEarly]
// sends.
func MaySendEarly(logs []*raft.Log) bool { return len(logs) == 1 && len(logs[0].Data) <= earlyBytesMax }

// SendEarly sends the followers an entry that this node has proposed, and is about to
// write to its disk. log has the entry before it; committed is a commit index.
func (t *Transport) SendEarly(logs []*raft.Log, log raft.LogStore, committed uint64) {
	pipelines := t.open()
	if len(pipelines) == 0 {
		return
	}
	entry := logs[0]
	var before raft.Log
	if err := log.GetLog(entry.Index-1, &before); err != nil {
		return // it is in a snapshot
	}
	header := t.header()
	for _, p := range pipelines {
		p.sendEarly(&raft.AppendEntriesRequest{
			RPCHeader: header,
			Term:      entry.Term, PrevLogEntry: before.Index, PrevLogTerm: before.Term, Entries: logs,
			LeaderCommitIndex: min(committed, before.Index),
		})
	}
	runtime.Gosched() // the write would keep the only processor, if there is one
}
