package hostfw

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// The table has the shape of kube-proxy's, with filters and NAT side by side.
func TestLargeTableIsReadWithoutItsNAT(t *testing.T) {
	var services, verdicts []string
	for i := range manyChains {
		services = append(services, fmt.Sprintf("chain service-%d { meta mark set 0x4000; }", i))
		verdicts = append(verdicts, fmt.Sprintf("10.96.%d.%d : goto service-%d", i/256, i%256, i))
	}
	s := newSpace(t)
	s.load(fmt.Sprintf(`table ip kube-proxy {
		%s
		chain no-endpoints { reject; }
		chain filter-forward { type filter hook forward priority 0; ip daddr 10.97.0.1 jump no-endpoints; }
		chain nat-prerouting { type nat hook prerouting priority -100; ip daddr vmap { %s }; }
	}`, strings.Join(services, "\n"), strings.Join(verdicts, ", ")))
	k := s.kernel()
	first, err := k.ruleset()
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, c := range first.chains {
		names = append(names, c.Chain)
	}
	if want := []string{"filter-forward", "nat-prerouting", "no-endpoints"}; !slices.Equal(names, want) {
		t.Errorf("%d chains are kept, want %v", len(names), want)
	}
	if filters, err := k.filters("forward"); err != nil || len(filters) != 1 {
		t.Errorf("%d filters may drop packets, want 1: %v", len(filters), err)
	}
	if k.last != first {
		t.Error("the rules are read again in the same generation")
	}
	if seen := SeenByOthers(k.Conn); !seen.Marks || !seen.Forwarded || seen.Volatile {
		t.Errorf("others see %+v, want marks and forwarded packets", seen)
	}
}
