package owner

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// Frozen returns why a freeze forbids changes to workspaces of a repository, or "". No workspaces means that they are
// unknown, so any freeze of the repository counts.
func (m *Manager) Frozen(ctx context.Context, repo string, workspaces []string) (why string, err error) {
	freezes, err := m.freezes(ctx, repo)
	return freezeObjection(freezes, workspaces), err
}

// freezes returns those that cover any workspace of a repository. Forges ignore the case of its name.
func (m *Manager) freezes(ctx context.Context, repo string) ([]lockcluster.Maintenance, error) {
	all, err := m.Store.Client.Maintenances(ctx, m.Store.Namespace)
	return slices.DeleteFunc(all, func(f lockcluster.Maintenance) bool {
		return !f.Freeze || f.Repo != "" && !strings.EqualFold(f.Repo, repo)
	}), err
}

// frozen returns why a freeze forbids a command, or "".
func (p *pull) frozen(ctx context.Context, cmd forge.Command) (why string, err error) {
	if !cmd.ChangesState() && cmd.Name != ledger.NameComment {
		return "", nil
	}
	freezes, err := p.m.freezes(ctx, p.id.Repo)
	if err != nil || len(freezes) == 0 {
		return "", err
	}
	status, err := p.m.Store.Status(ctx, p.id)
	return freezeObjection(freezes, workspacesOf(cmd, status)), err
}

// workspacesOf returns the workspaces that a command may change, or none if only the repository's configuration says which.
func workspacesOf(cmd forge.Command, status ledger.Status) (workspaces []string) {
	switch {
	case cmd.Targeted() && cmd.Project == "":
		return []string{cmp.Or(cmd.Workspace, forge.DefaultWorkspace)}
	case cmd.Name != forge.Apply, !cmd.LiteralProject && regexp.QuoteMeta(cmd.Project) != cmd.Project: // these can select projects that were never planned
		return nil
	}
	for _, p := range status.Decoded().Projects {
		if cmd.Selects(p.RepoRelDir, p.Workspace, p.ProjectName) {
			workspaces = append(workspaces, p.Workspace)
		}
	}
	for _, l := range status.Locks { // a running plan is not in the status yet
		if cmd.Selects(l.Key.Path, l.Key.Workspace, l.Key.Project) {
			workspaces = append(workspaces, l.Key.Workspace)
		}
	}
	return workspaces
}

func freezeObjection(freezes []lockcluster.Maintenance, workspaces []string) (why string) {
	for _, f := range freezes {
		text := fmt.Sprintf("%s froze %s at %s UTC: %s", forge.Literal(f.Actor), forge.Literal(f.Scope()), f.Since.UTC().Format(time.DateTime), forge.Literal(f.Reason))
		if f.Workspace == "" || slices.Contains(workspaces, f.Workspace) {
			return text
		}
		if len(workspaces) == 0 {
			why = text + ". To change another workspace, name its directory and workspace"
		}
	}
	return why
}
