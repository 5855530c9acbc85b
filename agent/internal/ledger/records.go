// Package ledger keeps the agents' records in the cluster: replicas, owners, the inbox and the state of each
// pull request. They are JSON documents in the agent namespace; the field names are a stored format.
//
// The revision of a pull request's owner record is its [Fence]. Every write for that pull request is
// conditional on it, so a former owner changes nothing, however late it continues.
package ledger

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/space"
	"github.com/lockcluster/lockcluster/agent/internal/workdir"
	"github.com/lockcluster/lockcluster/compat"
)

// Key prefixes. Every agent mirrors what begins with watched, so those records are small.
const (
	watched       = "w/"
	replicaPrefix = watched + "replica/"
	drainedPrefix = watched + "drained/"
	ownerPrefix   = watched + "owner/"
	entryPrefix   = watched + "inbox/"
	statePrefix   = "state/"
	bodyPrefix    = "body/"
	seenPrefix    = "seen/"
	inquiryPrefix = "inquiry/"
)

// PullID identifies a pull request as Atlantis does.
type PullID struct {
	Host   string
	Repo   string
	Number int
}

// ParsePullID reverses [PullID.Key].
func ParsePullID(key string) (PullID, bool) {
	host, repo, number, err := compat.ParsePullStatusKey(key)
	return PullID{host, repo, number}, err == nil
}

// PullOf returns the pull request that holds a lock. ok is false for an owner id and for an API run without a
// pull request. The host is empty if the lock was taken without one.
func PullOf(o lockcluster.Owner) (id PullID, ok bool) {
	return PullID{o.Host, o.Repo, o.Pull}, o.ID == "" && o.Pull > 0
}

// Key returns the key of Atlantis's pull status.
func (id PullID) Key() string { return id.Host + "::" + id.Repo + "::" + strconv.Itoa(id.Number) }

// String returns REPO#NUMBER.
func (id PullID) String() string { return id.Repo + "#" + strconv.Itoa(id.Number) }

// Owner returns the pull request as the owner of a lock.
func (id PullID) Owner() lockcluster.Owner {
	return lockcluster.Owner{Host: id.Host, Repo: id.Repo, Pull: id.Number}
}

