package controller

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// resolved is a request whose repetition does no harm. A legacy system remembers
// no answers: a release that names no lock in particular, sent again because its
// answer was lost, could free the lock of whoever came next, and a document
// that is stored again could undo a later one. So a request is made to name what
// is there now. For a client that numbers its requests that is in the log
// ([lockcluster.Resolve]), so that it holds for its own repetitions, too, whichever
// node and system they come to; for one that does not, in this call.
type resolved struct {
	req   lockcluster.Request
	found lockcluster.Result // what the client's request was about
	by    bool               // it was resolved here
	tries int                // that may have decided it, those of other calls with its id included
	round int                // how often another target was chosen, see note
	once  bool               // a second try could not tell whether the first one has done it

	released []lockcluster.Lock // by earlier rounds of the only call, see answer
}

// become replaces p's target. What has been tried and released stays.
func (p *resolved) become(now resolved) {
	now.tries += p.tries
	now.released = p.released
	*p = now
}

// nobody is a token that no lock has, and never a revision that no record has.
var nobody = lockcluster.Token{Epoch: math.MaxUint64, Counter: math.MaxUint64}

const never = math.MaxUint64

// mustResolve reports whether a system that decides req anew may do harm, or refuse what it has done.
// A request that names its record by token or revision does no harm, and its only call knows how
// often it was tried; a client that numbers its requests may call again.
func mustResolve(req lockcluster.Request, numbered bool) bool {
	switch r := req.(type) {
	case lockcluster.Release:
		return numbered || r.Guard.Token.IsZero() && r.Guard.Revision == 0
	case lockcluster.UnlockCommand:
		return numbered || r.Token.IsZero() && r.Revision == 0
	case lockcluster.ReleaseByPull:
		return numbered || r.MaxToken.IsZero()
	case lockcluster.PutDocument:
		return numbered || r.Revision == 0
	case lockcluster.DeleteDocument:
		return numbered || r.Revision == 0
	case lockcluster.Txn: // what it has done may be why its own conditions do not hold any more
		return len(r.Conditions)+len(r.Ranges) > 0 ||
			slices.ContainsFunc(r.Requests, func(inner lockcluster.Request) bool { return mustResolve(inner, numbered) })
	}
	return false // who holds it is told so
}

// resolve reads what req is about, if its target has to be resolved. An answer with a status
// is the client's: it was decided before.
func (c *Controller) resolve(ctx context.Context, m *lockcluster.Migration, id lockcluster.RequestID, req lockcluster.Request, round int) (p resolved, answer lockcluster.Result, err error) {
	if m.Decides(command.NamespaceOf(req)) == lockcluster.SystemEnhanced && (round == 0 || id.IsZero()) || !mustResolve(req, !id.IsZero()) {
		return resolved{req: req}, answer, nil
	}
	var found lockcluster.Result
	if err = c.Read(ctx, func(r state.Reader, _ uint64) { found = lookFor(r, req) }); err != nil {
		return p, answer, err
	}
	if id.IsZero() {
		p = resolveTo(req, found)
		p.round = round
		return p, answer, nil
	}
	target := found
	if state.ValuesSize(&found) > resolvedValuesMax {
		target = state.WithoutValues(found)
	}
	target.Text = rand.Text()
	res, err := c.note(ctx, id, req, round, target)
	switch {
	case err != nil || res.Status != lockcluster.StatusResolved:
		return p, res, err
	case res.Text == target.Text:
		p = resolveTo(req, found)
		p.round = round
		return p, answer, nil
	case res.Text == textLastTarget:
		return p, answer, errNotAlone
	}
	return c.follow(ctx, id, req, round, res)
}

// note has the log say what the request id is about, and returns what that is: target, or what another
// call with this id has noted before.
//
// A call that finds another record than its target chooses anew, which is another round: its client means
// whatever is there. But a client that has lost its connection sends the request again, and the second call may have
// done by then what the client has asked for. So a call that goes on with another one's target notes first, in
// the place of the next round, that this is the last one.
func (c *Controller) note(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request, round int, target lockcluster.Result) (res lockcluster.Result, err error) {
	digest, err := command.DigestOf(req)
	if err != nil {
		return res, err
	}
	if round > 0 { // a client id of its own, which no client has
		client := sha256.Sum256([]byte(id.ClientID))
		id = lockcluster.RequestID{ClientID: fmt.Sprintf("%x/%d", client[:16], round), Sequence: id.Sequence}
	}
	return c.node.Do(ctx, id, lockcluster.Resolve{Namespace: command.NamespaceOf(req), Digest: digest, Found: target})
}

