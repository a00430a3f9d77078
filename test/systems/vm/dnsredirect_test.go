package vm

import (
	"errors"
	"fmt"
	"net"
	"os/exec"
	"testing"
	"time"

	"nodenet/internal/base/netns"
	"nodenet/lb/dnsredirect"
)

// TestSystemDNSRedirect: this kernel has all that the rules in Docker's containers need.
func TestSystemDNSRedirect(t *testing.T) {
	err := netns.Alone(func() error {
		if out, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		socket, err := net.ListenUDP("udp4", &net.UDPAddr{IP: dnsredirect.Embedded.Addr().AsSlice(), Port: 5353})
		if err != nil {
			return err
		}
		defer socket.Close()
		redirect := dnsredirect.Redirect{UDP: 5353, TCP: 5353}
		if err := errors.Join(redirect.Apply(), redirect.Apply()); err != nil {
			return err
		}
		if probe := (dnsredirect.Probe{Socket: socket}); !probe.InForce() || !probe.IsDirect() {
			return errors.New("the rules do not drop the probes")
		}
		client, err := net.Dial("udp4", dnsredirect.Embedded.String())
		if err != nil {
			return err
		}
		defer client.Close()
		_, errSend := client.Write([]byte("query"))
		_ = socket.SetReadDeadline(time.Now().Add(soon))
		_, errReceive := socket.Read(make([]byte, 8))
		return errors.Join(errSend, errReceive, dnsredirect.Remove())
	})
	if err != nil {
		t.Fatal(err)
	}
}
