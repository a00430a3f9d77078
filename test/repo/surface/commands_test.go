package surface

import (
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"nodenet/test/harness/scenario"
)

// The parts of a help text, as cobra prints it.
var (
	helpAliases  = regexp.MustCompile(`(?m)^Aliases:\n  [a-z-]+, (.*)`)
	helpCommands = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*) +[A-Z]`)
	helpFlags    = regexp.MustCompile(`(?m)^ +(?:(-\w), )?(--[a-z0-9-]+)( \S)?`)
	helpExamples = regexp.MustCompile(`(?s)\nExamples:\n.*?\n\n`)
)

// commands lists the commands with their aliases and flags:
//
//	command nodectl service add
//	command nodectl service: alias svc
//	flag nodectl service add: --port VALUE
func commands(s *scenario.Scenario, _ []string) []string { return help(s, "nodectl") }

func help(s *scenario.Scenario, command string) []string {
	lines := []string{"command " + command}
	_, text, _ := strings.Cut(s.Run(scenario.Machine, command+" --help"), "Usage:\n")
	text, _, _ = strings.Cut(helpExamples.ReplaceAllString(text, "\n"), "\nGlobal Flags:\n")
	text, flags, _ := strings.Cut(text, "\nFlags:\n")
	for _, list := range submatches(helpAliases, text) {
		for alias := range strings.SplitSeq(list, ", ") {
			lines = append(lines, "command "+command+": alias "+alias)
		}
	}
	for _, m := range helpFlags.FindAllStringSubmatch(flags, -1) {
		for _, name := range m[1:3] {
			if name == "" || m[2] == "--help" {
				continue
			}
			if m[3] != "" {
				name += " VALUE"
			}
			lines = append(lines, "flag "+command+": "+name)
		}
	}
	for _, sub := range submatches(helpCommands, text) {
		if sub != "help" && sub != "completion" && sub != "nodectl" {
			lines = append(lines, help(s, command+" "+sub)...)
		}
	}
	return lines
}

// exits are command lines whose status a script may depend on. None changes anything.
var exits = []string{
	"status", "wait --converged", "service", "no-such-command", "status --no-such-flag", "status -o yaml",
	"status --socket /nonexistent", "check /nonexistent", "service add", "service add x --port 0", "service show nosuch",
	"service rm nosuch", "detach nosuch", "detach --id nosuch", "name rm nosuch.example", "policy rm nosuch",
	"policy show nosuch", "publish rm 1/tcp", "endpoints --node nosuch", "endpoints --namespace nosuch", "node forget nosuch",
	"dns query nosuch.cluster.local", "dns wait nosuch.cluster.local --timeout 10ms", "ipam explain 192.0.2.1",
	"attach --netns nosuch", "attach", "leave", "snapshot restore /nonexistent",
}

// exitCodes lists the status of command lines:
//
//	exit service rm nosuch: 1
func exitCodes(s *scenario.Scenario, listed []string) (lines []string) {
	all := slices.Clone(exits)
	for _, rest := range after("exit ", listed) {
		all = append(all, rest[:strings.LastIndex(rest, ": ")])
	}
	for _, args := range sorted(all) {
		code := 0
		_, err := s.Exec("node1", "nodectl "+args)
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			code, err = exit.ExitCode(), nil
		}
		must(s.T(), err)
		lines = append(lines, fmt.Sprintf("exit %s: %d", args, code))
	}
	return lines
}
