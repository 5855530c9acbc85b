package rules

import (
	"cmp"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// The meaning of two events depends on the Atlantis that gets them: an unparsed comment on its version, and an update
// on Bitbucket Cloud on the last commit in its memory, which a move or restart loses.

const textUnparsed = "The agent cannot parse this comment and is not tested with this version of Atlantis, so it counts as an apply"

// Relay delivers a comment that starts no command: Atlantis ignores it, or replies with an error.
type Relay struct {
	Entry   ledger.Entry
	Webhook forge.Webhook
}

func (Relay) effect() {}

// Relayed responds to [Relay].
type Relayed Answered

func (r Relayed) apply(p *Pull) {
	outcome := cmp.Or(r.Rejection, Delivered)
	if r.Answer == NoAnswer {
		outcome = Unknown
	}
	p.account(*r.Entry, outcome)
}

// relays reports whether an event with that label is delivered by [Relay], without a turn.
func (p *Pull) relays(label string) bool { return label == ledger.NameComment && p.Tested }

func isUnparsed(c ledger.Command) bool { return c.Unparsed }

// isEdit reports whether an update has the commit of the last push.
func (p *Pull) isEdit(cmd ledger.Command) bool {
	return cmd.Pushed && cmd.Commit != "" && cmd.Commit == p.State.Commit
}

// noteCommit records the commit of a push that leaves the inbox. A plan stands in for an unknown push, because a pull
// request without plans has no state.
func (p *Pull) noteCommit(cmd ledger.Command) {
	if cmd.Pushed || isPlan(cmd) && p.State.Commit == "" {
		p.State.Commit = cmd.Commit
	}
}

// interpret prepares an event that is neither relayed nor an edit.
func (p *Pull) interpret(l Loaded) Loaded {
	switch {
	case l.Command.Name == ledger.NameComment:
		l.Command.Name, l.Command.Unparsed = forge.Apply, true
	case l.Command.Pushed && p.State.Commit != "": // Atlantis may remember this commit from an earlier ownership
		l.Webhook = l.Webhook.AsCreated()
	}
	return l
}
