package access

import (
	"flag"
	"os"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the manual's table")

var rows = [numClients]string{
	Outsider:  "outsider",
	Denied:    "denied prefix, guest LAN",
	Neighbor:  "subnet of a public link",
	Container: "Docker's own network",
	LAN:       "private LAN",
	Granted:   "LAN with a grant",
	Trusted:   "`trust add`",
	Device:    "device, within its grants",
	Confined:  "workload on an internal network",
	Workload:  "other workload",
	Node:      "node",
}

var columns = [numTargets]string{
	Published:     "published",
	LANAddresses:  "published on another LAN",
	Recursion:     "outside names",
	ClusterNames:  "cluster names",
	PrivateRoutes: "private routes",
	Workloads:     "workloads, VIPs",
	Internal:      "internal network",
	Tunnel:        "VXLAN",
	Transit:       "through the host",
}

// widening are the settings as the manual's cells name them. Mixed is in the page on upgrades.
var widening = []struct {
	name     string
	settings Settings
}{
	{"setup", Settings{DockerSetUp: true}},
	{"router", Settings{Router: true}},
	{"open", Settings{Open: true}},
}

func cell(c Client, t Target) string {
	if Decide(c, t, Settings{}).Allowed {
		return "yes"
	}
	var names []string
	for _, w := range widening {
		if Decide(c, t, w.settings).Allowed {
			names = append(names, w.name)
		}
	}
	if names == nil {
		return "no"
	}
	return "*" + strings.Join(names, ", ") + "*"
}

func TestTableInTheManual(t *testing.T) {
	const page = "../../docs/guides/trust.md"
	table := "| client | " + strings.Join(columns[:], " | ") + " |\n|---|" + strings.Repeat("---|", len(columns)) + "\n"
	for c, name := range rows {
		table += "| " + name + " |"
		for target := range numTargets {
			table += " " + cell(Client(c), target) + " |"
		}
		table += "\n"
	}
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	at := regexp.MustCompile(`(?s)<!-- table[^\n]*\n(.*)<!-- end of table -->`).FindSubmatchIndex(text)
	if at == nil {
		t.Fatalf("%s lacks the comments around its table", page)
	}
	wanted := string(text[:at[2]]) + table + string(text[at[3]:])
	switch {
	case *update:
		if err := os.WriteFile(page, []byte(wanted), 0o644); err != nil {
			t.Fatal(err)
		}
	case string(text) != wanted:
		t.Errorf("%s differs from Decide: run `make golden`", page)
	}
}

// TestDefaultIsNo: a kind that nobody has thought of gets nothing that is not published, and reaches no further kind of
// target.
func TestDefaultIsNo(t *testing.T) {
	for target := Published + 1; target < numTargets; target++ {
		if v := Decide(numClients, target, Settings{}); v.Allowed {
			t.Errorf("an unknown client reaches %s: %s", columns[target], v.Reason)
		}
	}
	for c := range numClients {
		if v := Decide(c, numTargets, Settings{}); v.Allowed {
			t.Errorf("%s reaches an unknown target: %s", rows[c], v.Reason)
		}
	}
}
