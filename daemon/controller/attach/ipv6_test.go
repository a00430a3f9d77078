package attach

import (
	"cmp"
	"strings"
	"testing"
)

func TestWantedIPv6Address(t *testing.T) {
	n := newNode(t)
	for name, tt := range map[string]struct {
		network, ip, ip6 string
		want             string // addresses; "!": an error with the rest in it
	}{
		"IPv6 alone":     {ip6: "fd00:10:244::9", want: "10.244.0.9 fd00:10:244::9"},
		"both":           {ip: "10.244.0.10", ip6: "fd00:10:244::a", want: "10.244.0.10 fd00:10:244::a"},
		"IPv4 alone":     {ip: "10.244.0.11", want: "10.244.0.11 fd00:10:244::b"},
		"not a pair":     {ip: "10.244.0.12", ip6: "fd00:10:244::d", want: "!10.244.0.13 goes with fd00:10:244::d"},
		"outside":        {ip6: "2001:db8::1", want: "!belongs to no IPv4 address of network pods, where 10.244.0.1 has fd00:10:244::1"},
		"network of one": {network: "plain", ip6: "2001:db8::1", want: "!network plain has no IPv6 prefix"},
		"the gateway":    {ip6: "fd00:10:244::1", want: "!10.244.0.1"},
	} {
		t.Run(name, func(t *testing.T) {
			var addrs []string
			for _, a := range []string{tt.ip, tt.ip6} {
				if a != "" {
					addrs = append(addrs, a)
				}
			}
			ep, err := n.reserved(t, request(strings.ReplaceAll(name, " ", "-"), cmp.Or(tt.network, "pods"), "", addrs...))
			got := strings.Join(texts(ep.Addrs), " ")
			if text, bad := strings.CutPrefix(tt.want, "!"); bad {
				if err == nil || !strings.Contains(err.Error(), text) {
					t.Errorf("error %v, want one with %q", err, text)
				}
			} else if err != nil || got != tt.want {
				t.Errorf("got %s, %v, want %s", got, err, tt.want)
			}
		})
	}
}

func TestIPv6StaysOff(t *testing.T) {
	for name, tt := range map[string]struct{ netns, ask, want string }{
		"disabled":           {"/run/netns/off", "10.244.0.9", "10.244.0.9"},
		"enabled":            {"/run/netns/on", "10.244.0.9", "10.244.0.9 fd00:10:244::9"},
		"address requested":  {"/run/netns/off", "fd00:10:244::9", "10.244.0.9 fd00:10:244::9"},
		"disabled by Docker": {"/var/run/docker/netns/off", "10.244.0.9", "10.244.0.9 fd00:10:244::9"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.IPv6Disabled = func(netns, _ string) bool { return strings.HasSuffix(netns, "off") }
			r := request("w", "pods", "", tt.ask)
			r.Netns = tt.netns
			n.keepIPv6Off(&r)
			ep, err := n.reserved(t, r)
			if got := strings.Join(texts(ep.Addrs), " "); err != nil || got != tt.want {
				t.Fatalf("got %s, %v, want %s", got, err, tt.want)
			}
			if i := n.Attachment(&ep).Interfaces[0]; len(i.Addrs) != len(ep.Addrs) || len(i.Routes) != len(ep.Addrs) {
				t.Errorf("CHECK expects %v and %v", i.Addrs, i.Routes)
			}
		})
	}
}
