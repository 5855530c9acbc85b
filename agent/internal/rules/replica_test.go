package rules_test

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/compat"
)

// disk outlasts a process.
type disk struct {
	pulls    map[*pull]*files
	archives map[string]map[string]*planFile // by digest
}

type files struct {
	mark  string
	plans map[string]*planFile // by directory
}

func newDisk() disk { return disk{map[*pull]*files{}, map[string]map[string]*planFile{}} }

func (d disk) files(p *pull) *files {
	if d.pulls[p] == nil {
		d.pulls[p] = &files{plans: map[string]*planFile{}}
	}
	return d.pulls[p]
}

// process is one run of an agent and its Atlantis. It executes the real rules against the models.
type process struct {
	ledger.Replica
	disk
	w          *world
	census     rules.Census
	commands   []*command
	backlog    []func()
	ownerships []*ownership

	heard, resumes time.Time
	dead, drained  bool
	fuse           int // it dies before that many more effects; 0: never
}

type ownership struct {
	rules.Pull
	at       *process
	pull     *pull
	gate     rules.Gate
	observed []rules.Event
	effects  []rules.Effect
	copying  ledger.Seal
	calls    []*forgeCall
	reported []uint64 // tickets
}

func (r *process) paused() bool     { return r.w.now.Before(r.resumes) }
func (r *process) registered() bool { return r.w.now.Sub(r.heard) < grace }

func (r *process) commandsOf(p *pull) []*command {
	return slices.DeleteFunc(slices.Clone(r.commands), func(c *command) bool { return c.pull != p })
}

func (r *process) ownership(p *pull) *ownership {
	if i := slices.IndexFunc(r.ownerships, func(o *ownership) bool { return o.pull == p }); i >= 0 {
		return r.ownerships[i]
	}
	return nil
}

func (r *process) kill() {
	r.w.trace("kill", r.Name)
	for _, c := range r.commands {
		c.kill()
	}
	r.dead, r.commands = true, nil
}

func (r *process) flush() {
	for ; len(r.backlog) > 0 && r.w.quorum() && !r.paused(); r.backlog = r.backlog[1:] {
		r.backlog[0]()
	}
}

// advance runs one step. Atlantis goes on between the reading of its counter and the search for its children.
func (r *process) advance() {
	sample := rules.Sample{From: r.w.now, To: r.w.now}
	for _, c := range r.commands {
		if c.counted {
			sample.Count++
		}
	}
	r.w.now = r.w.now.Add(time.Microsecond)
	for _, c := range slices.Clone(r.commands) {
		if r.w.now.Before(c.until) {
			continue
		}
		_, running := c.resume()
		r.commands = slices.DeleteFunc(r.commands, func(other *command) bool { return other == c && !running })
	}
	if r.paused() {
		return
	}
	r.count(sample)
	r.heard = r.w.now
	r.flush()
	for _, o := range r.ownerships {
		o.work()
	}
	r.ownerships = slices.DeleteFunc(r.ownerships, func(o *ownership) bool {
		over := o.fenced() && r.census.Activity(o.pull.id) == rules.Ended && r.w.quorum()
		if over && len(o.OpenChecks()) > 0 {
			o.pull.order(ledger.OrderVerify, strings.Join(o.OpenChecks(), ","))
		}
		return over
	})
}

func (r *process) count(sample rules.Sample) {
	var alive []ledger.PullID
	for _, c := range r.commands {
		if c.child && r.w.procfs {
			alive = append(alive, c.pull.id)
		}
	}
	ended, doubted := r.census.Add(sample, alive)
	for _, v := range ended {
		if len(r.commandsOf(r.w.pulls[v.Pull.Number-1])) > 0 {
			r.w.violate("%s was ended early", v.Pull)
		}
	}
	for _, o := range r.ownerships {
		if slices.Contains(doubted, o.pull.id) {
			o.observe(rules.Doubted{Pause: r.w.now.Sub(r.heard)})
		}
	}
}

