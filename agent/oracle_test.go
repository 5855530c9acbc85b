package agent_test

import (
	"encoding/json"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// endVerdict is the agent's claim, logged at Time, that no command of a pull request was running at Idle.
type endVerdict struct {
	Time      time.Time
	Msg, Repo string
	Pull      json.Number
	Idle      int64 `json:"idle_ns"`
}

// endVerdicts returns the verdicts in a replica's output, by REPO#NUMBER.
func endVerdicts(output string) map[string][]endVerdict {
	verdicts := map[string][]endVerdict{}
	for line := range strings.Lines(output) {
		var v endVerdict
		if json.Unmarshal([]byte(line), &v) == nil && v.Msg == "commands ended" {
			pull := v.Repo + "#" + v.Pull.String()
			verdicts[pull] = append(verdicts[pull], v)
		}
	}
	return verdicts
}

// oracleUser works on one pull request, and acts whenever the agent lists it as at rest.
type oracleUser struct {
	*atlantistest.Pull
	project string
	rested  [][2]time.Time // start and end of each such listing
}

func (u *oracleUser) restedBetween(from, to time.Time) bool {
	return slices.ContainsFunc(u.rested, func(listing [2]time.Time) bool { return listing[0].After(from) && listing[1].Before(to) })
}

// oracleActions returns what users do. Between them they cover the ways in which a command ends.
func oracleActions() []func(*oracleUser) {
	say := func(commands ...string) func(*oracleUser) {
		return func(u *oracleUser) {
			for _, command := range commands {
				u.Comment("atlantis " + strings.ReplaceAll(command, "DIR", u.project))
			}
		}
	}
	return []func(*oracleUser){
		say("plan"), say("plan -d DIR"), say("plan -d typo"), say("plan -p typo"), say("paln"), say("plan -d DIR -- -destroy"),
		say("apply"), say("apply -d DIR"), say("apply -d typo"), say("approve_policies"), say("version"),
		say("import -d DIR a.b c"), say("state -d DIR rm a.b"), say("unlock"), say("cancel"),
		say("plan -d p0"), // may be locked
		say("plan", "apply"), say("plan", "unlock"), say("plan", "cancel", "plan -d DIR"),
		func(u *oracleUser) { u.Push(u.project) },
		func(u *oracleUser) { u.Push(u.project).Push(u.project).Push(u.project) },
		func(u *oracleUser) { u.Forge.FailNextRead(); u.Push(u.project) },
		func(u *oracleUser) { u.Forge.FailNextRead(); say("plan")(u) },
		func(u *oracleUser) { u.Forge.FailNextRead(); say("apply")(u) },
	}
}

// On a busy replica the agent finds the end of every command, and none before Go's execution trace shows it.
// LOCKCLUSTER_AGENT_PULLS and LOCKCLUSTER_AGENT_COMMANDS (the users' actions) set the size.
func TestNoCommandEndsEarly(t *testing.T) {
	testutil.Long(t)
	if runtime.GOOS != "linux" {
		t.Skip("the agent needs procfs to find the end of a command on a busy replica")
	}
	t.Parallel()
	random, projects := testutil.Rand(t), numbered(sizeFrom(t, "LOCKCLUSTER_AGENT_PULLS", 4))
	config := "version: 3\nprojects:\n"
	for i, project := range projects {
		config += fmt.Sprintf("- {dir: %s, autoplan: {enabled: %t}}\n", project, i%3 != 2)
	}
	f := newFleet(t, atlantistest.Options{
		Projects: projects, StandIn: true, PolicyChecks: true, HookDelay: 200 * time.Millisecond,
		Files: fakeforge.Files{"atlantis.yaml": config},
	})
	f.atlantisFlags = []string{"--enable-profiling-api", "--allow-commands=all"}
	f.idle = true // until the trace runs, so that it has the long apply too
	r, admin := f.start("a", "--grace=1m"), f.dialAdmin()
	stopTrace := traceCommands(t, r)
	f.occupy(r)

	users := map[string]*oracleUser{}
	for _, project := range projects {
		pull := f.Open(project)
		users[nameOf(pull)] = &oracleUser{Pull: pull, project: project}
	}
	awaitResting := func(count int) (resting []*oracleUser) {
		testutil.WaitFor(t, patience, func() error {
			asked := time.Now()
			pulls, err := admin.Pulls(t.Context())
			resting = nil
			for _, p := range pulls {
				if u := users[fmt.Sprint(p.Repo, "#", p.Pull)]; u != nil && atRest(p) {
					u.rested, resting = append(u.rested, [2]time.Time{asked, time.Now()}), append(resting, u)
				}
			}
			if len(resting) < count {
				return fmt.Errorf("too few pull requests have come to rest: %+v (error: %w)", pulls, err)
			}
			return nil
		})
		return resting
	}
	actions := oracleActions()
	for i := range sizeFrom(t, "LOCKCLUSTER_AGENT_COMMANDS", len(actions)) {
		if i%len(actions) == 0 {
			random.Shuffle(len(actions), func(j, k int) { actions[j], actions[k] = actions[k], actions[j] })
		}
		resting := awaitResting(1)
		f.Forge.DelayStatuses([]time.Duration{0, 0, 0, 300 * time.Millisecond}[random.IntN(4)])
		actions[i%len(actions)](resting[random.IntN(len(resting))])
	}
	awaitResting(len(users))
	r.endApply()
	testutil.WaitFor(t, patience, func() bool {
		pulls, err := admin.Pulls(t.Context())
		return err == nil && !slices.ContainsFunc(pulls, func(p agent.Pull) bool { return !atRest(p) })
	})

	commands, verdicts := stopTrace(), endVerdicts(r.Output())
	if len(commands) < len(users) {
		t.Fatalf("the trace has only %d commands", len(commands))
	}
	var delays []time.Duration
	early := 0
	for _, c := range commands {
		name := fmt.Sprintf("%s (%s) from %s to %s", c.pull, c.cause, c.start.Format(time.StampMicro), c.end.Format(time.StampMicro))
		next := slices.IndexFunc(verdicts[c.pull], func(v endVerdict) bool { return v.Idle >= c.start.UnixNano() })
		if next < 0 {
			t.Errorf("missed the end of %s", name)
			continue
		}
		v := verdicts[c.pull][next]
		if idle := time.Unix(0, v.Idle); !c.exited || idle.Before(c.end) {
			early++
			t.Errorf("ended %s early, at %s", name, idle.Format(time.StampMicro))
		} else if u := users[c.pull]; u != nil && u.restedBetween(c.start, idle) {
			t.Errorf("listed as at rest before the verdict on %s", name)
		}
		delays = append(delays, v.Time.Sub(c.end))
	}
	t.Logf("%d commands of %d users: %d ended early, %d missed; delay: median %.2f s, maximum %.2f s; %s", len(commands), len(users),
		early, len(commands)-len(delays), e2e.Percentile(delays, 50).Seconds(), e2e.Percentile(delays, 100).Seconds(), loadAverage())
}
