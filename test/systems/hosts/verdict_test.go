package hosts

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"nodenet/api"
)

// redLimit is how long packets may be lost before `status` names the cause. The seeded part shares its machine with
// other tests, and only requires that it does so at all.
func redLimit() time.Duration {
	if *part == "seeded" {
		return patience
	}
	return 15 * time.Second
}

// judge returns when all ways work, the other program's too, and `status` is green.
func (h *hosts) judge() {
	h.t.Helper()
	ways := slices.Concat(h.ways(), h.others)
	h.repair(func() []string { return try(ways) })
}

// alarm is a red line in the status of a node.
type alarm struct {
	node int
	api.SubsystemStatus
}

func (a alarm) String() string {
	return fmt.Sprintf("node%d: %s: %s; fix: %s", a.node, a.Name, a.Error, a.Fix)
}

func (h *hosts) alarms() (out []alarm) {
	states, err := h.Lab.States(h.t.Context())
	h.must(err)
	for _, s := range states {
		if s.Status == nil {
			out = append(out, alarm{s.Node.Index, api.SubsystemStatus{Name: "daemon", Error: fmt.Sprint("no status: ", s.Err)}})
			continue
		}
		for _, sub := range s.Status.Subsystems {
			if !sub.OK {
				out = append(out, alarm{s.Node.Index, sub})
			}
		}
	}
	return out
}

// repair acts as an operator who knows nothing but `status`, until nothing is broken and `status` is green.
func (h *hosts) repair(broken func() []string) {
	h.t.Helper()
	cause := regexp.MustCompile(h.setup.cause)
	typed := map[string]bool{}
	explained, progress := time.Now(), time.Now()
	h.Eventually("packets arrive and status is green", 5*patience, func() error {
		began := time.Now()
		failed, alarms := broken(), h.alarms()
		if len(failed) == 0 && len(alarms) == 0 {
			return nil
		}
		report := strings.Join(failed, "\n")
		for _, a := range alarms {
			report += "\n" + a.String()
			if h.setup.cause == "" || !cause.MatchString(a.Error) {
				continue
			}
			explained = time.Now()
			node, command := commandOf(a)
			key := fmt.Sprint(node, command)
			if command == "" || typed[key] {
				continue
			}
			if _, err := h.try(node, command); err != nil {
				report += "\nthe fix fails: " + err.Error()
				continue
			}
			h.t.Log(a)
			typed[key], explained, progress = true, time.Now(), time.Now()
		}
		switch {
		case len(failed) > 0 && began.Sub(explained) > redLimit():
			h.t.Fatalf("for %s no status names the cause %q of:\n%s", redLimit(), h.setup.cause, report)
		case began.Sub(progress) > patience:
			h.t.Fatalf("status has no fix that works for:\n%s", report)
		}
		return errors.New(report)
	})
}

var (
	otherNode = regexp.MustCompile(`^on node(\d)[:,]? (?:run )?`)
	quoted    = regexp.MustCompile("`([^`]+)`")
	program   = regexp.MustCompile(`^(nodectl|ufw|firewall-cmd|nft|ip6?tables\S*|ip|sysctl|nmcli|ipset|tailscale) `)
)

// commandOf returns the first command in the text of a fix, and the node that it is for.
func commandOf(a alarm) (node int, command string) {
	node, command = a.node, a.Fix
	if m := otherNode.FindStringSubmatch(command); m != nil {
		node, command = int(m[1][0]-'0'), command[len(m[0]):]
	}
	if program.MatchString(command) {
		for _, prose := range []string{"; or ", "; on ", ", or ", " (", ", and "} {
			command, _, _ = strings.Cut(command, prose)
		}
		return node, command
	}
	if m := quoted.FindStringSubmatch(command); m != nil && program.MatchString(m[1]) {
		return node, m[1]
	}
	return node, ""
}

// eventually waits until nothing is broken.
func (h *hosts) eventually(what string, broken func() []string) {
	h.t.Helper()
	h.Eventually(what, patience, func() error {
		if failed := broken(); len(failed) > 0 {
			return errors.New(strings.Join(failed, "\n"))
		}
		return nil
	})
}
