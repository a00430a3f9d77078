package doctor

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"

	"nodenet/api"
)

// RuleFiles returns the text of each file that distributions load into nftables at
// boot, by path.
func (thisHost) RuleFiles() map[string]string {
	out := make(map[string]string)
	for _, pattern := range []string{"/etc/nftables.conf", "/etc/sysconfig/nftables.conf", "/etc/nftables/*.nft",
		"/etc/nftables.d/*"} {
		paths, _ := filepath.Glob(pattern)
		for _, p := range paths {
			if b, err := os.ReadFile(p); err == nil {
				out[p] = string(b)
			}
		}
	}
	return out
}

// ourTables finds the beginning of a table of nodenet's in a listing.
var ourTables = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^\s*(?:(?:add|create)\s+)?table\s+` +
		`((?:inet|bridge|netdev)\s+nodenet(?:-hold|-flows|-arrivals)?)(?:[\s{;]|$)`)
})

// checkSavedRules warns of files that were made with `nft list ruleset` and have our
// tables in them. While the daemon runs, only it can add to tables such as nodenet-hold,
// and a file is loaded as a whole or not at all; nft 1.0.6 cannot read its
// own listing of inet nodenet either.
func checkSavedRules(h hostFacts) api.Check {
	const name = "saved rules"
	files := h.RuleFiles()
	for _, path := range slices.Sorted(maps.Keys(files)) {
		if m := ourTables().FindStringSubmatch(files[path]); m != nil {
			return finding(firewallAdvice, name,
				"save the rules again without nodenet's tables: nft list tables | grep -v ' nodenet' | "+
					"while read -r t; do nft list $t; done",
				"%s has table %s in it: nft refuses the whole file, the host's own rules too", path, m[1])
		}
	}
	return ok(name, "no file that is loaded at boot has tables of nodenet's in it")
}
