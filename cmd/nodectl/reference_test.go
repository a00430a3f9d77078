package main

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

const referencePage = "../../docs/reference/cli.md"

// The CLI reference has the help of each command that is not hidden.
func TestReference(t *testing.T) {
	for _, changesDefault := range []string{envSocket, "NODENET_LAB"} {
		t.Setenv(changesDefault, "")
	}
	root := newRoot(&cli{})
	var page strings.Builder
	page.WriteString("# CLI reference\n\n`make golden` generates this page from the texts of `--help`. For exit statuses and " +
		"`-o json`, see [Scripts and JSON](../operations/maintenance.md#scripts-and-json).\n" +
		"`nodectl completion --help` describes shell completion.\n")
	for _, g := range root.Groups() {
		fmt.Fprintf(&page, "\n| %s | |\n|---|---|\n", strings.TrimSuffix(g.Title, ":"))
		for _, cmd := range root.Commands() {
			if cmd.IsAvailableCommand() && cmd.GroupID == g.ID {
				fmt.Fprintf(&page, "| [%s](#nodectl-%[1]s) | %s |\n", cmd.Name(), cmd.Short)
			}
		}
	}
	writeReference(&page, root)
	if *update {
		if err := os.WriteFile(referencePage, []byte(page.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(referencePage); err != nil {
		t.Fatal(err)
	} else if string(have) != page.String() {
		t.Errorf("%s differs from the help: run `make golden`", referencePage)
	}
}

func writeReference(page *strings.Builder, cmd *cobra.Command) {
	level := "##"
	if cmd.HasParent() && cmd.Parent().HasParent() {
		level = "###"
	}
	cmd.InheritedFlags() // as --help does: the usage line then has [flags] for them
	usage := cmd.UseLine()
	if cmd.HasAvailableSubCommands() {
		usage = cmd.CommandPath() + " COMMAND"
	}
	fmt.Fprintf(page, "\n%s %s\n\n```text\nUsage: %s\n\n%s\n", level, cmd.CommandPath(), usage, cmp.Or(cmd.Long, cmd.Short))
	if cmd.Example != "" {
		fmt.Fprintf(page, "\nExamples:\n%s\n", cmd.Example)
	}
	if flags := cmd.LocalNonPersistentFlags(); flags.HasAvailableFlags() {
		page.WriteString("\nFlags:\n" + flags.FlagUsagesWrapped(120))
	}
	if flags := cmd.PersistentFlags(); flags.HasAvailableFlags() {
		page.WriteString("\nFlags of all its commands:\n" + flags.FlagUsagesWrapped(120))
	}
	page.WriteString("```\n")
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			writeReference(page, sub)
		}
	}
}

func TestStateAndProblemsChangeNothing(t *testing.T) {
	var writes func(*cobra.Command) bool
	writes = func(cmd *cobra.Command) bool { return takesWait.of(cmd) || slices.ContainsFunc(cmd.Commands(), writes) }
	for _, cmd := range newRoot(&cli{}).Commands() {
		if cmd.GroupID == "look" && (writes(cmd) || cmd.Name() == "firewall") {
			t.Errorf("%s changes settings: move it to another section of --help", cmd.Name())
		}
	}
}