func (r *process) claim(p *pull) {
	p.owner, p.successor, p.fence = r, r.Name, r.w.commit()
	r.ownerships = append(r.ownerships, &ownership{at: r, pull: p, Pull: rules.Pull{Config: rules.Config{
		Fence: ledger.Fence{Pull: p.id, Revision: p.fence}, Self: r.Name, Nonce: strconv.FormatUint(p.fence, 10) + ".",
		Executable: forge.DefaultExecutable, PolicyChecks: r.w.policies, Tested: !r.w.untested,
		KeyOf: func(p compat.ProjectStatus) lockcluster.Key { return keyOf(p.RepoRelDir) },
	}}})
	r.w.claimed(p)
}

func (o *ownership) fenced() bool          { return o.Fence.Revision != o.pull.fence }
func (o *ownership) observe(e rules.Event) { o.observed = append(o.observed, e) }

func (o *ownership) step(e rules.Event) {
	o.effects = append(o.effects, o.Step(o.at.w.now, e)...)
	o.gate = o.Gate()
}

// work is the executor. It can die, stall or lose the quorum between any two effects.
func (o *ownership) work() {
	r, w := o.at, o.at.w
	o.background()
	o.callForge()
	for turns := 0; !r.dead && !o.fenced() && w.quorum() && w.rng.Float64() >= w.stalls; turns++ {
		switch {
		case turns > 1000:
			w.violate("the rules of %s spin", o.pull.id)
			return
		case len(o.effects) > 0 && r.fuse == 1:
			r.kill()
		case len(o.effects) > 0:
			effect := o.effects[0]
			o.effects, r.fuse = o.effects[1:], max(0, r.fuse-1)
			w.traceEffect(o, effect)
			response := o.perform(effect)
			if response != nil && len(o.effects) > 0 {
				w.violate("%T has a response, but is not the last effect", effect)
			} else if response != nil {
				o.step(response)
			}
		case len(o.observed) > 0:
			o.step(o.observed[0])
			o.observed = o.observed[1:]
		default:
			o.step(o.look())
			if len(o.effects) == 0 {
				return
			}
		}
	}
}

// background completes the copy, and watches the tickets.
func (o *ownership) background() {
	r, w := o.at, o.at.w
	if seal := o.copying; seal.Holder != "" && !o.fenced() {
		if len(r.commandsOf(o.pull)) > 0 {
			w.violate("%s is copied during a command", o.pull.id)
		}
		sealed := seal.Digest
		seal.Digest, o.copying = "", ledger.Seal{}
		for _, to := range w.replicas {
			if to.Boot == seal.Holder && !to.dead && !to.paused() {
				seal.Digest = cmp.Or(sealed, strconv.FormatUint(w.commit(), 10))
				r.archives[seal.Digest] = maps.Clone(r.files(o.pull).plans)
				to.archives[seal.Digest] = r.archives[seal.Digest]
			}
		}
		o.observe(rules.Copied{Seal: seal})
	}
	for _, wait := range o.gate.Waits {
		if wait.Ticket != 0 && !slices.Contains(o.reported, wait.Ticket) && !slices.ContainsFunc(w.tickets, func(t ticket) bool { return t.number == wait.Ticket }) {
			o.reported = append(o.reported, wait.Ticket)
			o.observe(rules.WaitEnded{Ticket: wait.Ticket})
		}
	}
}

func (o *ownership) look() rules.Tick {
	r := o.at
	t := rules.Tick{Activity: r.census.Activity(o.pull.id), Inbox: slices.Clone(o.pull.inbox), Slot: o.NeedsSlot()}
	if r.census.Braking() && r.w.procfs {
		t.Intake = rules.Braking
	}
	for _, other := range r.w.replicas {
		if other != r && other.registered() {
			t.Holders = append(t.Holders, other.Boot)
			if !other.drained {
				t.Available, t.Draining = append(t.Available, other.Replica), r.drained
			}
		}
	}
	return t
}

