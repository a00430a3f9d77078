package node

import (
	"cmp"
	"fmt"
	"path/filepath"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/publish"
	"nodenet/daemon/hostchange"
	"nodenet/daemon/statedir"
	"nodenet/gossip/identity"
	"nodenet/internal/health"
	"nodenet/spec"
)

// This file has the ports between the nodes: those that a cluster has chosen, and those that other programs had first.

const portOwnersFile = "port-owners.json"

// savedChoices returns those of the cluster in a state directory. Only root can read them.
func savedChoices(dir string) config.Choices {
	if c, err := identity.LoadCluster(dir); err == nil {
		return config.Choices{Ports: c.Ports, Ranges: c.Ranges}
	}
	return config.Choices{}
}

// followChoices gives the configuration the ports and ranges of the cluster that was just opened. A cluster that the daemon
// has created, and that never had a peer, still gives way if its membership port is taken.
func (n *Node) followChoices() error {
	if c := n.cluster; c.Provisional && len(c.Peers) == 0 && c.Ports == (config.Ports{}) {
		if ports, notices := hostchange.ChoosePorts(n.Config); ports.Gossip != 0 {
			n.Log.Info("default ports are taken", "notices", notices)
			c.Ports = ports
			if err := c.Save(n.dir); err != nil {
				return err
			}
		}
	}
	if n.cluster.Ports == n.Config.Cluster.Chosen && n.cluster.Ranges == n.Config.Cluster.ChosenRanges {
		return nil
	}
	cfg, inputs, err := loadWithInputs(n.opts)
	if err != nil {
		return err
	}
	*n.Config = *cfg
	n.inputs = inputs
	return n.host.await() // its result has the service range
}

// portsStatus shows the ports to open in firewalls, if they are not the default ones.
func (n *Node) portsStatus() (r health.Report) {
	if c := &n.Config.Cluster; c.Chosen != (config.Ports{}) {
		r.Summary = fmt.Sprintf("membership %d, cluster state %d, VXLAN %d", c.GossipPort, c.SyncPort,
			cmp.Or(c.Chosen.Tunnel, spec.DefaultTunnelPort))
	}
	return r
}

// HandoverStopped does what the daemon does for api.PathHandover, while it does not run.
func HandoverStopped(o Options, q api.Handover) ([]api.PortOwner, error) {
	cfg, err := loadConfig(o)
	if err != nil {
		return nil, err
	}
	lock, err := statedir.Open(cfg.Node.StateDir)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	return publish.HandoverStopped(filepath.Join(cfg.Node.StateDir, portOwnersFile), q)
}
