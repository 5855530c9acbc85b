package rules

import (
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

// Event is an input of [Pull.Step].
type Event interface{ apply(*Pull) }

// Tick asks for the next thing to do. Every observation made before its Activity was read must precede it.
type Tick struct {
	Activity  Activity
	Intake    Intake
	Inbox     []ledger.Entry   // oldest first; each has an Order or a Command
	Available []ledger.Replica // the other replicas that take pull requests
	Holders   []string         // the other processes that can keep a copy
	Draining  bool             // this replica hands over all pull requests
	Slot      bool             // the agent may run a command of its own; see [Pull.NeedsSlot]
}

// Intake says what Atlantis may be given.
type Intake int

// The intakes.
const (
	Accepting    Intake = iota
	Braking             // no new command, so that the census can catch up
	Unresponsive        // nothing
)

// Observations, which can occur at any time.
type (
	// Stored reports a committed status write, possibly more than once.
	Stored struct {
		At        time.Time
		Projects  []compat.ProjectStatus // as Atlantis wrote them
		Index     uint64                 // log index just before the write
		Released  []string               // key texts of the locks that the command released and did not take again
		Discarded bool                   // it was late or followed a failed read, so all plans were discarded
	}
	// Blocked reports a lock that a plan was refused, and now waits for.
	Blocked struct {
		Key    lockcluster.Key
		Ticket uint64 // 0: not known
		Record compat.ProjectLock
	}
	// Unlocked reports that Atlantis executes an unlock.
	Unlocked struct{}
	// Doubted reports that Atlantis may have given up a status write: a read failed, or the agent was paused.
	Doubted struct{ Pause time.Duration }
	// WaitEnded reports the outcome of a ticket.
	WaitEnded struct {
		Ticket uint64
		Result lockcluster.Result
	}
	// Copied reports the end of a [Copy]. The seal of a failed one has no digest.
	Copied struct{ Seal ledger.Seal }
	// Posted reports the end of a [Post].
	Posted struct {
		Notice ledger.Notice
		Reply  Reply
	}
	// ChecksFailed reports the end of a [FailChecks], also of one that was stopped.
	ChecksFailed struct{ Reply Reply }
	// Requested is an API call or a "Discard". It may occur only [Pull.AtRest].
	Requested struct{ Applies bool }
)

// Responses to effects.
type (
	// Inspected responds to [Inspect].
	Inspected struct {
		State  ledger.State
		Status Status
		Marked string // the mark of the local files
	}
	// Restored responds to [Restore].
	Restored struct {
		Status Status
		Err    error
	}
	// Status responds to [ReadStatus].
	Status struct {
		ledger.Status
		Projects []compat.ProjectStatus // as Atlantis reads them
	}
	// Loaded responds to [Load]. The command of an unreadable webhook has no name.
	Loaded struct {
		Entry    ledger.Entry
		Webhook  forge.Webhook
		Command  ledger.Command
		Template forge.Template
		Priority *lockcluster.Priority // of its labels; nil if the event has no such field
		Frozen   string                // why a freeze forbids the command
	}
	// Answered responds to [Send].
	Answered struct {
		Entry  *ledger.Entry
		Answer Answer
		// Rejection is [Rejected] or [Forbidden] if the event is [Handled] with an error.
		Rejection Outcome
	}
	// Joined responds to [Join].
	Joined struct {
		Wait   int
		Result lockcluster.Result
	}
	// Signalled responds to [Signal].
	Signalled struct{ Processes int }
)

// Answer is Atlantis's response to an event.
type Answer int

// The answers.
const (
	NoAnswer Answer = iota // it may have started a command
	Started                // a command runs in the background
	Handled                // Atlantis is done with the event, or has declined it
)
