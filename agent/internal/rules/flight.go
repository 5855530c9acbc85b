package rules

import (
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// nameStray is the job of whatever writes after the end of all commands.
const nameStray = "unknown"

// stage is how far a job has come.
type stage int

const (
	owesResult stage = iota
	owesPolicy       // its plans are stored, and a policy check may follow
	finishing        // no write is expected; hooks and forge calls may follow
	handled          // Atlantis answered without starting a command
)

// job is a command that Atlantis was given.
type job struct {
	ledger.Command
	stage stage
}

func (j job) owes() bool { return j.stage == owesResult || j.stage == owesPolicy }

// flight is what has happened since the pull request was last proven idle. It has one job, except after a cancel, a
// close or the fallback.
type flight struct {
	jobs     []job
	blocked  []lockcluster.Key // refused to the running plan
	suspect  []string          // checks to verify at the end
	resumed  time.Time         // from a pause in which the first result may have been lost
	skipped  bool              // an autoplan's first write had a policy result, so that of its plans may be missing
	doubted  bool              // see [Doubted]
	discard  string            // why the plans must be discarded at the end
	reported string            // the reason for a discard that has its notice
	stop     interruption
}

func named(name string) ledger.Command { return ledger.Command{Command: forge.Command{Name: name}} }

func is(names ...string) func(ledger.Command) bool {
	return func(c ledger.Command) bool { return slices.Contains(names, c.Name) }
}

func isPlan(c ledger.Command) bool { return c.Name == forge.Plan }

func isAutoplan(c ledger.Command) bool { return c.Pushed && c.Why == "" }

func isOwn(c ledger.Command) bool { return c.Why != "" }

func isRequest(c ledger.Command) bool {
	return c.Name == ledger.NameRequest || c.Name == forge.Apply && c.Received == 0
}

// writes reports whether a command can store a status.
func writes(c ledger.Command) bool {
	return !is(forge.Cancel, forge.Version, forge.Unlock, ledger.NameClose)(c)
}

// changesPlans reports whether a command can change a plan, its status or its lock.
func changesPlans(c ledger.Command) bool { return !is(forge.Cancel, forge.Version)(c) }

func (f *flight) has(match func(ledger.Command) bool) bool {
	return slices.ContainsFunc(f.jobs, func(j job) bool { return match(j.Command) })
}

func (f *flight) owes(match func(ledger.Command) bool) bool {
	return slices.ContainsFunc(f.jobs, func(j job) bool { return j.owes() && match(j.Command) })
}

// finish expects no more of the matching jobs, so a successor does not repeat them.
func (f *flight) finish(match func(ledger.Command) bool) {
	for i, j := range f.jobs {
		if j.owes() && match(j.Command) {
			f.jobs[i].stage = finishing
		}
	}
}

// writer returns the job that a write belongs to, or nil unless there is exactly one candidate.
func (f *flight) writer() (only *job) {
	for i, j := range f.jobs {
		if j.owes() && writes(j.Command) {
			if only != nil {
				return nil
			}
			only = &f.jobs[i]
		}
	}
	return only
}

// record returns the stored form of the jobs.
func (f *flight) record() (running []ledger.Command, rest []string) {
	for _, j := range f.jobs {
		if j.stage == owesResult && j.Name != ledger.NameClose {
			running = append(running, j.Command)
		} else if j.stage != handled {
			rest = append(rest, j.Label())
		}
	}
	return running, rest
}

// begin adds a job. All jobs of a flight share one generation.
func (p *Pull) begin(cmd ledger.Command) {
	p.stopCopy()
	if len(p.flight.jobs) == 0 {
		p.repairFor(cmd)
		p.touch()
	}
	if is(forge.Cancel, ledger.NameClose)(cmd) { // jobsMax does not hold these back
		p.flight.jobs = slices.DeleteFunc(p.flight.jobs, func(j job) bool { return j.Name == cmd.Name })
	} else {
		p.flight.stop.order = 0 // its processes look like those of the interrupted plan
	}
	cmd.Started = p.now
	p.Phase, p.flight.jobs = Running, append(p.flight.jobs, job{Command: cmd})
}

// free reports whether the result of a new command could be attributed to it.
func (p *Pull) free() bool { return p.Phase == Idle || p.fallback() && !p.flight.owes(changesPlans) }

// jobsMax bounds a flight whose end cannot be proven.
const jobsMax = 100

// fallback reports whether the next command may start although the end of the flight is not proven.
func (p *Pull) fallback() bool {
	return p.view.Activity == Silent && len(p.flight.jobs) < jobsMax
}

// cancelled reports whether a plan may start beside a plan whose cancel has ended.
func (p *Pull) cancelled() bool {
	f := &p.flight
	if p.view.Activity != Working || !f.owes(isPlan) || len(f.jobs) >= jobsMax {
		return false
	}
	last := f.jobs[len(f.jobs)-1]
	return last.Name == forge.Cancel && last.stage != handled
}

// doomed reports whether the end of the flight must discard or clean up, which would also hit a new plan.
func (p *Pull) doomed() bool {
	return p.flight.discard != "" || p.State.Closed && p.flight.owes(isPlan)
}
