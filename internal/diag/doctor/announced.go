package doctor

import (
	"fmt"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/base/hostaddr"
)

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
		fix := "see `nodectl service show " + strings.ReplaceAll(a.Services[0], "/", ".") +
			"` and docs/services.md about external addresses"
		switch {
		case a.Owner != "" && slices.Contains(hostaddr.IPs(), a.Addr):
			out = append(out, fail(name, fmt.Sprintf("ip address del %s", a.Addr),
				"an interface of this host has it: the kernel answers for it whichever node is elected"))
		case a.Trouble() != "" && a.Owner == "":
			out = append(out, warn(name, fix, "%s", a.Trouble()))
		case a.Trouble() != "":
			out = append(out, fail(name, fix, "%s", a.Trouble()))
		case a.Mine && a.To != "":
			out = append(out, warn(name, "", "%s has it, which gossip does not reach from here", x.view.NodeName(a.To)))
		case a.Mine:
			out = append(out, ok(name, "%s here, on %s", a.State, a.Link))
		default:
			out = append(out, ok(name, "announced by %s", a.Name))
		}
	}
	for dev := range devices {
		if path := "net/ipv4/conf/" + dev + "/proxy_arp"; len(devices) > 1 && (thisHost{}).Read("sys/"+path) == "1" {
			name := strings.ReplaceAll(path, "/", ".")
			out = append(out, warn("proxy ARP", "sysctl "+name+"=0",
				"%s = 1: the kernel may answer for addresses that another node announces", name))
		}
	}
	return out
}
