package faults

import (
	"net"
	"net/http"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemExplainFaultyServers has IPv4-only listeners: one never reads or closes, and one lacks TLS.
func TestSystemExplainFaultyServers(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: dualStack})
	s.Workload(1, "client", "")
	web := s.Workload(1, "web1", "")
	var mute net.Listener
	must(t, web.Do(func() (err error) { mute, err = net.Listen("tcp4", ":81"); return err }))
	defer mute.Close()
	var plain net.Listener
	must(t, web.Do(func() (err error) { plain, err = net.Listen("tcp4", ":80"); return err }))
	defer plain.Close()
	go func() { _ = http.Serve(plain, http.NotFoundHandler()) }() // it ends with the listener
	s.Until("node1", "nodectl explain --from client web1:81", `^connection +ok +12 of 12 `)

	// The request fails whatever the IP version, so the listener is not the cause.
	s.Want(s.Fail("node1", "nodectl explain --from client https://web1:80/"),
		`^tls +FAIL`, `^listener +warn .* only on 0\.0\.0\.0:80\n +fix: `)

	// A later probe from the same port would need a retransmission.
	s.Gone(scenario.Machine, inWeb+"ss -tn", "CLOSE-WAIT")
}
