package publish

import (
	"maps"
	"slices"
	"strings"

	"nodenet/daemon/controller/publish/sockets"
)

// reservers are programs that bind a published port only so that no other program
// gets it: Podman's monitor, after the container is attached, and nerdctl, before.
var reservers = []string{"conmon", "nerdctl", "podman"}

// servers take what arrives, even if it does not look so. systemd starts a server when something
// arrives. Docker binds the ports of containers on its own bridges, whose packets the kernel translates.
var servers = []string{"systemd", "dockerd", "docker-proxy"}

// use is what is known of a socket that has one of our ports. It is remembered,
// because finding out takes long.
type use uint8

const (
	served   use = iota + 1 // a program takes what arrives
	reserves                // one of reservers has it
	ignored                 // nobody has taken what arrived so far
	unprobed                // it counts as served
)

// probing says whether a search may connect to an unknown program. Only commands may.
type probing bool

const (
	passive probing = false
	active  probing = true
)

// ownerSearch returns the owners of sockets by inode. It searches at the first call.
type ownerSearch func() map[uint32]string

// reserved reports whether a socket only reserves its port. Its packets may go
// elsewhere then. Other programs than reservers are recognised by what they do:
// nobody takes what arrives.
func (ps *Ports) reserved(s sockets.Socket, owners ownerSearch, mode probing) bool {
	ps.mu.Lock()
	u := ps.uses[s.Inode]
	ps.mu.Unlock()
	switch {
	case u == 0, u == unprobed && mode == active:
		u = ps.useOf(s, owners()[s.Inode], mode)
	case u == ignored && s.Waiting == 0 && ps.emptied(s):
		u = served
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if known := ps.uses[s.Inode]; u == unprobed && known != 0 { // a command has probed it meanwhile
		u = known
	}
	ps.uses[s.Inode] = u
	return u == reserves || u == ignored
}

// emptied reports whether a socket's queue is empty now. The listing that s is from may be older than the probe that
// filled the queue: a probe takes a second, and several searches can run at once.
func (ps *Ports) emptied(s sockets.Socket) bool {
	bound, _ := ps.Sockets.Bound() // after an error the next search decides
	return slices.Contains(bound, s)
}

func (ps *Ports) useOf(s sockets.Socket, owner string, mode probing) use {
	switch program, _, _ := strings.Cut(owner, " "); {
	case slices.Contains(reservers, program):
		return reserves
	case slices.Contains(servers, program):
	case mode == passive && s.Waiting == 0: // with something in the queue, Ignored sends nothing
		return unprobed
	case ps.Sockets.Ignored(s):
		return ignored
	}
	return served
}

// forgetClosed drops what is known of sockets that are closed.
func (ps *Ports) forgetClosed(bound []sockets.Socket) {
	open := make(map[uint32]bool, len(bound))
	for _, s := range bound {
		open[s.Inode] = true
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	maps.DeleteFunc(ps.uses, func(inode uint32, _ use) bool { return !open[inode] })
}