// textLastTarget is noted in the place of a target by a call that goes on with the one before.
const textLastTarget = "last"

// errNotAlone says that another call with the same id has gone on with this one's target, and may have decided it.
var errNotAlone = errors.New("another call with this request id has the same target")

// follow returns req as one about the target that another call with its id has chosen last, and keeps that call from
// choosing another one. res is what the other call has noted in a round.
func (c *Controller) follow(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request, round int, res lockcluster.Result) (p resolved, answer lockcluster.Result, err error) {
	for {
		next, err := c.note(ctx, id, req, round+1, lockcluster.Result{Text: textLastTarget})
		if err != nil || next.Status != lockcluster.StatusResolved {
			return p, next, err
		}
		if next.Text == textLastTarget {
			p = resolveTo(req, res)
			p.tries, p.round = 1, round
			return p, answer, nil
		}
		res, round = next, round+1
	}
}

// resolvedValuesMax is how much of stored values goes into a resolved target. It is
// known by its tokens and revisions; the values are only for the answer to a
// repetition, and those of a whole pull request may be more than a log entry holds.
const resolvedValuesMax = 256 << 10

// remembered returns the answer that the enhanced system has given to a request
// which the legacy system is to decide now.
func (c *Controller) remembered(id lockcluster.RequestID, req lockcluster.Request) (res *lockcluster.Result, err error) {
	if id.IsZero() {
		return nil, nil // there is none
	}
	digest, err := command.DigestOf(req)
	if err != nil {
		return nil, err
	}
	c.node.StaleRead(func(r state.Reader, _ uint64) { res, err = state.Remembered(r, id, digest) })
	if res == nil || err != nil {
		return nil, err
	}
	answer, err := command.Answer(req, *res)
	return &answer, err
}

// lookFor returns what a request is about.
func lookFor(r state.Reader, req lockcluster.Request) (found lockcluster.Result) {
	switch q := req.(type) {
	case lockcluster.Release:
		found.Lock = state.GetLock(r, q.Namespace, q.Text) // as the rules find it
	case lockcluster.UnlockCommand:
		found.CommandLock = state.GetCommandLock(r, q.Namespace, q.Name)
	case lockcluster.PutDocument:
		found.Document = state.GetDocument(r, q.Namespace, q.Key)
	case lockcluster.DeleteDocument:
		found.Document = state.GetDocument(r, q.Namespace, q.Key)
	case lockcluster.ReleaseByPull:
		state.ListLocks(r, q.Namespace, state.LockFilter{Repo: q.Repo, Pull: q.Pull}, func(l *lockcluster.Lock) bool {
			if l.Owner.ID == "" && l.Owner.Pull == q.Pull && (q.Host == "" || l.Owner.Host == "" || q.Host == l.Owner.Host) &&
				(q.MaxToken.IsZero() || !q.MaxToken.Less(l.Token)) {
				found.Locks = append(found.Locks, *l)
			}
			return true
		})
	case lockcluster.Txn:
		for _, inner := range q.Requests {
			found.Results = append(found.Results, lookFor(r, inner))
		}
	}
	return found
}

// resolveTo returns req as one about what was found; what the client itself has named stays. A
// document that was not there may be stored again after it was deleted: nothing tells that from
// the first time.
func resolveTo(req lockcluster.Request, found lockcluster.Result) resolved {
	p := resolved{found: found, by: true}
	switch r := req.(type) {
	case lockcluster.Release:
		switch {
		case !r.Guard.Token.IsZero():
		case found.Lock != nil:
			r.Guard.Token = found.Lock.Token
		default:
			r.Guard.Token = nobody
		}
		p.req = r
	case lockcluster.UnlockCommand:
		switch {
		case !r.Token.IsZero():
		case found.CommandLock != nil:
			r.Token = found.CommandLock.Token
		default:
			r.Token = nobody
		}
		p.req = r
	case lockcluster.PutDocument:
		switch {
		case r.Revision != 0:
		case found.Document != nil:
			r.Revision = found.Document.Revision
		case r.Condition == lockcluster.PutIfPresent:
			r.Revision = never
		default:
			r.Condition = lockcluster.PutIfAbsent
		}
		p.req = r
	case lockcluster.DeleteDocument:
		switch {
		case r.Revision != 0:
		case found.Document != nil:
			r.Revision = found.Document.Revision
		default:
			r.Revision = never
		}
		p.req = r
	case lockcluster.ReleaseByPull:
		r.MaxToken = newestOf(found.Locks)
		p.req = r
	case lockcluster.Txn:
		p.req = resolveTxn(r, found)
		if command.Validate(p.req) != nil { // too many conditions: those of the client are all there is room for
			p.req, p.once = r, true
		}
	default:
		p.req = req
	}
	return p
}

