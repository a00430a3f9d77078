package surface

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"nodenet/test/harness/scenario"
)

// blocks has the first line of each kind of block.
var blocks = map[string]string{
	"node": "node", "cluster": "cluster", "link": "link a", "network": "network a 10.1.0.0/16",
	"services": "services 10.96.0.0/12", "service": "service a", "policy": "policy a", "ingress": "ingress a.example web",
	"zone": ".",
}

// arguments are tried for each directive, because its own block is read only if their number is right.
var arguments = []string{"", "tcp", ". 192.0.2.1"}

// suggestions finds the line of an unknown word, and the words that `nodectl check` knows there.
var suggestions = regexp.MustCompile(`(?m)^probe:(\d+): .*zzzzzzzz.*use one of: (.+)$`)

// directives lists the words of a Nodefile:
//
//	directive service check interval
func directives(s *scenario.Scenario, listed []string) (lines []string) {
	// known returns the words that may stand in the lines with zzzzzzzz, by line.
	known := func(nodefile string) map[int][]string {
		s.File("probe", nodefile)
		out, _ := s.Exec("node1", "nodectl check probe")
		words := map[int][]string{}
		for _, m := range suggestions.FindAllStringSubmatch(out, -1) {
			n, err := strconv.Atoi(m[1])
			must(s.T(), err)
			words[n] = strings.Split(m[2], ", ")
		}
		return words
	}
	for kind, head := range blocks {
		words := known(head + " {\nzzzzzzzz\n}\n")[2]
		for _, w := range words {
			lines = append(lines, "directive "+kind+" "+w)
		}
		for _, args := range arguments {
			text := head + " {\n"
			for _, w := range words {
				text += w + " " + args + " {\nzzzzzzzz\n}\n"
			}
			for n, inner := range known(text + "}\n") {
				for _, w := range inner {
					lines = append(lines, fmt.Sprintf("directive %s %s %s", kind, words[n/3-1], w))
				}
			}
		}
	}
	s.File("probe", "publish 8080 10.244.0.2:80\n")
	if out, err := s.Exec("node1", "nodectl check probe"); err == nil && strings.Contains(out, "1 published port") {
		lines = append(lines, "directive publish")
	}
	// `nodectl check` does not suggest the options of a directive that it accepts and ignores.
	for _, rest := range after("directive ", listed) {
		w := strings.Fields(rest)
		if len(w) != 3 || slices.Contains(lines, "directive "+rest) {
			continue
		}
		s.File("probe", fmt.Sprintf("%s {\n%s {\n%s\n}\n}\n", blocks[w[0]], w[1], w[2]))
		if _, err := s.Exec("node1", "nodectl check probe"); err == nil {
			lines = append(lines, "directive "+rest)
		}
	}
	return lines
}

var labelInSource = regexp.MustCompile(`"((?:nodenet\.io|cni\.nodenet)/[a-z-]+)"`)

// labels lists the labels of workloads that have a meaning:
//
//	label nodenet.io/service-port
func labels(s *scenario.Scenario, listed []string) (lines []string) {
	for _, label := range inSource(s.T(), labelInSource) {
		lines = append(lines, "label "+label)
	}
	// The others are named after flags. Alone, each is refused for lack of the label that it belongs to.
	candidates := after("label ", listed)
	for _, kind := range []string{"service", "ingress"} {
		for _, m := range helpFlags.FindAllStringSubmatch(s.Run(scenario.Machine, "nodectl "+kind+" add --help"), -1) {
			candidates = append(candidates, "nodenet.io/"+kind+m[2][1:])
		}
	}
	for _, label := range sorted(candidates) {
		out, _ := s.Exec("node1", "nodectl attach --mode host --label "+label+"=1")
		if strings.Contains(out, "label "+label+" without ") {
			lines = append(lines, "label "+label)
		}
	}
	return lines
}
