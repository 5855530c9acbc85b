package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/config"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/node"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/migration/controller"
)

func (a *app) configCommand() *cobra.Command {
	return group(&cobra.Command{
		Use:   "config",
		Short: "Show, change and validate settings",
	}, a.configGetCommand(), a.configSetCommand(), a.configValidateCommand(), a.configMappingCommand())
}

func (a *app) configValidateCommand() *cobra.Command {
	onlyLocks, where := false, clientFlags{}
	cmd := &cobra.Command{
		Use:   "validate [FILE]",
		Short: "Check a configuration file, or the running configuration",
		Long: `validate checks a node's YAML file, including the blocks "locks" and
"enhanced-locking", and reports unknown keys, invalid values and conflicts by line.
It works offline and changes nothing. A file with node-id and data-dir gets the
node's startup checks, which read the files it names: run it on that machine.

With --enhanced-locking and no FILE it checks the settings of the running cluster.

Exit codes: 0 valid · 1 cluster unreachable · 2 invalid.`,
		Example: `  lockcluster config validate --enhanced-locking lockcluster.yaml
  lockcluster config validate --enhanced-locking`,
		Args: args(0, 1),
		RunE: func(cmd *cobra.Command, words []string) error {
			switch {
			case len(words) == 1:
				return a.configValidate(words[0], onlyLocks)
			case onlyLocks:
				return a.call(cmd.Context(), &where, 0, a.validateRunning)
			}
			return usagef("FILE is missing: name one, or check the running cluster with --enhanced-locking")
		},
	}
	cmd.Flags().BoolVar(&onlyLocks, "enhanced-locking", false, `check the blocks "locks" and "enhanced-locking" only, not the node's own settings`)
	a.addClientFlags(cmd.Flags(), &where)
	return cmd
}

// validation is what "config validate" found.
type validation struct {
	File     string            `json:"file"` // empty: the running configuration
	Valid    bool              `json:"valid"`
	Problems bridge.Problems   `json:"problems"`
	Settings map[string]string `json:"settings"`
	// NodeSettings is how many settings the file has of the node itself.
	NodeSettings int `json:"node_settings"`
	// Missing is what a start needs beside the file, from flags or the environment.
	Missing []string `json:"missing,omitempty"`
	Mode    string   `json:"mode"`          // empty: depends on the cluster
	Active  string   `json:"active_system"` // empty: depends on the cluster, or differs from key to key
	Why     []string `json:"why"`

	values bridge.Values
}

func (a *app) configValidate(file string, onlyLocks bool) error {
	checked, err := config.CheckFile(file, onlyLocks, node.Check)
	if err != nil {
		return usagef("%w", err)
	}
	values := checked.Node.Settings
	return a.printValidation(validation{
		NodeSettings: checked.Given, Missing: checked.Missing, File: file, Problems: checked.Problems, Settings: values.Settings(), values: values,
	}, checked.Site)
}

// validateRunning checks the replicated settings against the legacy system that is attached.
func (a *app) validateRunning(ctx context.Context, c *connection) error {
	settings, status, err := c.running(ctx)
	if err != nil {
		return err
	}
	site := bridge.Site{Legacy: status.Legacy.Kind}
	answer := validation{Settings: settings}
	answer.values, _ = bridge.FromSettings(settings) // the answer's notes name those left out
	if err := bridge.Check(answer.values, site); err != nil && !errors.As(err, &answer.Problems) {
		return err
	}
	return a.printValidation(answer, site)
}

// running returns the cluster's settings and the status of its migration.
func (c *connection) running(ctx context.Context) (map[string]string, controller.Status, error) {
	settings, err := c.Settings(ctx)
	if err != nil {
		return nil, controller.Status{}, err
	}
	if settings == nil {
		settings = map[string]string{} // {} in JSON
	}
	status, err := c.migrationStatus(ctx)
	return settings, status, err
}

// printValidation completes and prints the answer; with problems the exit code is 2.
func (a *app) printValidation(answer validation, site bridge.Site) error {
	answer.Valid, answer.Why = len(answer.Problems) == 0, []string{}
	if answer.Valid {
		plan := bridge.Effective(answer.Settings, site)
		answer.Mode, answer.Active, answer.Why = plan.Mode.String(), plan.Active.String(), plan.Why
		answer.Problems = bridge.Problems{}
	}
	switch {
	case answer.Valid:
		return a.print(answer, func(w io.Writer) { validationTable(w, &answer) })
	case a.json():
		if err := a.print(answer, nil); err != nil {
			return err
		}
		return silent(exitUsage)
	}
	return usagef("%w", answer.Problems)
}

