package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster/compat/bridge"
)

// featurePrefix is what stands before a feature flag among the settings.
const featurePrefix = "enhanced-locking.feature-flags."

// featureView is one feature flag.
type featureView struct {
	Name    string `json:"name"`
	On      bool   `json:"on"`
	Default bool   `json:"default"`
}

func (a *app) clusterFeatureCommand() *cobra.Command {
	return group(&cobra.Command{
		Use:   "feature",
		Short: "List, enable and disable feature flags",
		Long: `feature is short for "config set enhanced-locking.feature-flags.NAME=true|false".
Only what this version has is listed.`,
	}, a.featureListCommand(), a.featureSetCommand("enable", true), a.featureSetCommand("disable", false))
}

func (a *app) featureListCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "list",
		Short: "List the feature flags",
		Args:  args(0, 0),
	}, func(ctx context.Context, c *connection, _ []string) error {
		settings, err := c.Settings(ctx)
		if err != nil {
			return err
		}
		on := bridge.Decode(settings).Features
		views := []featureView{}
		for _, f := range bridge.Features() {
			views = append(views, featureView{Name: f.Name, On: on[f.Name], Default: f.Default})
		}
		return a.print(views, func(w io.Writer) {
			t := newTable(w, "FEATURE", "ON", "DEFAULT")
			for _, v := range views {
				t.row(v.Name, fmt.Sprint(v.On), fmt.Sprint(v.Default))
			}
			t.flush()
		})
	})
}

func (a *app) featureSetCommand(verb string, on bool) *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   verb + " NAME...",
		Short: strings.ToUpper(verb[:1]) + verb[1:] + " features on all nodes at once",
		Args:  args(1, 100),
	}, func(ctx context.Context, c *connection, words []string) error {
		var flags []bridge.Assignment
		for _, name := range words {
			flags = append(flags, bridge.Assignment{Name: featurePrefix + name, Value: fmt.Sprint(on)})
		}
		changes, err := bridge.Normalize(flags)
		if err != nil {
			return usagef("%w", err)
		}
		res, err := c.SetSettings(ctx, changes, "cluster feature "+verb)
		if err != nil {
			return err
		}
		return a.print(res, func(w io.Writer) { settingsTable(w, &res) })
	})
}
