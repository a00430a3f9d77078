package overlay

import (
	"slices"

	"nodenet/overlay/host"
)

// hostSysctls plans the settings of the host as a whole. They are as few as
// can be:
//   - ip_forward: without it nothing passes between bridge and underlay.
//   - conf/all/send_redirects: a device sends redirects when either its own
//     value or the one of "all" is set, so that 0 on the bridges needs 0 in
//     "all". Other devices keep their own value and their behaviour.
//   - nf_conntrack_tcp_be_liberal: a segment outside the window would count as invalid and
//     pass untranslated. The client, which does not know the backend, would reset it.
//   - nf_conntrack_tcp_timeout_close_wait: as with kube-proxy, a half-closed connection keeps its
//     translation for an hour instead of a minute.
//   - IPv6 forwarding, where a network has IPv6. A host that forwards does not
//     heed router advertisements any more, with accept_ra 1; an underlay device
//     that did until now goes on by 2.
func (d *deriver) hostSysctls() {
	var v4, v6 bool
	for i := range d.v.Networks {
		n := &d.v.Networks[i]
		v4 = v4 || n.Prefix.Addr().Is4()
		v6 = v6 || n.HasIPv6()
	}
	d.p.Sysctls = append(d.p.Sysctls, Sysctl{Path: "net/netfilter/nf_conntrack_tcp_be_liberal", Value: "1"})
	d.p.Sysctls = append(d.p.Sysctls,
		Sysctl{Path: "net/netfilter/nf_conntrack_tcp_timeout_close_wait", Value: "3600", From: "60"})
	if v4 {
		d.p.underlay = d.l.UnderlayDev
		d.p.Sysctls = append(d.p.Sysctls,
			Sysctl{Path: host.Forwarding4, Value: "1"},
			Sysctl{Path: "net/ipv4/conf/all/send_redirects", Value: "0"})
	}
	if v6 {
		if d.l.UnderlayDev != "" {
			d.p.Sysctls = append(d.p.Sysctls, Sysctl{Path: "net/ipv6/conf/" + d.l.UnderlayDev + "/accept_ra",
				Value: "2", From: "1", Before: host.Forwarding6})
		}
		d.p.Sysctls = append(d.p.Sysctls, Sysctl{Path: host.Forwarding6, Value: "1"})
	}
}

// sysctlLog keeps the values of the host's sysctls before the first change of a boot, by path.
type sysctlLog struct{ former[sysctlChange] }

func sysctlsIn(dir string) sysctlLog {
	return sysctlLog{former[sysctlChange]{dir, "sysctl.json", "sysctls"}}
}

// sysctlChange is an entry of sysctl.json.
type sysctlChange struct {
	Before string `json:"before"`
	Set    string `json:"set"`
	Boot   string `json:"boot,omitempty"` // empty: of a release that did not note it
	// Without are the links that had an address before forwarding was turned on, and so do without it.
	Without []string `json:"without,omitempty"`
	// Kept is Sysctl.Keep.
	Kept string `json:"kept,omitempty"`
	// NoRedirects means that acceptRedirects was off before ip_forward was turned on.
	NoRedirects bool `json:"noRedirects,omitempty"`
}

// acceptRedirects is turned on by the kernel whenever ip_forward is turned off.
const acceptRedirects = "net/ipv4/conf/all/accept_redirects"

// current returns the changes of this boot. One without a boot counts, unless the host's own
// settings have the same value: then nodenet has found it so at the last boot.
func (s sysctlLog) current() (map[string]sysctlChange, error) {
	changes, err := s.load()
	for path, ch := range changes {
		switch {
		case ch.Boot == host.Boot():
		case ch.Boot == "" && host.Configured(path) != ch.Set:
			ch.Boot = host.Boot()
			changes[path] = ch
		default:
			delete(changes, path)
		}
	}
	return changes, err
}

// record saves the present value of each host sysctl that the plan is about
// to change for the first time in this boot, and drops those of other boots.
func (s sysctlLog) record(p *Plan, obs *Observed) error {
	todo := slices.DeleteFunc(slices.Clone(p.Sysctls), func(c Sysctl) bool {
		return c.Dev != "" || !c.applies(obs.Sysctls)
	})
	if s.dir == "" || len(todo) == 0 {
		return nil
	}
	changes, err := s.current()
	if err != nil {
		return err
	}
	for _, c := range todo {
		if _, done := changes[c.Path]; done {
			continue
		}
		ch := sysctlChange{Before: obs.Sysctls[c.Path], Set: c.Value, Boot: host.Boot(), Kept: c.Keep}
		ch.NoRedirects = c.Path == host.Forwarding4 && obs.Switches.NoRedirects
		for _, a := range obs.HostAddrs {
			if v4 := a.Prefix.Addr().Is4(); c.Path == host.Forwarding4 && v4 || c.Path == host.Forwarding6 && !v4 {
				ch.Without = append(ch.Without, a.Dev)
			}
		}
		changes[c.Path] = ch
	}
	return s.save(changes)
}
