package cli

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/internal/manual"
)

func flagTable(fs *pflag.FlagSet, omit func(*pflag.Flag) bool) string {
	var rows strings.Builder
	fs.VisitAll(func(f *pflag.Flag) {
		if f.Hidden || omit(f) {
			return
		}
		value, usage := pflag.UnquoteUsage(f)
		names := manual.Code(strings.TrimSpace("--" + f.Name + " " + value))
		if f.Shorthand != "" {
			names += ", " + manual.Code("-"+f.Shorthand)
		}
		initial := strings.Trim(f.DefValue, "[]")
		if initial == "false" || initial == "0" || initial == "0s" {
			initial = ""
		}
		rows.WriteString(manual.Row(names, manual.Code(initial), usage))
	})
	if rows.Len() == 0 {
		return ""
	}
	return "\n| Flag | Default | Meaning |\n|---|---|---|\n" + rows.String()
}

func noFlag(*pflag.Flag) bool { return false }

func TestReferenceOfCommands(t *testing.T) {
	a, connection := &app{}, pflag.NewFlagSet("", pflag.ContinueOnError)
	a.addClientFlags(connection, &clientFlags{})
	root := a.root()
	var index, sections strings.Builder
	var describe func(*cobra.Command)
	describe = func(cmd *cobra.Command) {
		if cmd.Hidden {
			return
		}
		name := strings.TrimPrefix(cmd.CommandPath(), "lockcluster ")
		if !cmd.HasSubCommands() {
			index.WriteString(manual.Row(fmt.Sprintf("[`%s`](#%s)", name, strings.ReplaceAll(name, " ", "-")), cmd.Short))
		}
		fmt.Fprintf(&sections, "\n## %s\n\n%s.\n%s", name, cmd.Short, commandDetails(cmd, connection))
		for _, child := range cmd.Commands() {
			describe(child)
		}
	}
	for _, cmd := range root.Commands() {
		describe(cmd)
	}
	manual.CheckReference(t, "commands.md", "# Commands\n\n| Command | Purpose |\n|---|---|\n"+index.String()+
		"\nFor tab completion, run `source <(lockcluster completion bash)`; zsh, fish and PowerShell work too.\n"+
		"\n## Common flags\n\nEvery command takes `--help`, and:\n"+flagTable(root.PersistentFlags(), noFlag)+
		"\nCommands that connect to a cluster take:\n"+flagTable(connection, noFlag)+sections.String())
}

func commandDetails(cmd *cobra.Command, connection *pflag.FlagSet) string {
	var parts []string
	if cmd.Runnable() && !cmd.HasSubCommands() {
		parts = append(parts, "Usage: "+cmd.UseLine())
	}
	if cmd.Long != "" {
		parts = append(parts, cmd.Long)
	}
	if cmd.Example != "" {
		parts = append(parts, "Examples:\n"+cmd.Example)
	}
	if len(parts) == 0 {
		return ""
	}
	text := "\n```text\n" + strings.Join(parts, "\n\n") + "\n```\n"
	if cmd.Name() == "server" {
		return text + "\nIts flags are the [node settings](settings.md#node-settings).\n"
	}
	return text + flagTable(cmd.LocalFlags(), func(f *pflag.Flag) bool {
		common := connection.Lookup(f.Name)
		return common != nil && common.Usage == f.Usage
	})
}

const settingsIntro = `# Settings

Flags override environment variables, which override the configuration file. To check a file, run [config validate](commands.md#config-validate).
The agent has [its own flags](commands.md#agent).

## Node settings

Each flag of ` + "`lockcluster server`" + ` is also an environment variable (` + "`--node-id` is `LOCKCLUSTER_NODE_ID`" + `) and a key in the file (` + "`node-id`" + `).
A change needs a restart.
`

const clusterSettingsIntro = `
## Cluster settings

Flags, variables and files only initialize the live settings of a new cluster. After that, change them with [config set](commands.md#config-set).
A setting's flag is its name with hyphens for dots.

| Setting | Values | Default | Change | Meaning | Variable |
|---|---|---|---|---|---|
`

func TestReferenceOfSettings(t *testing.T) {
	var rows strings.Builder
	for _, s := range bridge.Settings() {
		change := "live"
		switch {
		case !s.Available():
			change = "not available: " + s.Missing
		case s.NoEffect != "":
			change = "no effect: " + s.NoEffect
		case s.NodeOnly:
			change = "at start"
		}
		rows.WriteString(manual.Row(
			manual.Code(s.Names()...), cmp.Or(manual.Code(s.Choices...), string(s.Kind)), manual.Code(s.Default), change, s.Meaning, manual.Code(s.Env()...)))
	}
	manual.CheckReference(t, "settings.md", settingsIntro+flagTable((&app{}).serverCommand().Flags(), noFlag)+clusterSettingsIntro+rows.String())
}
