package console

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/migration/controller"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// view is the template's data.
type view struct {
	Page
	Problems  []string
	HasStatus bool // Page was read
	Full      bool // there is a [Config.Connect]
	Form      url.Values
	Query     Query
	User      *auth.Identity // nil: anonymous
	ReadOnly  error          // why actions are unavailable
	Error     error

	Replicas  []agent.Replica
	Pulls     []agent.Pull
	Migration controller.Status
	Audit     []lockcluster.AuditRecord

	Action *action
	Facts  []string // what to know before confirming the action
	Grant  string   // the fencing token of the lock to release
	Done   string   // the action's result
}

// loaders read what a view needs beyond [Config.Read].
var loaders = map[string]func(context.Context, *client.Client, *view) error{
	viewReplicas: loadReplicas, viewMigration: loadMigration, viewAudit: loadAudit,
}

func loadReplicas(ctx context.Context, c *client.Client, v *view) (err error) {
	admin := agent.NewAdmin(c, v.Namespace())
	if v.Replicas, err = admin.Replicas(ctx); err != nil {
		return err
	}
	pulls, err := admin.Pulls(ctx)
	pulls = slices.DeleteFunc(pulls, func(p agent.Pull) bool {
		return !v.Query.Matches(Name(lockcluster.Owner{Repo: p.Repo, Pull: p.Pull}), p.Owner, p.State, p.Reason)
	})
	v.Pulls, v.Matches = pageOf(v.Query, pulls), len(pulls)
	return err
}

func loadMigration(ctx context.Context, c *client.Client, v *view) error {
	status, err := c.MigrationStatus(ctx)
	if err != nil {
		return err
	}
	return json.Unmarshal(status, &v.Migration)
}

// loadAudit reads the period's records, oldest first, and keeps only as many as the pages up to this one need.
func loadAudit(ctx context.Context, c *client.Client, v *view) error {
	period, err := time.ParseDuration(v.Period())
	if err != nil || period <= 0 {
		return invalid("since %q: use a duration such as 24h", v.Period())
	}
	_, keep := v.Query.Rows()
	var latest []lockcluster.AuditRecord
	for r, err := range c.Audit(ctx, client.AuditFilter{Since: v.Now.Add(-period)}) {
		if err != nil && ctx.Err() != nil {
			return fmt.Errorf("reading the audit log took more than %s: choose a shorter period, or use \"lockcluster audit\"", pageTimeout)
		} else if err != nil {
			return fmt.Errorf("read the audit log: %w", err)
		}
		number, repo, _ := strings.Cut(strings.TrimPrefix(r.Owner, "pull request "), " of ")
		if v.Query.Matches(r.User, r.Action, r.Namespace, r.Key, repo+number, r.Result, r.Reason) {
			v.Matches++
			latest = append(latest[max(0, len(latest)+1-keep):], r)
		}
	}
	slices.Reverse(latest)
	v.Audit = pageOf(v.Query, latest)
	return nil
}

// Views returns the names of the tabs.
func (*view) Views() []string { return views }

// Live reports whether the page refreshes itself. Reading the audit log costs too much for that.
func (v *view) Live() bool {
	return v.Query.View != "" && v.Query.View != viewAudit && !errors.Is(v.Error, lockcluster.ErrDenied)
}

// Namespace returns the namespace of an action, or of the replicas.
func (v *view) Namespace() string {
	return cmp.Or(v.Form.Get("namespace"), lockcluster.DefaultNamespace)
}

// Period returns how far back the audit view reads.
func (v *view) Period() string { return cmp.Or(v.Form.Get("since"), "24h") }

// Range describes the rows on the page.
func (v *view) Range() string {
	from, to := v.Query.Rows()
	if from >= v.Matches {
		return fmt.Sprintf("0 of %d", v.Matches)
	}
	return fmt.Sprintf("%d–%d of %d", from+1, min(to, v.Matches), v.Matches)
}

// Turn returns the link to the page that is by pages away, empty if there is none.
func (v *view) Turn(by int) string {
	number := min(v.Query.Page+by, (v.Matches+LocksMax-1)/LocksMax)
	if number < 1 || number > pagesMax || by > 0 && number <= v.Query.Page {
		return ""
	}
	values := url.Values{}
	maps.Copy(values, v.Form)
	values.Set("page", strconv.Itoa(number))
	return "?" + values.Encode()
}
