package sockets

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Abort ends the TCP and UDP connections of the calling thread's network namespace whose peers are gone, like `ss -K`.
// A later write fails with ECONNABORTED for TCP, and EDESTADDRREQ for UDP.
func Abort(gone func(peer netip.Addr) bool) error {
	c, err := netlink.Dial(unix.NETLINK_INET_DIAG, nil)
	if err != nil {
		return fmt.Errorf("list the host's sockets: %w", err)
	}
	defer c.Close()
	var errs []error
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		for _, proto := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			msgs, err := dump(c, family, proto, openStates&^(1<<stateListen))
			errs = append(errs, err)
			for _, m := range msgs {
				if len(m.Data) >= diagMessageLen && gone(peerOf(m.Data).Addr()) {
					errs = append(errs, destroy(c, proto, m.Data))
				}
			}
		}
	}
	return errors.Join(errs...)
}

// destroy ends the socket of a struct inet_diag_msg, unless it has ended already.
func destroy(c *netlink.Conn, proto uint8, diag []byte) error {
	req := make([]byte, diagRequestLen)
	req[0] = diag[0] // the family
	req[1] = proto
	copy(req[8:], diag[4:]) // struct inet_diag_sockid
	_, err := c.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.SOCK_DESTROY, Flags: netlink.Request | netlink.Acknowledge}, Data: req})
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESTALE) {
		return nil
	}
	return err
}
