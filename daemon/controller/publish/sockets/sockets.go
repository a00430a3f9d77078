// Package sockets lists the sockets of this host that wait for packets, and its connections.
package sockets

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Socket is a socket of this host that waits for packets on a port: a TCP
// or SCTP one that listens, or a UDP one without a peer.
type Socket struct {
	Proto string // "tcp", "udp" or "sctp"
	At    netip.AddrPort
	V6    bool // IPv6 only: no packet of IPv4 gets there
	Inode uint32
	// Waiting is more than 0 while something has arrived that nobody has taken:
	// connections, or bytes of datagrams. Of SCTP it is not known.
	Waiting uint32
	Backlog uint32 // of a TCP listener: it drops new connections while more than this wait
	Link    uint32 // index of the interface that it is bound to; 0: none
	User    uint32 // whose socket it is; of SCTP not known
}

// Collides reports whether the socket keeps another one of its protocol from binding an address. A wildcard there
// is for both IP versions, as in package net.
func (s Socket) Collides(at netip.AddrPort) bool {
	has, want := s.At.Addr(), at.Addr().Unmap().WithZone("")
	return s.At.Port() == at.Port() && (has == want || !want.IsValid() || want.IsUnspecified() ||
		has.IsUnspecified() && (has.Is4() == want.Is4() || has.Is6() && !s.V6))
}

// Host lists the host's sockets and their processes.
type Host interface {
	// Bound lists the sockets of the calling thread's network namespace.
	Bound() ([]Socket, error)
	// Owners names the processes that have sockets, "nginx (pid 812)", by inode. A socket is left out if
	// this process may see none. One search reads all descriptors of all processes, so ask for all at once.
	Owners(inodes ...uint32) map[uint32]string
	// Own returns the inodes of this very process's sockets. It reads all its descriptors, and each network adds some.
	Own() map[uint32]bool
	// Ignored reports whether nobody takes what arrives at a socket.
	Ignored(Socket) bool
}

// Kernel uses sock_diag(7), and for SCTP the files of its module under /proc. Only sockets in a waiting state
// are listed, so the cost does not
// grow with the connections of the host.
type Kernel struct{}

const (
	sockDiagByFamily = 20 // SOCK_DIAG_BY_FAMILY
	diagV6Only       = 11 // INET_DIAG_SKV6ONLY
	allStates        = 1<<13 - 1
	stateFinWait2    = 5  // TCP_FIN_WAIT2
	stateTimeWait    = 6  // TCP_TIME_WAIT
	stateClose       = 7  // TCP_CLOSE, of UDP: not connected
	stateListen      = 10 // TCP_LISTEN
	diagRequestLen   = 56 // struct inet_diag_req_v2
	diagMessageLen   = 72 // struct inet_diag_msg

	openStates = allStates &^ (1<<stateTimeWait | 1<<stateClose)
)

func (Kernel) Bound() ([]Socket, error) {
	c, err := netlink.Dial(unix.NETLINK_INET_DIAG, nil)
	if err != nil {
		return nil, fmt.Errorf("list the host's sockets: %w", err)
	}
	defer c.Close()
	var out []Socket
	for _, q := range []struct {
		family, proto uint8
		state         uint
		name          string
	}{
		{unix.AF_INET, unix.IPPROTO_TCP, stateListen, "tcp"},
		{unix.AF_INET6, unix.IPPROTO_TCP, stateListen, "tcp"},
		{unix.AF_INET, unix.IPPROTO_UDP, stateClose, "udp"},
		{unix.AF_INET6, unix.IPPROTO_UDP, stateClose, "udp"},
	} {
		msgs, err := dump(c, q.family, q.proto, 1<<q.state)
		if errors.Is(err, unix.ENOENT) {
			continue // a kernel without this family or without udp_diag
		}
		if err != nil {
			return nil, fmt.Errorf("list the host's %s sockets: %w", q.name, err)
		}
		for _, m := range msgs {
			if s, ok := parseDiag(m.Data, q.name); ok {
				out = append(out, s)
			}
		}
	}
	list, err := sctpSockets(sctpEndpoints)
	return append(out, list...), err
}

// dump lists the sockets whose states have a bit in states.
func dump(c *netlink.Conn, family, proto uint8, states uint32) ([]netlink.Message, error) {
	req := make([]byte, diagRequestLen)
	req[0], req[1] = family, proto
	binary.NativeEndian.PutUint32(req[4:], states)
	return c.Execute(netlink.Message{
		Header: netlink.Header{Type: sockDiagByFamily, Flags: netlink.Request | netlink.Dump}, Data: req})
}

// OpenTCP lists the TCP sockets of the calling thread's network namespace that listen, or may still carry data.
func OpenTCP(yield func(local, peer netip.AddrPort)) error {
	return eachTCP(openStates, yield)
}

// EstablishedTCP is OpenTCP for established connections.
func EstablishedTCP(yield func(local, peer netip.AddrPort)) error {
	return eachTCP(1<<unix.BPF_TCP_ESTABLISHED, yield)
}

