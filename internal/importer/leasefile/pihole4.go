package leasefile

import (
	"path/filepath"
	"strings"
)

// domainFiles are those in which Pi-hole 4 keeps what later versions have in the table domainlist, with its type.
var domainFiles = map[string]int{"whitelist.txt": 0, "blacklist.txt": denyBit, "regex.list": regexBit | denyBit}

const domainFileNames patterns = "whitelist.txt blacklist.txt regex.list"

// domainFile reads one of those.
func (r *reader) domainFile(f *file) {
	kind := domainFiles[filepath.Base(f.name)]
	for i, line := range strings.Split(f.text, "\n") {
		if line = uncomment(line); line != "" {
			r.domainRule(f.at(i+1), gravityRow{Type: kind, Domain: line}, [][]string{nil}, true)
		}
	}
}
