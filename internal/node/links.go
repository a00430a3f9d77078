package node

import (
	"context"
	"slices"

	"nodenet/api"
)

// workloadsBy returns the names of this node's workloads by the host's end of their link,
// and those of all nodes by MAC.
func (n *Node) workloadsBy() (port, mac map[string]string) {
	port, mac = map[string]string{}, map[string]string{}
	for e := range n.Store.Snapshot().View().Endpoints() {
		name := e.FullName()
		if e.MAC != "" {
			mac[e.MAC] = name
		}
		if e.HostIf != "" && e.Owner == n.Self {
			port[e.HostIf] = name
		}
	}
	return port, mac
}

// links lists the host's links and the workloads behind them.
func (n *Node) links(context.Context) ([]api.Link, error) {
	links, err := n.overlay.ListLinks()
	if err != nil {
		return nil, err
	}
	fdb, err := n.overlay.FDB()
	port, mac := n.workloadsBy()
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

// fdb lists which MAC is behind which port, with the workload that has it.
func (n *Node) fdb(context.Context) ([]api.FDBEntry, error) {
	entries, err := n.overlay.FDB()
	_, mac := n.workloadsBy()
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
