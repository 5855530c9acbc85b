package agent_test

import (
	"fmt"
	"net/http"
	"net/url"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
)

// step is one action of a user.
type step struct {
	name string
	do   func(*stage)
	// want are texts in its effects on Atlantis alone, so that two equal failures do not pass. Without any it must have no effect.
	want     []string
	pull     int // 0 is the scenario's first pull request
	intended intendedDifference
	instead  []string // like want, under the agents
}

// onSecond directs the step at the scenario's second pull request.
func (st step) onSecond() step {
	st.pull = 1
	return st
}

// after precedes the step with a change that causes no webhook.
func (st step) after(change func(*stage)) step {
	do := st.do
	st.do = func(s *stage) {
		change(s)
		do(s)
	}
	return st
}

func (st step) differsBy(d intendedDifference, instead ...string) step {
	st.intended, st.instead = d, instead
	return st
}

var edits = atlantistest.Projects

func opens(files fakeforge.Files, want ...string) step {
	return step{name: "open", want: want, do: func(s *stage) {
		pull, event, err := s.repo.Open(files)
		noError(s.t, err)
		s.pull = pull
		s.send(event)
	}}
}

func pushes(files fakeforge.Files, want ...string) step {
	return step{name: "push", want: want, do: func(s *stage) {
		event, err := s.pull.Push(files)
		noError(s.t, err)
		s.send(event)
	}}
}

func sends(name string, event func(*fakeforge.Pull) fakeforge.Event, want ...string) step {
	return step{name: name, want: want, do: func(s *stage) { s.send(event(s.pull)) }}
}

func says(comment string, want ...string) step {
	return sends(comment, func(p *fakeforge.Pull) fakeforge.Event { return p.Comment(comment) }, want...)
}

func closes(want ...string) step { return sends("close", (*fakeforge.Pull).Close, want...) }

func redelivers(want ...string) step {
	return step{name: "redeliver", want: want, do: func(s *stage) { s.send(s.rig.Forge.Deliveries()[s.deliveries-1].Event) }}
}

// discards presses "Discard" on the page of the repository's first lock.
func discards(want ...string) step {
	return step{name: "discard", want: want, do: func(s *stage) {
		locks := s.locks()
		if len(locks) == 0 {
			s.t.Fatal("there is no lock to discard")
		}
		s.request(http.MethodDelete, "/locks?id="+url.QueryEscape(url.PathEscape(locks[0].Name)), "")
	}}
}

func requests(method, route string, want ...string) step {
	return step{name: method + " " + route, want: want, do: func(s *stage) { s.request(method, route, "") }}
}

// callsAPI requests a command for project a of a pull request on GitHub.
func callsAPI(route string, want ...string) step {
	return step{name: route, want: want, do: func(s *stage) {
		s.request(http.MethodPost, route, fmt.Sprintf(
			`{"Repository": %q, "Ref": "change-%d", "PR": %[2]d, "Type": "Github", "Paths": [{"Directory": "a"}]}`, s.repo.Name, s.pull.Number))
	}}
}

func (s *stage) request(method, route, payload string) {
	s.t.Helper()
	status, body := call(s.t, method, s.url(route), http.Header{"X-Atlantis-Token": {apiSecret}}, payload)
	s.responses = append(s.responses, fmt.Sprint(status, " ", body))
}