// newestOf returns the greatest token of locks; without any, the least token.
func newestOf(locks []lockcluster.Lock) lockcluster.Token {
	newest := lockcluster.Token{Counter: 1}
	for i := range locks {
		if newest.Less(locks[i].Token) {
			newest = locks[i].Token
		}
	}
	return newest
}

// resolveTxn adds conditions on what its requests are about.
func resolveTxn(r lockcluster.Txn, found lockcluster.Result) lockcluster.Txn {
	r.Conditions, r.Requests = slices.Clone(r.Conditions), slices.Clone(r.Requests)
	type name struct {
		kind lockcluster.RecordKind
		key  string
	}
	named := make(map[name]bool, len(r.Conditions))
	for _, c := range r.Conditions {
		named[name{c.Kind, c.Key}] = true
	}
	add := func(kind lockcluster.RecordKind, key string, revision uint64) {
		if !named[name{kind, key}] {
			named[name{kind, key}] = true
			r.Conditions = append(r.Conditions, lockcluster.Condition{Kind: kind, Key: key, Revision: revision})
		}
	}
	for i, inner := range r.Requests {
		if i >= len(found.Results) || !mustResolve(inner, true) {
			continue
		}
		if by, ok := inner.(lockcluster.ReleaseByPull); ok {
			locks := found.Results[i].Locks
			by.MaxToken = newestOf(locks)
			r.Requests[i] = by
			for j := range locks {
				add(lockcluster.RecordLock, locks[j].Key.Text(), locks[j].Revision)
			}
			continue
		}
		one, _ := targets(inner)
		add(one[0].ref.Kind, one[0].ref.Key, revisionOf(&found.Results[i]))
	}
	return r
}

func revisionOf(found *lockcluster.Result) uint64 {
	switch {
	case found.Lock != nil:
		return found.Lock.Revision
	case found.CommandLock != nil:
		return found.CommandLock.Revision
	case found.Document != nil:
		return found.Document.Revision
	}
	return 0
}

// answer is what the client is told. again means that the record was another
// one by the time of the only try: the client meant whatever is there. After
// more than one an earlier try, whose answer was lost, has done it, or somebody
// else has: what was meant is gone.
func (p *resolved) answer(req lockcluster.Request, res lockcluster.Result) (answer lockcluster.Result, again bool, err error) {
	first := p.tries == 1
	if !p.by {
		if len(p.released) > 0 {
			res.Locks = slices.Concat(p.released, res.Locks)
		}
		if !first && (res.Status == lockcluster.StatusNotStored || res.Status == lockcluster.StatusNotFound && isDocument(req)) {
			return lockcluster.Result{}, false, errChangedSince // the revision that the client named may be gone by its own doing
		}
		if !first && releasesGrant(req) {
			switch res.Status {
			case lockcluster.StatusNotFound: // an earlier try has released it, or somebody else
				res = lockcluster.Result{Status: lockcluster.StatusReleased, Index: res.Index}
			case lockcluster.StatusNotHolder: // alike, or it has another token than the client was told
				return lockcluster.Result{}, false, errChangedSince
			}
		}
		return res, false, nil
	}
	switch r := req.(type) {
	case lockcluster.Release, lockcluster.UnlockCommand, lockcluster.DeleteDocument:
		return p.removed(req, res, first)
	case lockcluster.PutDocument:
		return p.stored(r, res, first)
	case lockcluster.ReleaseByPull:
		res.Locks = slices.Concat(p.released, res.Locks)
		if res.Status != lockcluster.StatusReleased {
			break
		}
		left := p.left(&res)
		if first && len(left) > 0 {
			return res, true, nil
		}
		res.Locks = append(res.Locks, left...)
	case lockcluster.Txn:
		switch {
		case res.Status != lockcluster.StatusConflict || len(res.Results) > 0:
		case !first:
			return lockcluster.Result{}, false, errChangedSince
		case len(r.Conditions)+len(r.Ranges) == 0, p.round == 0: // what has changed may be a record that it only writes
			return res, true, nil
		}
	}
	return res, false, nil
}

// errChangedSince is what is told when an earlier try may have done it.
var errChangedSince = fmt.Errorf("%w: what the request is about has changed since, by itself or by somebody else", lockcluster.ErrOutcomeUnknown)

// releasesGrant reports whether req releases one grant of a lock, which it names by its token.
func releasesGrant(req lockcluster.Request) bool {
	var token lockcluster.Token
	switch r := req.(type) {
	case lockcluster.Release:
		token = r.Guard.Token
	case lockcluster.UnlockCommand:
		token = r.Token
	}
	return !token.IsZero() && token != nobody
}

