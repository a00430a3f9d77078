package gray

import "nodenet/test/harness/scenario"

// fault begins to disturb a cluster.
type fault func(*cluster) (repair func())

// Frames between the holder and its successor.
var (
	fromHolder = scenario.Between(1, 2)
	toHolder   = scenario.Between(2, 1)
)

// inSwitch drops the frames that match one of some nft expressions.
func inSwitch(matches ...string) fault {
	return func(c *cluster) func() { return c.DropInSwitch(matches...) }
}

func blockTunnel(nodes string) fault {
	return func(c *cluster) func() { return c.DropInSwitch(scenario.Tunnel(nodes, c.mode == encrypted)) }
}

func loseGateway(nodes string) fault { return inSwitch(scenario.Gateway(nodes)...) }

func losePackets(nodes string) fault { return inSwitch(scenario.Loss(nodes)...) }

func breakBondLink(link int) fault { return inSwitch(scenario.BondLink("node1", link)) }

func flapLink(c *cluster) func() { return c.FlapLink(1) }

func fillConntrack(c *cluster) func() { return c.FillConntrack(1) }

// starveDaemons gives each daemon a twentieth of the time, as on a busy machine.
func starveDaemons(c *cluster) func() {
	var resumers []func()
	for i := 1; i <= size; i++ {
		resumers = append(resumers, scenario.Throttle(c.Lab.Node(i).Proc.PID))
	}
	resumeAll := func() {
		for _, resume := range resumers {
			resume()
		}
	}
	c.T().Cleanup(resumeAll)
	return resumeAll
}

func hangBackend(c *cluster) func() { return c.backends[0].hang() }
