package explain

import (
	"testing"

	mdns "github.com/miekg/dns"
)

// The cluster's DNS answers a resolver's first guess with a CNAME, but that guess is no name to show.
func TestResolvedNameHasTheAddresses(t *testing.T) {
	var r resolved
	for _, text := range []string{
		"db.shop.shop.svc.cluster.local. CNAME db.shop.svc.cluster.local.",
		"db.shop.svc.cluster.local. A 10.96.0.12",
	} {
		rr, err := mdns.NewRR(text)
		if err != nil {
			t.Fatal(err)
		}
		r.add(rr)
	}
	if r.name != "db.shop.svc.cluster.local" || len(r.addrs) != 1 {
		t.Errorf("%s is %v", r.name, r.addrs)
	}
}
