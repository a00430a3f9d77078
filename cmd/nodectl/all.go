package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/daemon/diag/findings"
	"nodenet/spec/word"
)

// orAll adds the flag --all to a command, which then makes another request and prints another table.
func orAll[T any](c *cli, cmd *cobra.Command, help string, ask request[T], table func(io.Writer, T)) *cobra.Command {
	all := cmd.Flags().Bool("all", false, help)
	ofOne, ofAll := cmd.RunE, verb(c, &cobra.Command{}, ask, table).RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case !*all:
			return ofOne(cmd, args)
		case c.remote.node != "":
			return usagef("give --all or --node, not both")
		}
		return ofAll(cmd, args)
	}
	return cmd
}

func (c *cli) doctorAll(doctor *cobra.Command) *cobra.Command {
	return orAll(c, doctor, "check all nodes, and print a line for each; a node that does not respond counts as failed",
		func(ctx context.Context, d *api.Client, _ []string) ([]api.NodeChecks, error) {
			list, err := d.DoctorAll(ctx)
			if slices.ContainsFunc(list, func(n api.NodeChecks) bool {
				return n.Error != "" || slices.ContainsFunc(n.Checks, failed)
			}) {
				err = statusError(exitError)
			}
			return list, err
		}, checksTable)
}

func summaryTable(w io.Writer, list []api.NodeSummary, now time.Time) {
	row(w, "NODE", "STATE", "ADDRESS", "VERSION", "UP", "SEES", "WORKLOADS", "RESULT", "")
	for _, n := range list {
		state := n.State
		if n.Drained != 0 {
			state += ", drained"
		}
		s := n.Summary
		if s == nil {
			row(w, n.Node, state, n.Address, n.Version, "", "", "", summaryResult(&n), summaryDetail(&n))
			continue
		}
		row(w, n.Node, state, n.Address, n.Version, age(now, s.Started), fmt.Sprintf("%d/%d", s.Alive, s.Nodes),
			fmt.Sprint(s.Workloads), summaryResult(&n), summaryDetail(&n))
	}
}

func summaryResult(n *api.NodeSummary) string {
	if n.Summary == nil {
		return noAnswer(&n.Asked)
	}
	if problems := n.Summary.Findings; len(problems) > 0 {
		return resultWord(problems[0].Severity)
	}
	return wordOK
}

func summaryDetail(n *api.NodeSummary) (detail string) {
	if n.Summary == nil {
		return whyNoAnswer(&n.Asked)
	}
	problems := n.Summary.Findings
	if len(problems) > 0 {
		detail = findings.Sentence(problems[0])
	}
	if len(problems) > 1 {
		detail += fmt.Sprintf(" (and %d more)", len(problems)-1)
	}
	return detail
}

func checksTable(w io.Writer, list []api.NodeChecks) {
	row(w, "NODE", "RESULT", "")
	for _, n := range list {
		result, detail := "ok", word.Count(len(n.Checks), "check")
		fails, warns := withStatus(n.Checks, api.CheckFail), withStatus(n.Checks, api.CheckWarn)
		switch {
		case n.Error != "":
			result, detail = noAnswer(&n.Asked), whyNoAnswer(&n.Asked)
		case len(fails) > 0:
			result, detail = "FAIL", firstOf(append(fails, warns...))
		case len(warns) > 0:
			result, detail = api.CheckWarn, firstOf(warns)
		}
		row(w, n.Node, result, detail)
	}
}

func withStatus(checks []api.Check, status string) []api.Check {
	return slices.DeleteFunc(slices.Clone(checks), func(k api.Check) bool { return k.Status != status })
}

// firstOf describes the first check, and names the others.
func firstOf(checks []api.Check) string {
	text := checks[0].Name + ": " + checks[0].Detail
	var others []string
	for _, k := range checks[1:] {
		if !slices.Contains(others, k.Name) {
			others = append(others, k.Name)
		}
	}
	if len(others) > 0 {
		text += " (also: " + strings.Join(others, ", ") + ")"
	}
	return text
}

// noAnswer is the result of a node that gave none.
func noAnswer(n *api.Asked) string {
	if n.Code == api.CodeOlderNode {
		return "unknown"
	}
	return "FAIL"
}

// whyNoAnswer leaves out the node's name, which the line has already.
func whyNoAnswer(n *api.Asked) string { return strings.TrimPrefix(n.Error, "node "+n.Node+" ") }
