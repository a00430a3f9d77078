package overlay

import (
	"errors"
	"os"
	"slices"
	"strings"

	"nodenet/overlay/host"
)

// readSysctl returns a value of the calling thread's network namespace; empty: it has none, as without IPv6.
func readSysctl(path string) string {
	b, _ := os.ReadFile(sysctlFile(path))
	return strings.TrimSpace(string(b))
}

func isOn(path string) bool { return readSysctl(path) == "1" }

// Forwards reports whether the host forwards IPv4 or IPv6 now.
func Forwards(v6 bool) bool {
	if v6 {
		return isOn(host.Forwarding6)
	}
	return isOn(host.Forwarding4) || isOn(host.DefaultForwarding4)
}

// Router says whether the host would forward an IP version without nodenet.
type Router struct {
	Forwards bool
	// Hidden means that nodenet has set the switch that other programs use, so it cannot tell whether one of them needs it.
	// Without are the links that have done without forwarding.
	Hidden  bool
	Without []string
}

// RouterOf reads the records in a state directory, and the host's settings.
func RouterOf(stateDir string) (v4, v6 Router, _ error) {
	// These come first, because the overlay writes its record before the sysctl.
	on4 := isOn(host.Forwarding4)
	on6 := isOn(host.Forwarding6)
	changes, errChanges := sysctlsIn(stateDir).current()
	uses, errUses := forwardingUses(stateDir).load()
	router := func(path string, on bool) Router {
		f := forwardingBy(path, changes)
		r := Router{Forwards: f.Configured || on && !f.TurnedOn}
		if !r.Forwards && isOn(leftToOthers[path]) {
			r.Hidden = true
			r.Without = slices.Concat(changes[path].Without, uses[path].Without)
		}
		return r
	}
	return router(host.Forwarding4, on4), router(host.Forwarding6, on6), errors.Join(errChanges, errUses)
}