// Validate rejects an id that is unsafe as a key or as a path below the data directory.
func (id PullID) Validate() error {
	parsed, ok := ParsePullID(id.Key())
	if !ok || parsed != id || id.Host == "" || len(id.Key()) > lockcluster.NameSizeMax || !utf8.ValidString(id.Key()) ||
		strings.ContainsFunc(id.Key(), unicode.IsControl) || strings.Contains(id.Repo, `\`) || (workdir.Pull{Repo: id.Repo, Number: id.Number}).Check() != nil {
		return fmt.Errorf("%w: %.200q does not name a pull request", lockcluster.ErrInvalid, id.Key())
	}
	return nil
}

// Replica is a running agent. Its record expires unless it is renewed.
type Replica struct {
	Name       string
	Boot       string   // random for each process
	Address    string   // where other agents connect
	PublicKey  []byte   // of its certificate for other agents
	Disks      []string // ids of its directories
	Paths      string   // of its directories; plans are carried only between equal ones
	Version    string   // of Atlantis
	Started    time.Time
	Since      time.Time // when the record was last created, by the replica's clock
	Stopping   bool      `json:",omitempty"`
	Level      int       `json:",omitempty"`
	KeepClosed bool      `json:",omitempty"` // see [View.ReleasesClosed]

	Shortage space.Shortage `json:",omitempty"` // of disk space
}

// Levels of the protocol between agents. An agent consumes unknown orders and erases unknown fields of a state, so
// those that matter are used only when all replicas have their level.
const (
	LevelInterrupt = 1
	LevelClosed    = 2
	// Level is that of this agent.
	Level = LevelClosed
)

// Owner assigns a pull request to one process. Without Boot it has been released, and Name is the preferred successor.
type Owner struct {
	Name     string
	Boot     string `json:",omitempty"`
	Revision uint64 `json:"-"`
}

// Fence is the proof of one ownership. The zero value fences nothing.
type Fence struct {
	Pull     PullID
	Revision uint64
}

// Command is a command that was or will be given to Atlantis.
type Command struct {
	forge.Command
	User     string
	Received uint64 `json:",omitempty"` // log index of its webhook
	Pushed   bool   `json:",omitempty"` // it is the plan that may follow a push
	Revised  bool   `json:",omitempty"` // see [forge.Event]
	Commit   string `json:"-"`          // see [forge.Event]
	// Unparsed is set for a [NameComment] that runs under the name of an apply, which every successor understands.
	Unparsed bool `json:",omitempty"`
	// Why is set if the agent issues the command by itself, and gives the reason.
	Why     string    `json:",omitempty"`
	Tries   int       `json:",omitempty"` // takeovers that have interrupted it
	Started time.Time `json:",omitzero"`  // of its latest delivery
}

// Names for what is none of Atlantis's comment commands.
const (
	NameAutoplan = "autoplan" // only a label: its command is a plan
	NameRequest  = "request"  // an API plan or a "Discard"
	NameComment  = "comment"  // addressed to Atlantis, but no command of a tested version
	NameClose    = "close"
	NameLabels   = "labels" // stored for the pull request's labels, or a reopening; Atlantis ignores it
)

// Label returns the command's name in listings and in the inbox. It has no arguments, which can hold secrets.
func (c Command) Label() string {
	if c.Pushed && c.Why == "" {
		return NameAutoplan
	}
	return c.Name
}

// Summary returns the label with the selection of projects, and no other argument.
func (c Command) Summary() string {
	if c.Unparsed {
		return NameComment
	}
	summary := c.Label()
	if c.Targeted() {
		selection := forge.Command{Name: c.Name, Dir: c.Dir, Workspace: c.Workspace, Project: c.Project}
		summary = strings.TrimPrefix(selection.Comment(""), forge.DefaultExecutable+" ")
	}
	if len(c.Extra) > 0 {
		summary += " -- ..."
	}
	return summary
}

// Notice is a text for the pull request that has not been posted yet.
type Notice struct {
	Text string
	User string    `json:",omitempty"` // if set, the text explains why this user's apply failed
	At   time.Time `json:",omitzero"`  // zero: stored by an agent that does not quote users' text
}

// Seal names an archive of a pull request's files.
type Seal struct {
	Mark   string // of the generation, status and locks that the files belong to
	Digest string
	Holder string // the process that has confirmed a copy
}

// State is what a successor must know about a pull request. Only the owner writes it.
type State struct {
	// Ownership is the fence under which the takeover was completed.
	Ownership uint64
	// Generation changes before Atlantis is given anything that can change the pull request's files.
	Generation string
	Seal       Seal `json:",omitzero"`
	Template   forge.Template
	Commit     string    `json:",omitempty"` // of the last push; see [forge.Event]
	Plans      []Command `json:",omitempty"` // those whose results are current, oldest first
	Running    []Command `json:",omitempty"` // delivered, and without a result so far
	Finishing  []string  `json:",omitempty"` // labels of the other commands that have not ended; a successor ignores them
	Todo       []Command `json:",omitempty"` // to be issued by the agent
	Notices    []Notice  `json:",omitempty"`
	Posting    Notice    `json:",omitzero"`  // only read: an agent of level 0 has given it to Atlantis
	Suspect    []string  `json:",omitempty"` // checks that may pass or be pending wrongly
	Announced  uint64    `json:",omitempty"` // log index of the latest webhook whose wait has a notice
	// PlannedAt is a log index: nobody who requested an apply up to it can have read the current plan.
	PlannedAt   uint64 `json:",omitempty"`
	FailedAt    uint64 `json:",omitempty"` // equals PlannedAt if a failed command has raised that, not a plan
	CancelledAt uint64 `json:",omitempty"` // log index of the latest cancel comment
	// InterruptedAt is the log index of the takeover or close that set ApplyUnknown or Closed. Only a plan that was
	// requested later clears them.
	InterruptedAt uint64 `json:",omitempty"`
	NeedsPlan     string `json:",omitempty"` // why all plans were discarded, until the next one is stored
	NeededPlan    string `json:",omitempty"` // NeedsPlan after a resume: it refuses no apply, but the status justifies no check
	Interrupted   string `json:",omitempty"` // the generation in which an operator last interrupted a plan
	ApplyUnknown  bool   `json:",omitempty"`
	Closed        bool   `json:",omitempty"`

	Queue            Queue                `json:",omitzero"`
	LabelPriority    lockcluster.Priority `json:",omitempty"`
	OperatorPriority lockcluster.Priority `json:",omitempty"`

	// Rewound is set from a recovery or restore until the next takeover. All else may then be outdated.
	Rewound Rewind `json:",omitempty"`

	revision uint64
	history  history
}

// Applying reports whether a command that changes infrastructure or Terraform state may be running.
func (s *State) Applying() bool {
	return slices.ContainsFunc(s.Running, func(c Command) bool { return c.ChangesState() })
}

// InFlight returns the labels of the commands that have not ended.
func (s *State) InFlight() []string {
	labels := append([]string{}, s.Finishing...)
	for _, cmd := range s.Running {
		labels = append(labels, cmd.Label())
	}
	return labels
}

// Interruptible reports whether a plan is in flight, and no command that changes state.
func (s *State) Interruptible() bool {
	labels := s.InFlight()
	return slices.ContainsFunc(labels, func(name string) bool { return name == forge.Plan || name == NameAutoplan || name == NameRequest }) &&
		!slices.ContainsFunc(labels, func(name string) bool { return forge.Command{Name: name}.ChangesState() })
}

// encode marshals a record, which cannot fail.
func encode[T any](record T) []byte {
	raw, err := json.Marshal(record)
	if err != nil {
		panic("ledger: " + err.Error())
	}
	return raw
}

// decode unmarshals a record. The error contains no part of the value.
func decode[T any](doc *lockcluster.Document) (record T, err error) {
	if json.Unmarshal(doc.Value, &record) != nil {
		err = fmt.Errorf("%w: the agents' record %q cannot be read", lockcluster.ErrInvalid, doc.Key)
	}
	return record, err
}
