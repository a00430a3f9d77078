package sockets

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Explain adds to the error of a socket whose address is in use who has it. Other errors
// stay as they are.
func Explain(err error) error { return explain(Kernel{}, err) }

func explain(h Host, err error) error {
	op, ok := errors.AsType[*net.OpError](err)
	if !ok || !errors.Is(err, unix.EADDRINUSE) {
		return err
	}
	var at netip.AddrPort
	switch a := op.Addr.(type) {
	case *net.TCPAddr:
		at = a.AddrPort()
	case *net.UDPAddr:
		at = a.AddrPort()
	default:
		return err
	}
	bound, berr := h.Bound()
	i := slices.IndexFunc(bound, func(s Socket) bool { return s.Proto == op.Net[:3] && s.Collides(at) })
	if berr != nil || i < 0 {
		return err
	}
	inode := bound[i].Inode
	who := cmp.Or(h.Owners(inode)[inode], "the kernel, or a process that cannot be seen from here")
	return fmt.Errorf("%w by %s", err, who)
}

// IsNodenet reports whether a process, as Host.Owners names it, is one of nodenet's.
func IsNodenet(owner string) bool {
	return strings.HasPrefix(owner, "nodectl (pid ") || strings.HasSuffix(owner, fmt.Sprintf(" (pid %d)", os.Getpid()))
}
