package access

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/base/hostaddr"
	"nodenet/internal/state"
)

// Address is an address of the host, with the length of its subnet.
type Address = hostaddr.Named

// minAge limits how often untrusted clients can cause a read of the host's addresses.
const minAge = 100 * time.Millisecond

// Tracker keeps the Clients of a node while its view and its addresses change. It is safe for concurrent use.
type Tracker struct {
	Node string
	Read func() ([]Address, error) // see hostaddr.ListNamed
	// IsDocker reports whether an interface is one of Docker's own bridges, and DockerSetUp returns Docker.SetUp.
	// Nil: there is no Docker.
	IsDocker    func(link string) bool
	DockerSetUp func() bool
	BGP         BGP
	Refusals    *Refusals // nil: NoteRefusal does nothing

	mu      sync.Mutex
	read    time.Time
	addrs   []Address
	docker  Docker
	view    *state.View
	clients *Clients
}

// For returns the clients at a view. It is the result of the last call if nothing concerns it.
func (t *Tracker) For(v *state.View) *Clients {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.read.IsZero() {
		t.refresh()
	}
	if c := v.Since(t.view); t.clients == nil || c.Trust || c.Networks || c.InNodes(state.NodeRest) {
		t.clients = Derive(v, Host{Node: t.Node, Addrs: t.addrs, Docker: t.docker, BGP: t.BGP})
	}
	t.view = v
	return t.clients
}

// Refresh reads the host's addresses again.
func (t *Tracker) Refresh() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.refresh()
}

// OnNewSubnet reads the host's addresses again for an unknown client, unless that has just happened. It reports
// whether the host has changed and the client is in one of the subnets.
func (t *Tracker) OnNewSubnet(client netip.Addr) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.read) > minAge {
		t.refresh()
	}
	return t.clients == nil && slices.ContainsFunc(t.addrs, func(a Address) bool { return a.Prefix.Contains(client) })
}

func (t *Tracker) refresh() {
	t.read = time.Now()
	if addrs, err := t.Read(); err == nil && !slices.Equal(addrs, t.addrs) { // after an error the last list stays
		t.addrs, t.clients = addrs, nil
	}
	var docker Docker
	for _, a := range t.addrs {
		if t.IsDocker != nil && t.IsDocker(a.Interface) && !slices.Contains(docker.Bridges, a.Interface) {
			docker.Bridges = append(docker.Bridges, a.Interface)
		}
	}
	docker.SetUp = docker.Bridges != nil && t.DockerSetUp()
	if docker.SetUp != t.docker.SetUp || !slices.Equal(docker.Bridges, t.docker.Bridges) {
		t.docker = docker
		t.clients = nil
	}
}