func isDocument(req lockcluster.Request) bool {
	switch req.(type) {
	case lockcluster.PutDocument, lockcluster.DeleteDocument:
		return true
	}
	return false
}

// left returns the locks that were found and not released by res. Somebody else
// has released them, perhaps an earlier try; or they have other tokens by now:
// those of a lock that a stock Atlantis has stored are each node's own until the
// leader writes them down.
func (p *resolved) left(res *lockcluster.Result) (left []lockcluster.Lock) {
	gone := make(map[string]bool, len(res.Locks))
	for i := range res.Locks {
		gone[res.Locks[i].Key.Text()] = true
	}
	for i := range p.found.Locks {
		if !gone[p.found.Locks[i].Key.Text()] {
			left = append(left, p.found.Locks[i])
		}
	}
	return left
}

// removed is the answer to a request that removes one record.
func (p *resolved) removed(req lockcluster.Request, res lockcluster.Result, first bool) (answer lockcluster.Result, again bool, err error) {
	f := &p.found
	if res.Status != lockcluster.StatusNotHolder && res.Status != lockcluster.StatusNotFound {
		return res, false, nil
	}
	if f.Lock != nil && res.Lock != nil && res.Lock.Token == f.Lock.Token ||
		f.CommandLock != nil && res.CommandLock != nil && res.CommandLock.Token == f.CommandLock.Token {
		return res, false, nil // another guard of the client's does not hold
	}
	switch {
	case f.Lock == nil && f.CommandLock == nil && f.Document == nil: // when it was looked for there was none
		return lockcluster.Result{Status: lockcluster.StatusNotFound, Index: res.Index}, false, nil
	case first:
		return res, res.Status == lockcluster.StatusNotHolder, nil
	}
	answer = lockcluster.Result{Index: res.Index, Lock: f.Lock, CommandLock: f.CommandLock, Document: f.Document}
	switch {
	case !mayRemove(req, f):
		answer.Status = lockcluster.StatusNotHolder
	case f.Document != nil:
		if r, ok := req.(lockcluster.DeleteDocument); ok && r.Revision != 0 && res.Status == lockcluster.StatusNotHolder {
			return lockcluster.Result{}, false, errChangedSince // of two that name one revision, one has won
		}
		answer.Status = lockcluster.StatusDeleted
	default:
		answer.Status = lockcluster.StatusReleased
	}
	switch {
	case f.Lock != nil:
		answer.Token = f.Lock.Token
	case f.CommandLock != nil:
		answer.Token = f.CommandLock.Token
	}
	return answer, false, nil
}

// mayRemove reports whether what the client itself has asked for lets req remove what was found.
func mayRemove(req lockcluster.Request, found *lockcluster.Result) bool {
	switch r := req.(type) {
	case lockcluster.Release:
		return r.Guard.Matches(found.Lock)
	case lockcluster.UnlockCommand:
		return (r.Token.IsZero() || r.Token == found.CommandLock.Token) && (r.Revision == 0 || r.Revision == found.CommandLock.Revision)
	case lockcluster.DeleteDocument:
		return r.Revision == 0 || r.Revision == found.Document.Revision
	}
	return true
}

// stored is the answer to a request that stores a document.
func (p *resolved) stored(r lockcluster.PutDocument, res lockcluster.Result, first bool) (answer lockcluster.Result, again bool, err error) {
	there := p.found.Document != nil
	switch {
	case res.Status != lockcluster.StatusNotStored:
		return res, false, nil
	case there && r.Condition == lockcluster.PutIfAbsent, !there && r.Condition == lockcluster.PutIfPresent,
		r.Revision != 0 && (!there || r.Revision != p.found.Document.Revision):
		return lockcluster.Result{Status: res.Status, Index: res.Index, Document: p.found.Document}, false, nil // as it was then
	case first:
		return res, true, nil
	case r.Condition == lockcluster.PutIfAbsent && (res.Document == nil || !bytes.Equal(res.Document.Value, r.Value)):
		return res, false, nil // whose it is now is what the client wants to know
	case r.Condition == lockcluster.PutIfAbsent, r.Revision != 0 && (res.Document == nil || !bytes.Equal(res.Document.Value, r.Value)):
		return lockcluster.Result{}, false, errChangedSince // of two that find the same there, one has won
	}
	// It was stored, or it would have been just before somebody else's.
	return lockcluster.Result{Status: lockcluster.StatusStored, Index: res.Index, Document: p.found.Document}, false, nil
}