func eachTCP(states uint32, yield func(local, peer netip.AddrPort)) error {
	c, err := netlink.Dial(unix.NETLINK_INET_DIAG, nil)
	if err != nil {
		return fmt.Errorf("list TCP sockets: %w", err)
	}
	defer c.Close()
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		msgs, err := dump(c, family, unix.IPPROTO_TCP, states)
		if err != nil {
			return fmt.Errorf("list TCP sockets: %w", err)
		}
		for _, m := range msgs {
			// In FIN_WAIT2 all data is delivered, and without an inode no process can read more.
			if s, ok := parseDiag(m.Data, "tcp"); ok && (m.Data[1] != stateFinWait2 || s.Inode != 0) {
				yield(s.At, peerOf(m.Data))
			}
		}
	}
	return nil
}

// peerOf returns the other end in a whole struct inet_diag_msg.
func peerOf(diag []byte) netip.AddrPort {
	addr := netip.AddrFrom4([4]byte(diag[24:28]))
	if diag[0] == unix.AF_INET6 {
		addr = netip.AddrFrom16([16]byte(diag[24:40])).Unmap()
	}
	return netip.AddrPortFrom(addr, binary.BigEndian.Uint16(diag[6:]))
}

// parseDiag reads a struct inet_diag_msg with its attributes: family, three
// bytes, ports at 4 and 6, addresses at 8 and 24, the interface at 40, the receive queue at 56,
// user at 64, inode at 68.
func parseDiag(b []byte, proto string) (Socket, bool) {
	if len(b) < diagMessageLen {
		return Socket{}, false
	}
	s := Socket{Proto: proto, Inode: binary.NativeEndian.Uint32(b[68:]), Waiting: binary.NativeEndian.Uint32(b[56:]),
		User: binary.NativeEndian.Uint32(b[64:]), Link: binary.NativeEndian.Uint32(b[40:])}
	if proto == "tcp" {
		s.Backlog = binary.NativeEndian.Uint32(b[60:])
	}
	port := binary.BigEndian.Uint16(b[4:])
	addr := netip.AddrFrom4([4]byte(b[8:12]))
	if b[0] == unix.AF_INET6 {
		addr = netip.AddrFrom16([16]byte(b[8:24])).Unmap()
	}
	s.At = netip.AddrPortFrom(addr, port)
	attrs, _ := netlink.UnmarshalAttributes(b[diagMessageLen:]) // without them it takes IPv4 too
	for _, a := range attrs {
		if a.Type == diagV6Only && len(a.Data) > 0 {
			s.V6 = a.Data[0] != 0
		}
	}
	return s, port != 0
}

// IsRoots reports whether a program of root listens on a TCP port of this host, and none of
// another user.
func IsRoots(port uint16) bool {
	found := false
	list, err := Kernel{}.Bound()
	for _, s := range list {
		if s.Proto == "tcp" && s.At.Port() == port {
			if found = true; s.User != 0 {
				return false
			}
		}
	}
	return found && err == nil
}

func (Kernel) Owners(inodes ...uint32) map[uint32]string {
	owners, missing := map[uint32]string{}, map[uint32]bool{}
	for _, inode := range inodes {
		missing[inode] = true
	}
	procs, _ := filepath.Glob("/proc/[0-9]*")
	self := "/proc/" + strconv.Itoa(os.Getpid()) // first, because systemd has copies of the daemon's sockets
	for _, dir := range append([]string{self}, procs...) {
		owner := ""
		for inode := range socketsOf(dir) {
			if !missing[inode] {
				continue
			}
			if owner == "" {
				name, _ := os.ReadFile(dir + "/comm")
				owner = fmt.Sprintf("%s (pid %s)", strings.TrimSpace(string(name)), filepath.Base(dir))
			}
			owners[inode] = owner
			if delete(missing, inode); len(missing) == 0 {
				return owners
			}
		}
	}
	return owners
}

// Own implements Host.
func (Kernel) Own() map[uint32]bool {
	own := map[uint32]bool{}
	for inode := range socketsOf("/proc/self") {
		own[inode] = true
	}
	return own
}

// CommandHas reports whether a process with a certain first argument holds a socket.
func CommandHas(arg string, inode uint32) bool {
	procs, _ := filepath.Glob("/proc/[0-9]*")
	return slices.ContainsFunc(procs, func(dir string) bool {
		line, _ := os.ReadFile(dir + "/cmdline") // empty: it has ended
		_, args, _ := strings.Cut(string(line), "\x00")
		return strings.HasPrefix(args, arg+"\x00") && slices.Contains(slices.Collect(socketsOf(dir)), inode)
	})
}

// socketsOf returns the inodes of a process's sockets.
func socketsOf(dir string) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		fds, _ := os.ReadDir(dir + "/fd") // none: it is gone, or somebody else's
		for _, fd := range fds {
			to, _ := os.Readlink(dir + "/fd/" + fd.Name()) // empty: closed meanwhile
			number, ok := strings.CutPrefix(to, "socket:[")
			if !ok {
				continue
			}
			inode, err := strconv.ParseUint(strings.TrimSuffix(number, "]"), 10, 32)
			if err == nil && !yield(uint32(inode)) {
				return
			}
		}
	}
}
