package overlay

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"nodenet/internal/base/hostaddr"
	"nodenet/overlay/host"
)

// At boot nodenet starts before Docker, libvirt and most scripts. If it enabled forwarding in their place, Docker would
// not set its policy FORWARD DROP, and nodenet could not tell that the host is meant to route. Such a program may
// come at any time, so nodenet forwards without the sysctl that the program tests and sets:
//
//	        nodenet sets                           and leaves at 0
//	IPv4    conf/default and each link's switch    ip_forward
//	IPv6    conf/all and its own links' switches   conf/default

// leftToOthers has the last column, by the host's switch.
var leftToOthers = map[string]string{
	host.Forwarding4: host.Forwarding4,
	host.Forwarding6: host.DefaultForwarding6,
}

// forwardingUse is an entry of forwarding.json. Unlike those of sysctl.json, it holds for all boots.
type forwardingUse struct {
	// Shared means that nodenet leaves the sysctl to other programs.
	Shared bool `json:"shared,omitempty"`
	// Without are the links that had an address at the installation, while forwarding was off.
	Without []string `json:"without,omitempty"`
}

func forwardingUses(dir string) former[forwardingUse] {
	return former[forwardingUse]{dir, "forwarding.json", "use of forwarding"}
}

// noteForwardingUse updates that file when the daemon starts, before sysctl.json loses the entries of earlier boots.
// It returns the switches that are left to other programs.
func noteForwardingUse(dir string) (shared []string, _ error) {
	uses, errUses := forwardingUses(dir).load()
	earlier, errEarlier := sysctlsIn(dir).load()
	changes, errChanges := sysctlsIn(dir).current()
	if err := errors.Join(errUses, errEarlier, errChanges); err != nil {
		return nil, err
	}
	for path := range leftToOthers {
		use, known := uses[path]
		// Unless the switch is shared, an earlier release has set it.
		upgraded := earlier[path].Set != "" || known && path == host.Forwarding4
		switch {
		case isOn(path):
			use.Shared = use.Shared || !forwardingBy(path, changes).TurnedOn
		case upgraded && host.DockerInstalled(): // the host may depend on having booted without Docker's policy
		default:
			use.Shared = true
			if !known {
				use.Without = addressedLinks(path == host.Forwarding6)
			}
		}
		uses[path] = use
		if use.Shared {
			shared = append(shared, path)
		}
	}
	return shared, forwardingUses(dir).save(uses)
}

func addressedLinks(v6 bool) (names []string) {
	addrs, _ := hostaddr.List() // a link that is missed only keeps forwarding on after a cleanup
	for _, a := range addrs {
		if !a.IP().IsGlobalUnicast() || a.IP().Is6() != v6 {
			continue
		}
		if l, err := net.InterfaceByIndex(a.Link); err == nil && !slices.Contains(names, l.Name) {
			names = append(names, l.Name)
		}
	}
	return names
}

// shareForwarding returns the sysctls of a plan that leaves some switches to other programs.
func shareForwarding(planned []Sysctl, shared []string) []Sysctl {
	if len(shared) == 0 {
		return planned
	}
	out := slices.Clone(planned)
	for i, s := range out {
		switch {
		case !slices.Contains(shared, s.Path):
		case s.Path == host.Forwarding4:
			out[i].Path = host.DefaultForwarding4
			out[i].Before = host.Forwarding4 // on a router, the links' switches are the administrator's
		default:
			out[i].Keep = host.DefaultForwarding6
		}
	}
	return out
}

// completeIPv6 writes conf/all again when the other program has set conf/default. Docker omits that because it finds the
// value 1, so the links that were created in between, such as its own bridge, would not act as routers.
func (o *Overlay) completeIPv6(obs *Observed) error {
	o.mu.Lock()
	arrived := obs.Switches.IPv6 && !o.observed.Switches.IPv6
	o.mu.Unlock()
	if !arrived || !slices.Contains(o.shared, host.Forwarding6) || obs.Sysctls[host.Forwarding6] != "1" {
		return nil
	}
	return o.kernel.SetSysctl(Sysctl{Path: host.Forwarding6, Value: "1"})
}

// keeping is held while the kernel has changed a Sysctl.Keep, which would look like the work of another program.
var keeping sync.Mutex

// setByOthers reports whether another program has turned a switch on.
func setByOthers(path string) bool {
	keeping.Lock()
	defer keeping.Unlock()
	return isOn(leftToOthers[path])
}

// writeSysctl changes a setting in the calling thread's network namespace.
func writeSysctl(s Sysctl) error {
	write := func(path, value string) error { return os.WriteFile(sysctlFile(path), []byte(value), 0) }
	switch {
	case s.Path == host.DefaultForwarding4:
		// The default shows that the links are done. The second round is for those that were created meanwhile.
		if err := setLinksForwarding(s.Value); err != nil {
			return err
		}
		return errors.Join(write(s.Path, s.Value), setLinksForwarding(s.Value))
	case s.Keep != "":
		keeping.Lock()
		defer keeping.Unlock()
		kept := readSysctl(s.Keep)
		return errors.Join(write(s.Path, s.Value), write(s.Keep, kept))
	}
	return write(s.Path, s.Value)
}

// setLinksForwarding sets the IPv4 switch of each link, as a change of ip_forward would.
func setLinksForwarding(value string) error {
	dir := sysctlFile("net/ipv4/conf")
	links, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	for _, l := range links {
		if l.Name() == "all" || l.Name() == "default" {
			continue
		}
		err := os.WriteFile(filepath.Join(dir, l.Name(), "forwarding"), []byte(value), 0)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
