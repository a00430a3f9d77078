package doctor

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/base/hostaddr"
)

// checkOwnExternal finds announced addresses that an interface of this host has.
func (d *Doctor) checkOwnExternal() (out []api.Check) {
	list := d.Announced()
	if len(list) == 0 {
		return nil
	}
	own := hostaddr.IPs()
	for _, a := range list {
		if a.Owner != "" && slices.Contains(own, a.Addr) {
			out = append(out, ownExternal(a.Addr))
		}
	}
	return out
}

func ownExternal(a netip.Addr) api.Check {
	return finding(addressOnHost, "external address "+a.String(), fmt.Sprintf("ip address flush to %s", a),
		"an interface of this host has it: the kernel answers for it whichever node is elected")
}

// checkAnnounced tells for each external address whether a node answers for it, and
// whether this host would answer as well.
func (x *exam) checkAnnounced() []api.Check {
	var out []api.Check
	devices := map[string]bool{"all": true}
	for _, a := range x.Announced() {
		name := "external address " + a.Addr.String()
		if a.Link != "" {
			devices[a.Link] = true
		}
		switch {
		case a.Owner != "" && slices.Contains(hostaddr.IPs(), a.Addr):
			out = append(out, ownExternal(a.Addr))
		case a.Trouble() != "": // the health registry has it
		case a.Mine && a.To != "":
			out = append(out, finding(hostAdvice, name,
				"", "%s has it, which gossip does not reach from here", x.view.NodeName(a.To)))
		case a.Mine:
			out = append(out, ok(name, "%s here, on %s", a.State, a.Link))
		default:
			out = append(out, ok(name, "announced by %s", a.Name))
		}
	}
	for dev := range devices {
		if path := "net/ipv4/conf/" + dev + "/proxy_arp"; len(devices) > 1 && (thisHost{}).Read("sys/"+path) == "1" {
			name := strings.ReplaceAll(path, "/", ".")
			out = append(out, finding(hostAdvice, "proxy ARP", "sysctl "+name+"=0",
				"%s = 1: the kernel may answer for addresses that another node announces", name))
		}
	}
	return out
}
