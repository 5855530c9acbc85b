package pullstatus

import (
	"bytes"
	"encoding/json"
	"path"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
)

// marksMember introduces the marks, which are appended to Atlantis's JSON object as its last member.
// There they move, roll back and are deleted with the status, in every store, and Atlantis ignores them.
const marksMember = `,"LockclusterPlans":`

// status is a parsed pull status. Members that this package does not know are preserved.
type status struct {
	raw      []byte // without the marks
	edited   bool   // raw is out of date
	fields   map[string]json.RawMessage
	pull     compat.PullRequest
	projects []*project
	byID     map[string]*project
	marks    map[string]mark // by project id; they outlive the commit, as plan files can
}

type project struct {
	compat.ProjectStatus
	id     string
	fields map[string]json.RawMessage
}

// idOf identifies a project within its repository.
func idOf(k lockcluster.Key) string { return path.Clean(k.Path) + "/" + k.Workspace + "/" + k.Project }

// isPlanned reports whether the status is one that only a successful plan sets.
func (p *project) isPlanned() bool {
	return p.Status == compat.Planned || p.Status == compat.PlannedNoChanges
}

func hasMarks(value []byte) bool { return bytes.Contains(value, []byte(marksMember)) }

// parse returns nil unless value is a status of Atlantis v0.45 or later with a head commit.
func parse(value []byte) *status {
	s := &status{raw: value, byID: map[string]*project{}, marks: map[string]mark{}}
	if at := bytes.LastIndex(value, []byte(marksMember)); at >= 0 {
		marks := bytes.TrimSuffix(value[at+len(marksMember):], []byte("}"))
		if json.Unmarshal(marks, &s.marks) != nil || s.marks == nil {
			return nil
		}
		s.raw = append(slices.Clip(value[:at]), '}')
	}
	var projects []json.RawMessage
	if !bytes.HasSuffix(s.raw, []byte("}")) || !compat.IsPresentRecord(s.raw) || json.Unmarshal(s.raw, &s.fields) != nil ||
		json.Unmarshal(s.fields["Pull"], &s.pull) != nil || s.pull.HeadCommit == "" || json.Unmarshal(s.fields["Projects"], &projects) != nil {
		return nil
	}
	for _, raw := range projects {
		p := parseProject(raw)
		if p == nil {
			return nil
		}
		s.add(p)
	}
	s.edited = false
	return s
}

func parseProject(raw []byte) *project {
	p := &project{}
	if json.Unmarshal(raw, &p.ProjectStatus) != nil || json.Unmarshal(raw, &p.fields) != nil || p.fields == nil {
		return nil
	}
	p.id = idOf(lockcluster.Key{Path: p.RepoRelDir, Workspace: p.Workspace, Project: p.ProjectName})
	return p
}

// emptyStatus returns a status without projects for the pull request in a lock's value, or nil.
func emptyStatus(l *lockcluster.Lock) []byte {
	var value struct{ Pull json.RawMessage }
	if json.Unmarshal(l.Value, &value) != nil {
		return nil
	}
	return slices.Concat([]byte(`{"Projects":null,"Pull":`), value.Pull, []byte("}"))
}

// isCommitOf reports whether Atlantis took a lock for the commit and base branch of this status.
func (s *status) isCommitOf(l *lockcluster.Lock) bool {
	var value struct {
		Pull struct{ HeadCommit, BaseBranch string }
	}
	return isPullLock(l) && json.Unmarshal(l.Value, &value) == nil &&
		value.Pull.HeadCommit == s.pull.HeadCommit && value.Pull.BaseBranch == s.pull.BaseBranch
}

func (s *status) find(id string) *project { return s.byID[id] }

func (s *status) add(p *project) {
	s.projects, s.byID[p.id], s.edited = append(s.projects, p), p, true
}

func (s *status) addDiscarded(k lockcluster.Key) {
	s.add(parseProject(encode(compat.ProjectStatus{
		Workspace: k.Workspace, RepoRelDir: k.Path, ProjectName: k.Project, Status: compat.PlanDiscarded,
	})))
}

func (s *status) setStatus(p *project, to compat.ProjectPlanStatus) {
	p.Status, p.fields["Status"], s.edited = to, encode(to), true
}

func (s *status) withoutMarks() []byte {
	if !s.edited {
		return s.raw
	}
	var projects []map[string]json.RawMessage
	for _, p := range s.projects {
		projects = append(projects, p.fields)
	}
	s.fields["Projects"] = encode(projects)
	return encode(s.fields)
}

func (s *status) withMarks() []byte {
	value := s.withoutMarks()
	if len(s.marks) == 0 {
		return value
	}
	return slices.Concat(value[:len(value)-1], []byte(marksMember), encode(s.marks), []byte("}"))
}

// encode marshals plain values and JSON that was parsed before, which cannot fail.
func encode[T any](v T) []byte {
	raw, err := json.Marshal(v)
	if err != nil {
		panic("pullstatus: " + err.Error())
	}
	return raw
}