func (o *ownership) perform(effect rules.Effect) rules.Event {
	r, w, p := o.at, o.at.w, o.pull
	switch e := effect.(type) {
	case rules.Inspect:
		return rules.Inspected{State: cloneState(p.state), Status: w.status(p), Marked: r.files(p).mark}
	case rules.ReadStatus:
		return w.status(p)
	case rules.Load:
		return rules.Loaded{Entry: e.Entry, Command: p.request(e.Entry.Revision).Command, Template: forge.Template{Forge: forge.GitHub}, Frozen: w.freeze}
	case rules.Save:
		w.commit()
		p.state = cloneState(o.State)
		p.inbox = slices.DeleteFunc(p.inbox, func(entry ledger.Entry) bool { return slices.Contains(e.Done, entry) })
	case rules.Discard:
		w.discard(p)
	case rules.CleanUp:
		w.cleanedUp(p)
		w.cleanUp(p)
	case rules.Join:
		return rules.Joined{Wait: e.Wait, Result: w.join(p, o.State.Queue.Waits[e.Wait].Keys[0].Path)}
	case rules.Leave:
		w.tickets = slices.DeleteFunc(w.tickets, func(t ticket) bool { return t.number == e.Ticket })
	case rules.LeaveQueues:
		w.tickets = slices.DeleteFunc(w.tickets, func(t ticket) bool { return t.pull == p })
	case rules.Release:
		w.release(p, e.Lock.Key.Path)
	case rules.HandOver:
		if len(r.commandsOf(p)) > 0 {
			w.violate("%s moves during a command", p.id)
		}
		p.owner, p.successor, p.fence = nil, e.To, w.commit()
	case rules.Forget:
		p.owner, p.fence, p.state = nil, 0, ledger.State{}
	case rules.Send:
		return rules.Answered{Entry: e.Entry, Answer: o.send(e)}
	case rules.Relay:
		p.request(e.Entry.Revision).deliveries++
		w.note(p, "reply")
		return rules.Relayed{Entry: &e.Entry, Answer: rules.Handled}
	case rules.Post, rules.FailChecks:
		o.calls = append(o.calls, &forgeCall{effect: e, due: w.now.Add(w.forgeDelay)})
	case rules.StopFailing:
		for _, c := range o.calls {
			_, c.stopped = c.effect.(rules.FailChecks)
		}
	case rules.Signal:
		return o.signal()
	case rules.Mark:
		r.files(p).mark = e.Mark
	case rules.RemoveFiles:
		delete(r.pulls, p)
	case rules.Restore:
		return rules.Restored{Status: e.Status, Err: o.restore(o.State.Seal.Digest)}
	case rules.Repair:
		if len(r.commandsOf(p)) > 0 {
			w.violate("%s is repaired during a command", p.id)
		}
		_ = o.restore(e.Digest) // always, so that an outdated archive shows
	case rules.Copy:
		o.copying = e.Seal
	case rules.StopCopy:
		o.copying = ledger.Seal{}
	}
	return nil
}

func (o *ownership) send(e rules.Send) rules.Answer {
	r, w := o.at, o.at.w
	c := &command{Command: e.Command, script: w.usual, w: w, at: r, pull: o.pull, fence: o.Fence.Revision}
	if e.Entry != nil {
		c.script = o.pull.request(e.Entry.Revision).script
	}
	w.delivered(c, e.Entry)
	if c.Unparsed {
		c.Command.Command = o.pull.request(e.Entry.Revision).meaning
	}
	answer := rules.Handled
	if c.Name == ledger.NameClose {
		clear(r.files(o.pull).plans)
	} else if c.ending != notAllowed && c.Name != "" {
		answer = rules.Started
		c.start()
	}
	if w.rng.Float64() < w.stalls/5 {
		answer = rules.NoAnswer
	}
	r.census.Calling(o.pull.id)
	r.census.Called(o.pull.id, w.now, answer)
	return answer
}

func (o *ownership) signal() (sent rules.Signalled) {
	for _, c := range o.at.commandsOf(o.pull) {
		if c.child && !c.signalled && c.w.procfs {
			c.signalled, c.until, sent.Processes = true, c.w.now, sent.Processes+1
			c.w.note(c.pull, "signal "+c.Name)
		}
	}
	return sent
}

func (o *ownership) restore(digest string) error {
	for _, from := range o.at.w.replicas {
		if plans, ok := from.archives[digest]; ok && !from.dead {
			o.at.files(o.pull).plans = maps.Clone(plans)
			return nil
		}
	}
	return errors.New("no replica has the archive")
}
