// Package release compares versions of nodenet, and knows which of them may be in one cluster.
package release

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
)

// Baseline is the oldest release that may be in a cluster with this version.
const Baseline = "0.4.0"

// IsOutdated reports whether a version is of a release before the Baseline. A development build of the Baseline is not.
func IsOutdated(version string) bool { return IsOlder(version, Baseline+"-dev") }

// IsAfterBaseline reports whether a version is of a later release, and so refuses outdated nodes.
func IsAfterBaseline(version string) bool { return IsOlder(Baseline, version) }

// Peer has the keys that all releases print for `nodectl peers -o json`.
type Peer struct {
	Name      string `json:"name"`
	ID        string `json:"id"`
	State     string `json:"state"`
	Version   string `json:"version"`
	Connected bool   `json:"connected"`
}

// LiveOutdated returns the live peers of a daemon that run a release before the Baseline. known is false if the daemon
// has no connection: states and versions are then only those that it has saved.
func LiveOutdated(peers []Peer) (outdated []Peer, known bool) {
	if !slices.ContainsFunc(peers, func(p Peer) bool { return p.Connected }) {
		return nil, false
	}
	for _, p := range peers {
		if (p.State == "alive" || p.State == "suspect") && IsOutdated(p.Version) {
			outdated = append(outdated, p)
		}
	}
	return outdated, true
}

// IsOlder compares the releases in two versions or names of packages. It is false if either has none. Commits have no
// order, so builds of one release are left to the package manager.
func IsOlder(a, b string) bool {
	x, y := releaseIn(a), releaseIn(b)
	return x != nil && y != nil && slices.Compare(x, y) < 0
}

// releaseIn returns the three numbers of a release, and then 0 for a development build before it, or else 1.
func releaseIn(text string) (numbers []int) {
	m := regexp.MustCompile(`(?:^|^nodenet[-_])(\d{1,9})\.(\d{1,9})\.(\d{1,9})([-~._]dev)?`).FindStringSubmatch(text)
	if m == nil {
		return nil
	}
	for _, digits := range m[1:4] {
		n, _ := strconv.Atoi(digits) // nine digits fit
		numbers = append(numbers, n)
	}
	if m[4] != "" {
		return append(numbers, 0)
	}
	return append(numbers, 1)
}

// LostClient has a live connection that the defaults after the Baseline would not let it open again.
type LostClient struct {
	Client netip.Addr `json:"client"`
	Loses  string     `json:"loses"`
	Fix    string     `json:"fix"` // the command that keeps its access
}

func (c LostClient) String() string {
	return fmt.Sprintf("%s would lose %s; to keep that: %s", c.Client, c.Loses, c.Fix)
}

// ListClientsVariable makes the packages' preinstall script print the LostClients as JSON, and do nothing else.
const ListClientsVariable = "NODENET_LIST_CLIENTS"
