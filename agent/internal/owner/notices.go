package owner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/agent/internal/vcs"
)

const checkDescription = "Failed by lockcluster: see its comment."

// forgePull prefers the webhook's host name, to which Atlantis applies its allowlist.
func forgePull(id ledger.PullID, t forge.Template) vcs.Pull {
	return vcs.Pull{Forge: t.Forge, Host: cmp.Or(t.Origin().Hostname(), id.Host), Repo: id.Repo, Number: id.Number}
}

func replyOf(err error) rules.Reply {
	switch {
	case err == nil:
		return rules.Accepted
	case errors.Is(err, vcs.ErrNoCredentials), errors.Is(err, vcs.ErrNotAllowed), errors.Is(err, vcs.ErrOtherHost):
		return rules.Impossible
	}
	return rules.Retriable
}

// post makes one attempt to show a notice in a pull request.
func (m *Manager) post(ctx context.Context, id ledger.PullID, t forge.Template, n ledger.Notice) rules.Reply {
	err := m.VCS.Comment(ctx, forgePull(id, t), rules.Comment(n, time.Now()))
	if (errors.Is(err, vcs.ErrNoCredentials) || errors.Is(err, vcs.ErrUnauthorized)) && !t.IsZero() {
		err = m.postThroughAtlantis(ctx, t, n.Text)
	}
	if err != nil {
		m.Log.Warn("could not post a notice", "repo", id.Repo, "pull", id.Number, "text", n.Text, "error", err)
	} else {
		m.Log.Info("posted a notice", "repo", id.Repo, "pull", id.Number, "text", n.Text)
	}
	return replyOf(err)
}

// postThroughAtlantis sends a text as an unknown command, which Atlantis quotes in a code block. It starts nothing.
func (m *Manager) postThroughAtlantis(ctx context.Context, t forge.Template, text string) error {
	word := "'lockcluster: " + strings.Join(strings.Fields(strings.ReplaceAll(text, "'", "’")), " ") + ".'"
	w, err := t.Comment("lockcluster", m.Settings.Executable+" "+word)
	if err != nil {
		return err
	}
	answer, err := m.atlantis.client.Deliver(ctx, m.Settings.Forges.Header(w), w.Body)
	if err == nil && answer.Code >= http.StatusBadRequest {
		return fmt.Errorf("%w, and Atlantis rejected the notice with status %d", vcs.ErrNoCredentials, answer.Code)
	}
	return err
}

func (p *pull) startPost(ctx context.Context, n ledger.Notice) {
	template := p.rules.State.Template
	go func() { p.observe(rules.Posted{Notice: n, Reply: p.m.post(ctx, p.id, template, n)}) }()
}

func (p *pull) startFailing(ctx context.Context, checks []string) {
	ctx, cancel := context.WithCancel(ctx)
	p.stopFailing = cancel
	target := forgePull(p.id, p.rules.State.Template)
	go func() {
		defer cancel()
		err := p.m.VCS.FailChecks(ctx, target, checks, checkDescription)
		if err == nil {
			p.log.Info("failed checks", "checks", checks)
		} else if ctx.Err() == nil {
			p.log.Warn("could not fail checks: they may pass wrongly", "checks", checks, "error", err)
		}
		p.observe(rules.ChecksFailed{Reply: replyOf(err)})
	}()
}

// reportOpenChecks follows a lost ownership. Its commands go on, and can overwrite the successor's checks. So the
// successor verifies those when the commands seem to have ended, and when that is proven.
func (p *pull) reportOpenChecks(ctx context.Context) {
	checks := strings.Join(p.rules.OpenChecks(), ",")
	for reported := rules.Working; checks != "" && reported != rules.Ended && ledger.Sleep(ctx, retryPause); {
		activity := p.m.atlantis.activity(p.id)
		due := activity != reported && (activity == rules.Ended || activity == rules.Silent)
		if due && p.m.Store.Order(ctx, p.id, ledger.OrderVerify, checks) != nil {
			continue // the heartbeat reports an unreachable cluster
		}
		reported = activity
	}
}
