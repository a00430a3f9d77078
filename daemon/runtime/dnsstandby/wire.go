// Package dnsstandby answers the DNS queries of a node's workloads while its daemon is stopped or frozen.
//
//	daemon: Link ── sockets, changes of the view, heartbeats ──► Process, in a unit of its own
//
// Both processes hold the same sockets: those in Docker's containers, and those of the resolver's address. The standby
// reads them only while the heartbeats are missing, so it adds nothing to the path of a query. See
// docs/internals/decisions/0014-container-dns.md.
package dnsstandby

import (
	"encoding/gob"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/daemon/runtime/docker/dnsproxy"
	"nodenet/dns"
	"nodenet/dns/precedence"
)

// Unit is the standby's.
const Unit = "nodenet-dns-standby.service"

const (
	heartbeat = 250 * time.Millisecond
	// The standby takes over after this silence of a daemon that is still connected.
	frozenAfter = 3 * heartbeat
	// Queries wait for this long for the next daemon, which has all names, and the blocklists.
	restartTime = 3 * time.Second
	// ioTime limits each write, and the wait for the standby's first messages.
	ioTime = 2 * time.Second
)

// The names of descriptors begin with one of these prefixes.
const (
	ProxySockets    = "docker-"
	ResolverSockets = "dns-"
)

// message is what either process sends. Any is a heartbeat. The next release's daemon must be able to read those of
// the standby, and the standby its Quit.
type message struct {
	// Descriptor names one that comes with the message. The standby returns all that it has to a new daemon.
	Descriptor string
	// Ready ends that list, and comes with the last Settings. With Outdated, the standby's program has been replaced.
	Ready, Outdated bool

	Drop     string
	Settings *Settings
	Names    *Names
	// The daemon ends with one of these two.
	Stops, Restarts bool
	Quit            bool
}

// Settings describe the node and its workloads.
type Settings struct {
	dns.Outline
	Self       string // the node's ID
	Resolver   netip.Addr
	Peers      []netip.Addr // of the fallback resolvers
	Servers    []netip.Addr // of the host
	OfDocker   []netip.Addr // that its containers have after the resolver's address
	Namespaces []string     // of the networks
	Clients    map[netip.Addr]Client
	Partial    bool // see ClientsOf
	Sandboxes  map[string]Sandbox
}

// Client is a workload of the node.
type Client struct {
	precedence.Client
	Confined bool // it has only internal networks
}

// Sandbox has the results of dnsproxy.Containers.
type Sandbox struct {
	Address netip.Addr
	Policed []netip.Addr
	Facts   *dnsproxy.Facts // without Names
}

// Names is a change of the cluster's names.
type Names struct {
	Complete bool // all earlier ones end
	Holders  precedence.Change
	// Services are by NAME.NAMESPACE. One without an address is headless or external.
	Services map[string][]netip.Addr
	Removed  []string // of the services
	// Statics are the static records and private routes. They replace the earlier ones if HasStatics is set.
	Statics    map[string][]netip.Addr
	HasStatics bool
}

// descriptor is a file that Go's poller does not watch, so that a packet wakes only the process that reads it.
type descriptor int

// duplicate keeps the low numbers free for libraries that use select(2).
func duplicate(fd int) (descriptor, error) {
	high, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 1024)
	return descriptor(high), os.NewSyscallError("fcntl", err)
}

func duplicateOf(c syscall.RawConn) (d descriptor, err error) {
	closed := c.Control(func(fd uintptr) { d, err = duplicate(int(fd)) })
	return d, errors.Join(closed, err)
}

// file returns a copy, which the caller closes.
func (d descriptor) file(name string) (*os.File, error) {
	fd, err := duplicate(int(d))
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

func (d descriptor) close() { _ = unix.Close(int(d)) } // nothing was written to it

// descriptors are by name.
type descriptors map[string]descriptor

func (ds descriptors) put(name string, d descriptor) {
	ds.drop(name)
	ds[name] = d
}

func (ds descriptors) drop(name string) {
	if d, has := ds[name]; has {
		d.close()
		delete(ds, name)
	}
}

// conn carries messages. One goroutine may send, and one receive.
type conn struct {
	socket   *net.UnixConn
	encoder  *gob.Encoder
	decoder  *gob.Decoder
	rights   []byte // go with the next write
	received []descriptor
}

func newConn(socket *net.UnixConn) *conn {
	c := &conn{socket: socket}
	c.encoder = gob.NewEncoder(c)
	c.decoder = gob.NewDecoder(c)
	return c
}

// Write implements io.Writer.
func (c *conn) Write(b []byte) (int, error) {
	if err := c.socket.SetWriteDeadline(time.Now().Add(ioTime)); err != nil {
		return 0, err
	}
	n, _, err := c.socket.WriteMsgUnix(b, c.rights, nil)
	c.rights = nil
	if err != nil || n == len(b) {
		return n, err
	}
	more, err := c.socket.Write(b[n:])
	return n + more, err
}

// Read implements io.Reader. A read of a stream ends with the first write that has descriptors.
func (c *conn) Read(b []byte) (int, error) {
	control := make([]byte, unix.CmsgSpace(4))
	n, length, _, _, err := c.socket.ReadMsgUnix(b, control)
	if err != nil || length == 0 {
		return max(n, 0), err
	}
	messages, err := unix.ParseSocketControlMessage(control[:length])
	if err != nil {
		return n, err
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	for _, fd := range fds {
		d, errCopy := duplicate(fd)
		descriptor(fd).close()
		if errCopy != nil {
			return n, errCopy
		}
		c.received = append(c.received, d)
	}
	return n, err
}

func (c *conn) send(m message) error { return c.encoder.Encode(m) }

func (c *conn) sendDescriptor(name string, d descriptor) error {
	c.rights = unix.UnixRights(int(d))
	return c.send(message{Descriptor: name})
}

// receive returns the next message, and its descriptor if it names one.
func (c *conn) receive() (m message, d descriptor, _ error) {
	if err := c.decoder.Decode(&m); err != nil || m.Descriptor == "" {
		return m, 0, err
	}
	if len(c.received) == 0 {
		return m, 0, errors.New("descriptor " + m.Descriptor + " is missing: too many files are open")
	}
	d = c.received[0]
	c.received = c.received[1:]
	return m, d, nil
}

// close is for the goroutine that receives.
func (c *conn) close() {
	c.socket.Close()
	for _, d := range c.received {
		d.close()
	}
	c.received = nil
}
