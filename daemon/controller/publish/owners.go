package publish

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"

	"nodenet/daemon/controller/publish/sockets"
	"nodenet/internal/base/atomicfile"
)

// owner is a container or host program that has, or had, a port that nodenet wants. It is stored.
type owner struct {
	Protocol string         `json:"protocol"`
	At       netip.AddrPort `json:"at"`
	V6Only   bool           `json:"v6Only,omitempty"`
	Name     string         `json:"name"`
}

func ownerOf(s sockets.Socket, process string) owner {
	name, _, _ := strings.Cut(process, " (pid ")
	return owner{Protocol: s.Proto, At: s.At, V6Only: s.V6, Name: cmp.Or(name, "a process of this host")}
}

func (o owner) socket() sockets.Socket {
	return sockets.Socket{Proto: o.Protocol, At: o.At, V6: o.V6Only}
}

func (o owner) samePlace(p owner) bool { return o.Protocol == p.Protocol && o.At == p.At }

// owners are the ports that nodenet leaves to others.
type owners struct {
	file string // empty: they end with the daemon

	mu      sync.Mutex
	list    []owner
	saved   []owner
	holders map[sockets.Socket]holder
	wanted  []netip.AddrPort // where this daemon has tried to listen or publish; without an address: on all
}

// want adds an address to wanted. The caller holds the mutex.
func (o *owners) want(at netip.AddrPort) {
	if !slices.Contains(o.wanted, at) {
		o.wanted = append(o.wanted, at)
	}
}

func (o *owners) load() error {
	b, err := os.ReadFile(o.file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(b, &o.saved)
	}
	o.list = slices.Clone(o.saved)
	return err
}

// save writes the list if it has changed. The caller holds the mutex.
func (o *owners) save() error {
	if o.file == "" || slices.Equal(o.list, o.saved) {
		return nil
	}
	b, err := json.Marshal(o.list)
	if err == nil {
		err = atomicfile.Write(o.file, b, 0o600)
	}
	if err != nil {
		return fmt.Errorf("save the owners of ports: %w", err)
	}
	o.saved = slices.Clone(o.list)
	return nil
}

// proxies bind ports for containers, whose own names say more.
var proxies = slices.Concat(reservers, []string{"dockerd", "docker-proxy"})

// remember adds owners to the list. The caller holds the mutex.
func (ps *Ports) remember(live []owner) {
	for _, o := range live {
		switch i := slices.IndexFunc(ps.owners.list, o.samePlace); {
		case i < 0:
			ps.Log.Info("port is left to its owner until `nodectl handover`", "at", o.At, "protocol", o.Protocol, "owner", o.Name)
			ps.owners.list = append(ps.owners.list, o)
		case !slices.Contains(proxies, o.Name):
			ps.owners.list[i] = o
		}
	}
	_ = ps.owners.save() // RunOwners tries again, and logs the error
}

// forgetMoved drops the wildcard address of a program that has single addresses on that port now, as dnsmasq has with
// bind-interfaces. live has all programs on the port. The caller holds the mutex.
func (ps *Ports) forgetMoved(live []owner) {
	ps.owners.list = slices.DeleteFunc(ps.owners.list, func(was owner) bool {
		return was.At.Addr().IsUnspecified() && !slices.ContainsFunc(live, was.samePlace) &&
			slices.ContainsFunc(live, func(o owner) bool {
				return o.Name == was.Name && o.At.Port() == was.At.Port() && !o.At.Addr().IsUnspecified()
			})
	})
}
