package rules

import (
	"slices"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	// startPatience is how long Atlantis may take from accepting a command to counting it.
	startPatience = 3 * time.Second
	// pauseMin is the gap between two samples in which Atlantis's Redis client can time out.
	pauseMin = 3 * time.Second
	// silenceMin is how long a pull request must have had no child process and no Redis command to be [Silent].
	silenceMin = 30 * time.Second
	// Deliveries pause when an end has been unexplained for brakeAfter, for at most brakeMax in each brakePeriod.
	brakeAfter  = 5 * time.Second
	brakeMax    = 10 * time.Second
	brakePeriod = time.Minute
	samplesMax  = 600
)

// Activity is what the census knows about a pull request's commands.
type Activity int

// The activities.
const (
	Ended       Activity = iota // proven: none is running
	Starting                    // one may not be counted yet, or a call or write is in progress
	Overlapping                 // several may be running
	Working                     // at most one is running
	Silent                      // no sign of life for a long time, and no proof of an end
)

// Sample is one reading of Atlantis's counter of commands, which had that value at some moment between From and To.
type Sample struct {
	From, To time.Time
	Count    int
}

// Verdict states that no command of a pull request was running during a sample.
type Verdict struct {
	Pull ledger.PullID
	At   time.Time // the sample's end
}

// track is a pull request whose end is not proven.
type track struct {
	id            ledger.PullID
	commands      int       // at most so many are counted
	calls, writes int       // in progress
	started       time.Time // by then, Atlantis had counted each command
	read          time.Time // of the first status read
	last          time.Time // of the latest delivery, call or Redis command
	seen          time.Time // a child process was alive then, or later
}

// spans reports whether Atlantis has certainly counted a command in s: all had started before, and one was alive after.
func (t *track) spans(s Sample) bool {
	return s.Count > 0 && t.commands > 0 && t.started.Before(s.From) && !t.seen.Before(s.To)
}

// still reports whether nothing of the pull request has begun or reached the agent since before s.
func (t *track) still(s Sample) bool {
	return t.calls+t.writes == 0 && t.started.Before(s.From) && t.last.Before(s.From)
}

// Census finds the ends of commands by elimination. Atlantis counts its commands, but does not say whose they are. It
// waits for each child process, so a child proves that its pull request is running. If as many pull requests provably
// span a sample as it counted, all others had ended. The zero value is ready for use.
type Census struct {
	tracks  []*track
	samples []Sample  // not explained yet
	now     time.Time // of the latest sample, so time stands still while the agent is paused

	unexplained time.Time // since when some command has certainly ended, without a verdict
	period      time.Time // start of the current brakePeriod
	braked      time.Duration
}

func (c *Census) find(id ledger.PullID) *track {
	if i := slices.IndexFunc(c.tracks, func(t *track) bool { return t.id == id }); i >= 0 {
		return c.tracks[i]
	}
	return nil
}

func (c *Census) track(id ledger.PullID) *track {
	if c.find(id) == nil {
		c.tracks = append(c.tracks, &track{id: id})
	}
	return c.find(id)
}

// Calling precedes an HTTP request to Atlantis. Atlantis does not count it, so its children prove nothing.
func (c *Census) Calling(id ledger.PullID) { c.track(id).calls++ }

// Called follows that request.
func (c *Census) Called(id ledger.PullID, now time.Time, answer Answer) {
	t := c.track(id)
	t.calls, t.last = t.calls-1, now
	if answer != Handled {
		t.commands, t.started = t.commands+1, now.Add(startPatience)
		if t.commands == 1 && !t.read.IsZero() {
			t.started = t.read
		}
	}
}

// Read reports a status read. The first one shows that a sole command is counted.
func (c *Census) Read(id ledger.PullID, now time.Time) {
	t := c.find(id)
	if t == nil {
		return
	}
	if t.read.IsZero() {
		t.read = now
		if t.commands == 1 && now.Before(t.started) {
			t.started = now
		}
	}
	t.last = now
}

