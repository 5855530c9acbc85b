package agent_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
)

// compareEffects ends the scenario at its first unintended difference, from which later ones would follow.
func compareEffects(t *testing.T, title string, st step, alone, moved outcome) {
	t.Helper()
	var problem string
	switch {
	case !alone.shows(st.want):
		problem = fmt.Sprintf("does not have the effects %q on Atlantis alone", st.want)
	case st.intended == "" && alone.String() != moved.String():
		problem = "differs"
	case st.intended == "":
		return
	case alone.lasting().String() != moved.lasting().String():
		problem = "differs in applies, merges or locks"
	case !moved.shows(st.instead) || alone.shows(st.instead):
		problem = fmt.Sprintf("does not differ as intended, by the effects %q", st.instead)
	default:
		t.Logf("%s differs as intended: %s", title, st.intended)
		return
	}
	t.Fatalf("%s %s.\n--- Atlantis alone:\n%s\n--- Under the agents:\n%s", title, problem, alone, moved)
}

// outcome is what a step has caused, and the locks after it.
type outcome struct {
	effects []string
	locks   []listedLock
}

func (o outcome) String() string {
	return fmt.Sprintf("%s\nlocks: %v", strings.Join(o.effects, "\n"), o.locks)
}

// shows reports whether the outcome contains all texts, or for none, whether it has no effects.
func (o outcome) shows(texts []string) bool {
	if len(texts) == 0 {
		return len(o.effects) == 0
	}
	return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(o.String(), text) })
}

// lasting returns the part that no intended difference may change.
func (o outcome) lasting() outcome {
	o.effects = slices.DeleteFunc(slices.Clone(o.effects), func(effect string) bool {
		return !strings.HasPrefix(effect, "applied: ") && !strings.HasSuffix(effect, "state: merged")
	})
	return o
}

// listedLock is an entry of /api/locks.
type listedLock struct{ Name, ProjectRepo, PullID, User string }

func (l listedLock) String() string {
	return fmt.Sprintf("%s#%s by %s", strings.TrimPrefix(l.Name, l.ProjectRepo+"/"), l.PullID, l.User)
}

func (s *stage) locks() []listedLock {
	s.t.Helper()
	var list struct{ Locks []listedLock }
	status, body := call(s.t, http.MethodGet, s.url("/api/locks"), nil, "")
	if status != http.StatusOK {
		s.t.Fatalf("GET /api/locks: %d %s", status, body)
	}
	noError(s.t, json.Unmarshal([]byte(body), &list))
	slices.SortFunc(list.Locks, func(a, b listedLock) int { return strings.Compare(a.Name, b.Name) })
	return slices.DeleteFunc(list.Locks, func(l listedLock) bool { return path.Base(l.ProjectRepo) != path.Base(s.repo.Name) })
}

// logs returns all that users can observe, as lists that only grow.
func (s *stage) logs() map[string][]string {
	logs := map[string][]string{"planned": s.rig.Ran(atlantistest.Plan), "applied": s.rig.Ran(atlantistest.Apply), "response": s.responses}
	for _, pull := range s.pulls {
		add := func(log, entry string) {
			log = fmt.Sprintf("#%d %s", pull.Number, log)
			logs[log] = append(logs[log], entry)
		}
		for _, c := range pull.Comments() {
			if c.Author == fakeforge.Bot {
				add("comment", c.Body)
			}
		}
		for _, check := range pull.Checks() {
			for _, status := range pull.Statuses(check.Context) {
				add("check "+pull.Head()+" "+check.Context, status.State+", "+status.Description)
			}
		}
		if pull.Merged() {
			add("state", "merged")
		}
	}
	return logs
}

// effects returns the entries that have not been taken, as "LOG: ENTRY".
func (s *stage) effects() []string { return s.untaken(s.logs()) }

func (s *stage) untaken(logs map[string][]string) (effects []string) {
	for _, log := range slices.Sorted(maps.Keys(logs)) {
		entries := logs[log][s.taken[log]:]
		if s.parallel && (log == "planned" || log == "applied") {
			slices.Sort(entries)
		}
		for _, entry := range entries {
			if s.parallel {
				entry = sortResults(entry)
			}
			effects = append(effects, s.normalize(log+": "+entry))
		}
	}
	return effects
}

func (s *stage) takeEffects() outcome {
	s.t.Helper()
	logs := s.logs()
	effects := s.untaken(logs)
	for log, entries := range logs {
		s.taken[log] = len(entries)
	}
	return outcome{effects, s.locks()}
}

// incidental matches what also differs between two runs of Atlantis alone: commits, UUIDs and times.
var incidental = regexp.MustCompile(`\b([0-9a-f]{40}|[0-9a-f]{12})\b|\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\bafter [0-9m]+s\b|\d{4}-\d\d-\d\d \d\d:\d\d:\d\d`)

// progressLine is what Terraform prints on a slow machine.
var progressLine = regexp.MustCompile(`(?m)^.*: Still \w+\.\.\. \[.*elapsed\]\n`)

func (s *stage) normalize(text string) string {
	text = strings.NewReplacer(filepath.Dir(s.rig.DataDir("")), "DIR", s.rig.Forge.Host, "FORGE").Replace(text)
	return incidental.ReplaceAllString(progressLine.ReplaceAllString(text, ""), "*")
}

var resultNumber = regexp.MustCompile(`### \d+\. `)

// sortResults sorts the list of projects that starts a comment, and the sections that follow it.
func sortResults(comment string) string {
	const rule = "\n---\n"
	sections := strings.Split(resultNumber.ReplaceAllString(comment, "### "), rule)
	for i := range sections {
		sections[i] = strings.TrimSpace(sections[i])
	}
	sections[0] = strings.Join(slices.Sorted(strings.SplitSeq(sections[0], "\n")), "\n")
	slices.Sort(sections[1:])
	return strings.Join(sections, rule)
}
