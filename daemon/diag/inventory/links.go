package inventory

import (
	"slices"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/overlay"
)

// workloadsBy returns the names of this node's workloads by the host's end of their link,
// and those of all nodes by MAC.
func workloadsBy(v *state.View) (port, mac map[string]string) {
	port, mac = map[string]string{}, map[string]string{}
	for e := range v.Endpoints() {
		name := e.FullName()
		if e.MAC != "" {
			mac[e.MAC] = name
		}
		if e.HostIf != "" && e.Owner == v.Self {
			port[e.HostIf] = name
		}
	}
	return port, mac
}

// Links lists the host's links and the workloads behind them.
func Links(v *state.View, o *overlay.Overlay) ([]api.Link, error) {
	links, err := o.ListLinks()
	if err != nil {
		return nil, err
	}
	fdb, err := o.FDB()
	port, mac := workloadsBy(v)
	for i := range links {
		l := &links[i]
		if w := port[l.Name]; w != "" {
			l.Behind = []string{w}
			continue
		}
		for _, e := range fdb {
			if e.Port == l.Name && e.How == "learned" && !slices.Contains(l.Behind, named(mac, e.MAC)) {
				l.Behind = append(l.Behind, named(mac, e.MAC))
			}
		}
	}
	return links, err
}

// FDB lists which MAC is behind which port, with the workload that has it.
func FDB(v *state.View, o *overlay.Overlay) ([]api.FDBEntry, error) {
	entries, err := o.FDB()
	_, mac := workloadsBy(v)
	for i := range entries {
		entries[i].Workload = mac[entries[i].MAC]
	}
	return entries, err
}

// named returns the workload that has a MAC, or the MAC.
func named(workloads map[string]string, mac string) string {
	if w := workloads[mac]; w != "" {
		return w
	}
	return mac
}