// Writing precedes a write. One that no known command explains makes the pull request busy again.
func (c *Census) Writing(id ledger.PullID, now time.Time) {
	t := c.track(id)
	t.writes++
	if t.commands+t.calls == 0 {
		t.commands, t.started = 1, now
	}
}

// Wrote follows when that write is committed or abandoned.
func (c *Census) Wrote(id ledger.PullID, now time.Time) {
	t := c.track(id)
	t.writes, t.last = t.writes-1, now
}

// Add takes a sample, and the pull requests that had a child process after it. It returns those that have ended, and
// those that must be [Doubted].
func (c *Census) Add(s Sample, alive []ledger.PullID) (ended []Verdict, doubted []ledger.PullID) {
	gap := s.To.Sub(c.now)
	c.spendBrake(gap)
	c.now, c.samples = s.To, append(c.samples[max(0, len(c.samples)-samplesMax):], s)
	for _, t := range c.tracks {
		if gap > pauseMin { // commands may still be unread in the sockets
			t.last, doubted = s.To, append(doubted, t.id)
			t.started = s.To.Add(startPatience)
		}
		if t.calls == 0 && slices.Contains(alive, t.id) {
			t.seen = s.To
		}
	}
	explained := c.explain()
	c.tracks = slices.DeleteFunc(c.tracks, func(t *track) bool {
		by := explained
		if t.commands == 0 { // any response shows that Atlantis has survived the call
			by = s
		}
		if t.spans(by) {
			t.commands = 1
		} else if t.still(by) {
			ended = append(ended, Verdict{t.id, by.To})
			return true
		}
		return false
	})
	if c.unexplained.IsZero() && s.Count < c.count(s, (*track).still) {
		c.unexplained = s.To
	}
	return ended, doubted
}

func (c *Census) count(s Sample, match func(*track, Sample) bool) (n int) {
	for _, t := range c.tracks {
		if match(t, s) {
			n++
		}
	}
	return n
}

// explain returns the newest sample whose commands are all known, or the zero value.
func (c *Census) explain() Sample {
	for i, s := range slices.Backward(c.samples) {
		if c.count(s, (*track).spans) == s.Count {
			c.samples, c.unexplained = c.samples[i+1:], time.Time{}
			return s
		}
	}
	return Sample{}
}

func (c *Census) spendBrake(elapsed time.Duration) {
	if c.braked == 0 || c.now.Sub(c.period) > brakePeriod {
		c.period, c.braked = c.now, 0
	}
	if c.Braking() {
		c.braked += elapsed
	}
}

// Braking reports whether deliveries should pause: in a storm, some command is always between two child processes.
func (c *Census) Braking() bool {
	return !c.unexplained.IsZero() && c.now.Sub(c.unexplained) > brakeAfter && c.braked < brakeMax
}

// Busy returns the pull requests that have not ended.
func (c *Census) Busy() (ids []ledger.PullID) {
	for _, t := range c.tracks {
		ids = append(ids, t.id)
	}
	return ids
}

func (c *Census) silence(t *track) time.Duration {
	if t.calls+t.writes > 0 {
		return 0
	}
	return min(c.now.Sub(t.last), c.now.Sub(t.seen))
}

// Unexplained returns the longest time for which a pull request has had neither a sign of life nor a verdict.
func (c *Census) Unexplained() (longest time.Duration) {
	for _, t := range c.tracks {
		longest = max(longest, c.silence(t))
	}
	return longest
}

// Activity returns that of a pull request.
func (c *Census) Activity(id ledger.PullID) Activity {
	switch t := c.find(id); {
	case t == nil:
		return Ended
	case t.calls+t.writes > 0 || t.commands == 0 || c.now.Before(t.started):
		return Starting
	case c.silence(t) > silenceMin:
		return Silent
	case t.commands > 1:
		return Overlapping
	}
	return Working
}
