package scenario

import (
	"regexp"
	"slices"
	"strings"
)

// mask is something in a page's console boxes that differs from run to run. Pages are compared without it.
type mask struct {
	command *regexp.Regexp // the commands that it is for
	// The text that varies: the groups of the pattern, or all that it matches if it has none.
	// Nil: the order of the lines varies.
	text *regexp.Regexp
}

func varies(command, text string) mask {
	return mask{regexp.MustCompile(command), regexp.MustCompile("(?m)" + text)}
}

func anyOrder(command string) mask { return mask{command: regexp.MustCompile(command)} }

const anyCommand = ""

// masks hold for all pages. Blanks are reduced to one before they are applied, because the width of a column follows
// its values.
var masks = []mask{
	// Times.
	varies(`nodectl (lab up|status|explain)`, `\b(?:[\d.]+ ?(?:µs|ms|s|m))+\b`),
	varies(`\bping `, `\btime[= ]([\d.]+) ?ms|^rtt min/avg/max/mdev = (\S+)`),
	varies(`\bcurl `, `after (\d+) (?:ms|milliseconds)`),
	varies(`# fg$`, `^\d\d:\d\d:\d\d\.\d+`),

	// Random numbers. A random MAC is locally administered and no multicast address, which its second digit shows.
	varies(anyCommand, `(?:^|[ "])([0-9a-f][26ae](?::[0-9a-f]{2}){5})\b`),
	varies(anyCommand, `\bfe80::([0-9a-f:]+)`),
	varies(`bridge fdb show`, `^33:33:ff:(\S+)`), // follows from the link-local address
	varies(`# fg$`, `\bid (\d+),`),
	varies(`# fg$`, `\.(\d+) > [\d.]+\.4789: VXLAN`),
	varies(`\bdig `, `, id: (\d+)`),

	// Values that change over time.
	varies(`\bip neigh`, ` (REACHABLE|DELAY|PROBE|STALE)$`),
	varies(`# fg$`, `^(\d+ packets?) received by filter`),
	varies(`nodectl service show`, ` (?:yes|no) (\d+)`), // open connections
	varies(`nodectl status`, `revision (\d+), applied (\d+)|(\d+) q/s`),

	// Values that depend on the machine: some kernels make tunnel devices in each namespace, which take the first indexes.
	varies(anyCommand, `@if(\d+)`),
	varies(`\bip link show`, `^(\d+): `),
	varies(`udhcpc`, `started, v(\S+)`),
	varies(`\bcurl `, `(Couldn't|Could not) connect`),

	// Hash tables of the kernel, and lists in the order of MACs.
	anyOrder(`\bip neigh|bridge fdb show|nodectl fdb`),
}

var blanks = regexp.MustCompile(`[ \t]+`)

// masked returns a command and its output with an ellipsis for each part that varies.
func (c part) masked(masks []mask) string {
	command, output := c.command, blanks.ReplaceAllString(c.output, " ")
	sorted := false
	for _, m := range masks {
		switch {
		case !m.command.MatchString(c.command):
		case m.text == nil:
			sorted = true
		default:
			output = m.hide(output)
			if m.command.String() == anyCommand {
				command = m.hide(command)
			}
		}
	}
	if sorted {
		output = strings.Join(slices.Sorted(strings.Lines(output)), "")
	}
	return command + "\n" + output
}

func (m mask) hide(s string) string {
	var b strings.Builder
	done := 0
	for _, at := range m.text.FindAllStringSubmatchIndex(s, -1) {
		if len(at) > 2 {
			at = at[2:]
		}
		for group := range slices.Chunk(at, 2) {
			if group[0] >= done { // else it has not matched, or lies within the one before
				b.WriteString(s[done:group[0]] + "…")
				done = group[1]
			}
		}
	}
	return b.String() + s[done:]
}
