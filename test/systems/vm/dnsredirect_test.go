package vm

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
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
		redirect := dnsredirect.Redirect{UDP: 5353, TCP: 5353, Lease: time.Hour}
		fallback := dnsredirect.Fallback{Resolver: netip.MustParseAddr("10.96.0.10"), Interface: "eth0", Except: []string{"db."}}
		if err := errors.Join(redirect.Apply(), fallback.Apply(), redirect.Apply(), fallback.Apply()); err != nil {
			return err
		}
		if lease := (dnsredirect.Lease{Socket: socket}); !lease.Renew() {
			return errors.New("the lease was not renewed")
		}
		client, err := net.Dial("udp4", dnsredirect.Embedded.String())
		if err != nil {
			return err
		}
		defer client.Close()
		_, errSend := client.Write([]byte("query"))
		_ = socket.SetReadDeadline(time.Now().Add(soon))
		_, errReceive := socket.Read(make([]byte, 8))
		return errors.Join(errSend, errReceive, dnsredirect.Redirect{}.Apply(), dnsredirect.Remove())
	})
	if err != nil {
		t.Fatal(err)
	}
}
