package lb

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"nodenet/internal/lab"
)

var externalAddr = netip.MustParseAddr("198.51.100.1")

// figExternal compares connections to a routed address that are not passed on with those of release cfe2e613.
func figExternal(t *testing.T, tab *figureTable) {
	labs := []*topology{externalLab(t, "fignew", "nodectl"), externalLab(t, "figold", "releases/cfe2e613/nodectl")}
	const each = 100 * time.Millisecond
	var values [2][2][]float64
	ratios := compare(0, 1, func(i int) []float64 {
		rate, _, _ := labs[i].connects(t, netip.AddrPortFrom(externalAddr, echoPort), each)
		bits := labs[i].stream(t, netip.AddrPortFrom(externalAddr, sinkPort), each)
		values[0][i], values[1][i] = append(values[0][i], rate), append(values[1][i], bits/1e9)
		return []float64{rate, bits}
	})
	for i, name := range []string{"connects/s", "Gbit/s of one stream"} {
		median, low, high := ratios[i].median()
		tab.add(figure{name: name + " to an external address, against cfe2e613", value: median,
			how: fmt.Sprintf("%d interleaved pairs of %v; 95 %% interval %.3f to %.3f; %s and %s; backend on another node",
				len(ratios[i]), each, low, high, num(middle(values[i][0])), num(middle(values[i][1])))})
	}
}

// externalLab starts two nodes with a program below bin. The router sends to the first, and the second has the backend.
func externalLab(t *testing.T, name, program string) *topology {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	binary, err := filepath.Abs("../../../bin/" + program)
	must(err)
	l, err := lab.Up(t.Context(), lab.Options{Name: name, Nodes: 2, Binary: binary})
	must(err)
	t.Cleanup(func() { must(l.Down(context.Background())) })
	_, err = l.Attach(t.Context(), 2, lab.WorkloadOptions{Name: "web", Labels: map[string]string{"app": "web"}})
	must(err)
	enter := func(suffix string) *space {
		ns, err := netns.GetFromName(name + suffix)
		must(err)
		t.Cleanup(func() { must(ns.Close()) })
		return &space{t: t, name: suffix, ns: ns}
	}
	tp := &topology{client: enter("-out"), server: enter("-web")}
	tp.serve(t, echoPort, echo)
	tp.serve(t, sinkPort, sink)
	enter("-rtr").route(externalAddr.String()+"/32", l.Node(1).Addr.String())
	_, err = l.Exec(t.Context(), "node1", append([]string{binary}, strings.Fields(fmt.Sprintf(
		"service add web --select app=web --port %d --port %d --address %s", echoPort, sinkPort, externalAddr))...)...)
	must(err)
	must(l.WaitConverged(t.Context()))
	return tp
}