func validationTable(w io.Writer, v *validation) {
	count := fmt.Sprintf("%d settings", len(v.Settings))
	if v.NodeSettings > 0 {
		count = fmt.Sprintf("%d settings of the node, %d of its locks", v.NodeSettings, len(v.Settings))
	}
	say(w, "%s is valid: %s\n", visible(cmp.Or(v.File, "the running configuration")), count)
	if len(v.Missing) > 0 && v.NodeSettings > 0 {
		say(w, "  without %s it was not checked how the node's settings go together; a start wants them as flags or environment variables\n",
			strings.Join(v.Missing, " and "))
	}
	for _, line := range v.Why {
		say(w, "  %s\n", visible(line))
	}
	if len(v.Settings) == 0 {
		return
	}
	say(w, "\n")
	t := newTable(w, "SETTING", "VALUE", "WHERE")
	for _, row := range bridge.Mapping(v.values) {
		if row.Source != bridge.SourceDefault {
			t.row(row.Setting, row.Value, cmp.Or(row.Place, string(row.Source)))
		}
	}
	t.flush()
}

type mappingFlags struct {
	client  clientFlags
	file    string
	offline bool
}

func (a *app) configMappingCommand() *cobra.Command {
	f := mappingFlags{}
	cmd := &cobra.Command{
		Use:   "mapping",
		Short: "List every setting with its value and meaning",
		Long: `mapping lists every enhanced-locking setting with its value, its source, its meaning,
and whether it can change at runtime. A setting's flag is its name with "-" for ".".
Its environment variable is ATLANTIS_ and the name in capitals with "_" for both
(and ATLANTIS_LOCK_TIMEOUT, ATLANTIS_LOCK_RETRIES); "-o json" lists all names.

Live settings are replicated. A new cluster initializes them from its nodes' flags,
environment and files, in that order of precedence. After that only
"lockcluster config set" changes them.`,
		Example: `  lockcluster config mapping --config lockcluster.yaml`,
		Args:    args(0, 0),
		RunE:    func(cmd *cobra.Command, _ []string) error { return a.configMapping(cmd.Context(), &f) },
	}
	fs := cmd.Flags()
	fs.SortFlags = false
	fs.StringVar(&f.file, "config", "", "YAML configuration `file` (LOCKCLUSTER_CONFIG)")
	fs.BoolVar(&f.offline, "offline", false, "do not contact the cluster")
	a.addClientFlags(fs, &f.client)
	return cmd
}

func (a *app) configMapping(ctx context.Context, f *mappingFlags) error {
	inFile := bridge.Values{}
	if file := a.configFile(f.file); file != "" {
		checked, err := config.CheckFile(file, true, nil)
		switch {
		case err != nil:
			return usagef("%w", err)
		case len(checked.Problems) > 0:
			return usagef("%w", checked.Problems)
		}
		inFile = checked.Node.Settings
	}
	inEnv, err := bridge.FromEnv(a.environ)
	if err != nil {
		return usagef("%w", err)
	}
	values := bridge.Merge(inFile, inEnv)
	if !f.offline {
		if replicated, err := a.replicated(ctx, &f.client); err != nil {
			say(a.Err, "no cluster was asked (%v): these are the values of this machine only\n", err)
		} else {
			values = values.InCluster(replicated)
		}
	}
	rows := bridge.Mapping(values)
	return a.print(rows, func(w io.Writer) { mappingTable(w, rows) })
}

// configFile returns the file that --config or the environment names.
func (a *app) configFile(flag string) string {
	if flag != "" {
		return flag
	}
	for _, entry := range a.environ {
		if file, ok := strings.CutPrefix(entry, "LOCKCLUSTER_CONFIG="); ok {
			return file
		}
	}
	return ""
}

// replicated asks the cluster for its settings.
func (a *app) replicated(ctx context.Context, f *clientFlags) (values bridge.Values, err error) {
	err = a.call(ctx, f, 0, func(ctx context.Context, c *connection) error {
		settings, err := c.Settings(ctx)
		if err != nil {
			return err
		}
		values, _ = bridge.FromSettings(settings)
		return nil
	})
	return values, err
}

func mappingTable(w io.Writer, rows []bridge.Row) {
	t := newTable(w, "SETTING", "VALUE", "FROM", "CHANGE", "MEANING")
	for _, r := range rows {
		from := string(r.Source)
		if r.Place != "" {
			from = r.Place
		}
		change := "live"
		switch {
		case !r.Available:
			change = "not available"
		case r.NoEffect != "":
			change = "no effect"
		case !r.Live:
			change = "at start"
		}
		t.row(r.Setting, r.Value, from, change, r.Meaning)
	}
	t.flush()
}
