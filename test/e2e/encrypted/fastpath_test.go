package encrypted

import (
	"errors"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// TestGrantOfCachedConnection: a device's connection ends with its grant, while the backend's node has it cached.
func TestGrantOfCachedConnection(t *testing.T) {
	for _, program := range []string{"wg-quick", "wg", "wireguard-go"} {
		needs.Program(t, program)
	}
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: deviceNodefile, Encrypt: true})
	s.CountSlowPath("node2")
	far := s.Workload(2, "far", "")
	far.Echo(7)
	laptop := newStockDevice(s, "laptop", "192.168.1.50")
	s.Shell("node1", "umask 077; nodectl device add laptop --network pods >"+laptop.link+".conf")
	defer laptop.must("wg-quick down ./$link.conf || ! ip link show $link")
	laptop.up()

	conn := laptop.Chat(0, far.Addr+":7")
	defer conn.Reset()
	s.Takes(conn, "node2", scenario.PastRules, true)
	key := s.Match(s.Run("node1", "nodectl device ls -o json"), `"publicKey": "(.*)"`)
	s.Run("node1", "nodectl device add laptop --network back --public-key "+key)
	s.Eventually("the connection ends", devicePatience, func() error {
		if conn.Err() == nil {
			return errors.New("it is open")
		}
		return nil
	})
}
