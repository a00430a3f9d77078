package attach

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// defined asks for an address of a network that a CNI configuration brings with it.
func defined(id string, prefixes ...string) api.AttachRequest {
	r := request(id, "small", spec.ModeIPAM)
	r.Define = &spec.Network{NoGateway: true, AddressesOnly: true}
	r.Define.SetSubnets([][]spec.Subnet{subnets(prefixes...)})
	return r
}

func subnets(prefixes ...string) (set []spec.Subnet) {
	for _, p := range prefixes {
		p := netip.MustParsePrefix(p)
		set = append(set, spec.Subnet{Prefix: p, Gateway: p.Addr().Next()})
	}
	return set
}

// TestSeveralRanges: the next range is used when one is full, and the one with the address
// that is asked for.
func TestSeveralRanges(t *testing.T) {
	n := newNode(t)
	n.Space = coded{n.Space}
	ranges := []string{"192.0.2.0/30", "198.51.100.0/29"}
	n.env.Config.Networks = n.env.Config.Networks[:1]
	n.env.Declare(n.env.Config)
	for i, want := range []string{"192.0.2.2", "198.51.100.2", "198.51.100.3"} {
		at, err := n.Attach(t.Context(), defined(fmt.Sprint("c", i), ranges...))
		if err != nil || at.Interfaces[0].Addrs[0].Prefix.Addr().String() != want {
			t.Fatalf("attachment %d: %+v, %v, want %s", i, at, err, want)
		}
	}
	r := defined("wants", ranges...)
	r.Interfaces[0].Addrs = []spec.InterfaceAddr{spec.Wanted(netip.MustParseAddr("198.51.100.6"))}
	if _, err := n.Attach(t.Context(), r); err != nil {
		t.Errorf("an address of the second range: %v", err)
	}
	if _, err := n.Attach(t.Context(), defined("c9", ranges[:1]...)); fake.Code(err) != api.CodeExhausted {
		t.Errorf("one range, which is full: %v", err)
	}
}

// TestSeveralSets: an interface has an address of each set, in the record too, and one default
// route for each IP version. The addresses stay when the configuration has other subnets.
func TestSeveralSets(t *testing.T) {
	n, _ := newLinkedNode(t)
	r := eth("c1", "eth0", "lan")
	r.Define = &spec.Network{Bridge: "cni0"}
	r.Define.SetSubnets([][]spec.Subnet{subnets("203.0.113.0/24"), subnets("198.51.100.0/24"), subnets("2001:db8::/64")})
	r.Interfaces[0].Addrs = []spec.InterfaceAddr{spec.Wanted(netip.MustParseAddr("2001:db8::999"))}
	at, err := n.Attach(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	const want = "[203.0.113.2/24 198.51.100.2/24 2001:db8::999/64] [{0.0.0.0/0 203.0.113.1} {::/0 2001:db8::1}]"
	show := func(a *api.Attachment) string { return fmt.Sprint(a.Interfaces[0].Addrs, " ", a.Interfaces[0].Routes) }
	if got := show(at); got != want {
		t.Errorf("attached: %s\nwant      %s", got, want)
	}
	n.wantEndpoints(t, "c1/eth0 203.0.113.2 198.51.100.2 2001:db8::999")

	r = eth("c2", "eth0", "lan")
	r.Define = &spec.Network{Bridge: "cni0"}
	r.Define.SetSubnets([][]spec.Subnet{subnets("2001:db8::/64")})
	if at, err = n.Attach(t.Context(), r); err != nil || show(at) != "[2001:db8::99a/64] [{::/0 2001:db8::1}]" {
		t.Errorf("IPv6 alone: %+v, %v", at, err)
	}
	_, eps := n.find(api.DetachRequest{ID: "c1/eth0"})
	if got := show(&api.Attachment{Attachment: *n.attachment(eps...)}); got != want {
		t.Errorf("after the change: %s\nwant              %s", got, want)
	}
	r = eth("c3", "eth0", "lan")
	r.Define, r.Interfaces[0].Addrs = &spec.Network{Bridge: "cni0"}, []spec.InterfaceAddr{spec.Wanted(netip.MustParseAddr("203.0.113.9"))}
	r.Define.SetSubnets([][]spec.Subnet{subnets("2001:db8::/64")})
	if _, err = n.Attach(t.Context(), r); fake.Code(err) != api.CodeInvalid {
		t.Errorf("an address of no subnet: %v", err)
	}
}

// TestDetachEnded: garbage collection leaves an attachment whose namespace is there.
func TestDetachEnded(t *testing.T) {
	n := newNode(t)
	for netns, want := range map[string]string{"/proc/self/ns/net": api.CodeExists, "/nowhere": ""} {
		r := defined("c"+want, "192.0.2.0/24")
		n.env.Config.Networks = n.env.Config.Networks[:1]
		n.env.Declare(n.env.Config)
		r.Netns = netns
		if _, err := n.Attach(t.Context(), r); err != nil {
			t.Fatal(err)
		}
		if err := n.Detach(t.Context(), api.DetachRequest{ID: r.ID, Ended: true}); (err == nil) != (want == "") || err != nil && fake.Code(err) != want {
			t.Errorf("%s: %v, want code %q", netns, err, want)
		}
	}
}

// coded gives a full range the code that package space gives it.
type coded struct{ controller.Writer }

func (w coded) Write(ctx context.Context, fn func(*state.Snapshot) ([]state.Op, error)) (uint64, error) {
	rev, err := w.Writer.Write(ctx, fn)
	if errors.Is(err, ipam.ErrExhausted) {
		err = &api.Error{Message: err.Error(), Code: api.CodeExhausted}
	}
	return rev, err
}
