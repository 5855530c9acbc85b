package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/bridge"
)

func (a *app) configGetCommand() *cobra.Command {
	f := clientFlags{}
	cmd := &cobra.Command{
		Use:   "get [NAME...]",
		Short: "Show the cluster's settings",
		Long: `get shows replicated settings: the named ones, or all that are set.
"config mapping" lists every setting with its meaning.`,
		Example: `  lockcluster config get
  lockcluster config get enhanced-locking.migration.mode`,
		RunE: func(cmd *cobra.Command, words []string) error { return a.configGet(cmd.Context(), &f, words) },
	}
	a.addClientFlags(cmd.Flags(), &f)
	return cmd
}

// settingView is one setting in the answer of "config get".
type settingView struct {
	Setting string        `json:"setting"`
	Value   string        `json:"value"`
	Default string        `json:"default"`
	Source  bridge.Source `json:"source"`
}

func (a *app) configGet(ctx context.Context, f *clientFlags, names []string) error {
	wanted := map[string]bool{}
	for _, name := range names {
		s, err := bridge.Lookup(name)
		if err != nil {
			return usagef("%w", err)
		}
		wanted[s.Name] = true
	}
	values, err := a.replicated(ctx, f)
	if err != nil {
		return err
	}
	views := settingViews(values, wanted)
	return a.print(views, func(w io.Writer) {
		if len(views) == 0 {
			say(w, "no setting was changed in this cluster; \"lockcluster config mapping\" shows all with their defaults\n")
			return
		}
		t := newTable(w, "SETTING", "VALUE", "FROM")
		for _, v := range views {
			t.row(v.Setting, v.Value, string(v.Source))
		}
		t.flush()
	})
}

// settingViews are the wanted settings; those that were set if none is named.
func settingViews(values bridge.Values, wanted map[string]bool) []settingView {
	views := []settingView{}
	for _, r := range bridge.Mapping(values) {
		if wanted[r.Setting] || len(wanted) == 0 && r.Source == bridge.SourceCluster {
			views = append(views, settingView{r.Setting, r.Value, r.Default, r.Source})
		}
	}
	return views
}

func (a *app) configSetCommand() *cobra.Command {
	f := clientFlags{}
	cmd := &cobra.Command{
		Use:   "set NAME=VALUE [NAME=VALUE...]",
		Short: "Change settings on all nodes",
		Long: `set changes settings atomically on all nodes, without a restart. An empty value
restores the default. Conflicting settings are refused.

"config set enhanced-locking.enabled=false" rolls back to the legacy system.`,
		Example: `  lockcluster config set enhanced-locking.migration.mode=shadow
  lockcluster config set enhanced-locking.migration.mode=gradual enhanced-locking.migration.traffic-percentage=10`,
		Args: func(cmd *cobra.Command, words []string) error { return args(1, max(1, len(words)))(cmd, words) },
		RunE: func(cmd *cobra.Command, words []string) error { return a.configSet(cmd.Context(), &f, words) },
	}
	a.addClientFlags(cmd.Flags(), &f)
	return cmd
}

func (a *app) configSet(ctx context.Context, f *clientFlags, words []string) error {
	assignments, err := parseAssignments(words)
	if err != nil {
		return usagef("%w", err)
	}
	return a.call(ctx, f, 0, func(ctx context.Context, c *connection) error {
		result, err := c.SetSettings(ctx, assignments, "")
		if err != nil {
			return err
		}
		return a.print(result, func(w io.Writer) { settingsTable(w, &result) })
	})
}

// parseAssignments reads NAME=VALUE words. What is wrong with them alone is
// found here; the leader checks them with the other settings.
func parseAssignments(words []string) (map[string]string, error) {
	var list []bridge.Assignment
	for _, word := range words {
		name, value, ok := strings.Cut(word, "=")
		if !ok {
			return nil, fmt.Errorf("%q: want NAME=VALUE", word)
		}
		list = append(list, bridge.Assignment{Name: name, Value: value})
	}
	return bridge.NormalizeAll(list)
}

func settingsTable(w io.Writer, r *lockcluster.SettingsResult) {
	t := newTable(w, "SETTING", "VALUE")
	for _, name := range slices.Sorted(maps.Keys(r.Changes)) {
		value := r.Changes[name]
		if value == "" {
			value = "(default)"
		}
		t.row(name, value)
	}
	t.flush()
	for _, line := range r.Why {
		say(w, "%s\n", visible(line))
	}
}
