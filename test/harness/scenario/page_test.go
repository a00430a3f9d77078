package scenario

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSplit(t *testing.T) {
	for _, tc := range []struct {
		name, line string
		want       []string // nil: an error
	}{
		{"words", "  ping -c1\t10.0.0.1 ", []string{"ping", "-c1", "10.0.0.1"}},
		{"single quotes", `sh -c 'echo "a b" \n'`, []string{"sh", "-c", `echo "a b" \n`}},
		{"double quotes", `echo "a \"b\" \$c"`, []string{"echo", `a "b" \$c`}},
		{"empty word", `echo '' x`, []string{"echo", "", "x"}},
		{"joined", `a'b c'd\ e`, []string{"ab cd e"}},
		{"open quote", `echo 'a`, nil},
		{"open escape", `echo \`, nil},
		{"nothing", "  ", nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			got, err := split(tc.line)
			if (err != nil) != (tc.want == nil) {
				t.Fatalf("split(%q): error %v", tc.line, err)
			}
			if d := cmp.Diff(tc.want, got); err == nil && d != "" {
				t.Errorf("split(%q) (-want +got):\n%s", tc.line, d)
			}
		})
	}
}

func example(addr, output string) *page {
	p := &page{}
	p.parts = append(p.parts, part{text: "# Title\n"}, part{text: "Some prose.\n"})
	p.file("Nodefile", "network a 10.1.0.0/16\n")
	p.command(Machine, "ip netns add red", "")
	p.command("node1", "for a in 1 2; do\n  ping "+addr+"\ndone", output)
	p.command("node1.x", "true", "")
	return p
}

func TestPageRender(t *testing.T) {
	const want = "# Title\n\nSome prose.\n\n`Nodefile`:\n\n```nodefile\nnetwork a 10.1.0.0/16\n```\n\n" +
		"```console\nmachine# ip netns add red\nnode1# for a in 1 2; do\n>   ping 10.1.0.1\n> done\n" +
		"one\n\n> two\nnode1.x# true\n```\n"
	if d := cmp.Diff(want, example("10.1.0.1", "one  \n\n> two\n").render()); d != "" {
		t.Errorf("render() (-want +got):\n%s", d)
	}
}

// A page differs for its prose, commands and output, but not for what varies between runs.
func TestPageDiff(t *testing.T) {
	type run struct{ command, output string }
	for _, tc := range []struct {
		name    string
		was, is run
		masks   []mask
		same    bool
	}{
		{name: "the client's address", was: run{"curl x", "web saw 192.168.1.11"}, is: run{"curl x", "web saw 203.0.113.10"}},
		{name: "a command", was: run{"ping a", ""}, is: run{"ping b", ""}},
		{name: "a further line", was: run{"nodectl status", "dns ok"}, is: run{"nodectl status", "dns ok\nweb ok"}},
		{name: "the order of lines", was: run{"dig x", "a\nb"}, is: run{"dig x", "b\na"}},
		{name: "lost packets", was: run{"ping x", "1 received, time 0ms"}, is: run{"ping x", "0 received, time 0ms"}},
		{name: "a broadcast", was: run{"ip neigh", "at ff:ff:ff:ff:ff:ff"}, is: run{"ip neigh", "at 92:89:56:b5:57:0a"}},
		{name: "a duration that is a setting", was: run{"nft list", "timeout 10s"}, is: run{"nft list", "timeout 20s"}},
		{name: "times", was: run{"ping x", "1 received, time 0ms"}, is: run{"ping x", "1 received, time 12ms"}, same: true},
		{name: "a column's width", was: run{"nodectl status", "4.2 ms  x"}, is: run{"nodectl status", "1m2s x"}, same: true},
		{name: "neighbours", was: run{"ip neigh", "a 92:89:56:b5:57:0a DELAY\nb"}, is: run{"ip neigh", "b\na 26:28:01:18:c5:3d STALE"},
			same: true},
		{name: "a group", was: run{"get", "209 db"}, is: run{"get", "191 db"}, masks: []mask{varies("get", `(\d+) db`)}, same: true},
		{name: "beside a group", was: run{"get", "209 db"}, is: run{"get", "209 web"}, masks: []mask{varies("get", `(\d+) \w+`)}},
		{name: "another command's mask", was: run{"put", "209 db"}, is: run{"put", "191 db"}, masks: []mask{varies("get", `\d+`)}},
		{name: "in a command", was: run{"ping 1", "1"}, is: run{"ping 2", "2"}, masks: []mask{varies(anyCommand, `\d$`)}, same: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			was, is := example("10.1.0.1", "one\n"), example("10.1.0.1", "one\n")
			was.command("node1", tc.was.command, tc.was.output)
			is.command("node1", tc.is.command, tc.is.output)
			is.committed, is.masks = parse(was.render()), tc.masks
			if d := is.diff(); (d == "") != tc.same || is.lastDiffers() == tc.same {
				t.Errorf("same is %t, for the last command %t, want %t:\n%s", d == "", !is.lastDiffers(), tc.same, d)
			}
		})
	}
}
