package rules

import (
	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// Effect is an output of [Pull.Step]. It is retried until it succeeds or the ownership ends.
type Effect interface{ effect() }

// Effects on the cluster.
type (
	// Inspect reads the state, the status and the files' mark.
	Inspect struct{}
	// ReadStatus reads the status and the locks.
	ReadStatus struct{}
	// Load reads and parses a webhook.
	Load struct{ Entry ledger.Entry }
	// Save stores [Pull.State] and removes entries from the inbox, atomically.
	Save struct{ Done []ledger.Entry }
	// Discard makes all plans in the status inapplicable.
	Discard struct{}
	// CleanUp releases all locks, leaves all queues and deletes the status.
	CleanUp struct{}
	// Join queues the wait with that position in the state.
	Join struct{ Wait int }
	// Leave cancels a ticket.
	Leave struct{ Ticket uint64 }
	// Release ends one grant.
	Release struct{ Lock lockcluster.Lock }
	// Sync waits until the next [Tick] shows all replicas.
	Sync struct{}
	// HandOver gives up the ownership in favour of a replica.
	HandOver struct{ To string }
	// Forget gives up the ownership and deletes the state.
	Forget struct{}
)

// Effects on Atlantis.
type (
	// Send delivers an entry's webhook, or without one a comment with the command. It is never sent twice.
	Send struct {
		Entry   *ledger.Entry
		Webhook forge.Webhook
		Command ledger.Command
	}
	// Admit answers a [Requested]. Without a refusal, the request starts.
	Admit struct{ Refusal string }
	// Signal interrupts each of the pull request's processes, once for each order: after a second signal Terraform
	// exits without releasing its state lock.
	Signal struct{ Order uint64 }
)

// Effects on the forge. They run in the background, and make one attempt.
type (
	// Post comments on the pull request.
	Post struct{ Notice ledger.Notice }
	// FailChecks fails checks of the head commit, unless the pull request is closed.
	FailChecks struct{ Checks []string }
	// StopFailing abandons a [FailChecks].
	StopFailing struct{}
)

// Effects on the files.
type (
	// Mark records which state the files belong to.
	Mark struct{ Mark string }
	// RemoveFiles deletes the files and their mark.
	RemoveFiles struct{}
	// Restore unpacks the sealed archive.
	Restore struct{ Status Status }
	// Repair restores an archive if some of its files have been deleted. It makes one attempt.
	Repair struct{ Digest string }
	// Copy starts to pack the files, unless the seal has a digest, and to send them to its holder.
	Copy struct{ Seal ledger.Seal }
	// StopCopy abandons the copy, and waits until it no longer reads the files.
	StopCopy struct{}
)

// Effects on logs and metrics.
type (
	// Account reports what became of an acknowledged webhook.
	Account struct {
		Entry   ledger.Entry
		Outcome Outcome
	}
	// TookOver reports a takeover.
	TookOver struct{ FilesCurrent, PlansLost, ApplyInterrupted bool }
)

// Outcome is what became of a webhook, as a metric and the history show it.
type Outcome string

// The outcomes.
const (
	Delivered  Outcome = "delivered"
	Refused    Outcome = "refused"
	Expired    Outcome = "expired"
	Unreadable Outcome = "unreadable"
	Unknown    Outcome = "unknown"
	Dropped    Outcome = "dropped"   // by a later push, cancel or close
	Rejected   Outcome = "rejected"  // by Atlantis
	Forbidden  Outcome = "forbidden" // by Atlantis's allowlist
)

func (Inspect) effect()     {}
func (ReadStatus) effect()  {}
func (Load) effect()        {}
func (Save) effect()        {}
func (Discard) effect()     {}
func (CleanUp) effect()     {}
func (Join) effect()        {}
func (Leave) effect()       {}
func (Release) effect()     {}
func (Sync) effect()        {}
func (HandOver) effect()    {}
func (Forget) effect()      {}
func (Send) effect()        {}
func (Post) effect()        {}
func (FailChecks) effect()  {}
func (StopFailing) effect() {}
func (Admit) effect()       {}
func (Signal) effect()      {}
func (Mark) effect()        {}
func (RemoveFiles) effect() {}
func (Restore) effect()     {}
func (Repair) effect()      {}
func (Copy) effect()        {}
func (StopCopy) effect()    {}
func (Account) effect()     {}
func (TookOver) effect()    {}
