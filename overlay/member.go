package overlay

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// Member is a port of a bridge in VLANs of that bridge, or the bridge itself as one of its ports.
type Member struct {
	Dev  string
	Self bool // Dev is the bridge
	spec.VLANs
}

// command adds the member or deletes it, with the verb add or del.
func (m Member) command(verb string) string {
	s := fmt.Sprintf("bridge vlan %s dev %s vid %s", verb, m.Dev, m.VLANs)
	if verb == "add" && m.Native {
		s += " pvid"
	}
	if verb == "add" && m.Untagged {
		s += " untagged"
	}
	if m.Self {
		s += " self"
	}
	return s
}

// has reports whether a port is in a VLAN in the same way.
func has(ports []spec.VLANs, id int, v spec.VLANs) bool {
	return slices.ContainsFunc(ports, func(p spec.VLANs) bool {
		return p.First <= id && id <= p.Last && p.Untagged == v.Untagged && p.Native == v.Native
	})
}

// covers reports whether each VLAN of v is among a port's.
func covers(port []spec.VLANs, v spec.VLANs) bool {
	for id := v.First; id <= v.Last; id++ {
		if !has(port, id, v) {
			return false
		}
	}
	return true
}

// newcomer is what a bridge gives a new port.
var newcomer = []spec.VLANs{{First: 1, Last: 1, Untagged: true, Native: true}}

// members puts a port, or with self a bridge, into its VLANs, and takes it out of all others.
func (d *differ) members(dev string, self bool, want []spec.VLANs) {
	if len(want) == 0 {
		return
	}
	have, there := d.obs.VLANs[dev]
	if d.gone[dev] || !there {
		have = newcomer
	}
	for _, v := range want {
		if m := (Member{dev, self, v}); !covers(have, v) {
			d.plus("vlan", m.command("add"), func(k Kernel) error { return k.AddMember(m) })
		}
	}
	for _, v := range have {
		if m := (Member{dev, self, v}); !slices.ContainsFunc(want, func(w spec.VLANs) bool { return w.First <= v.First && v.Last <= w.Last }) {
			d.plus("vlan", m.command("del"), func(k Kernel) error { return k.DelMember(m) })
		}
	}
}

// planned puts the links of the plan into their VLANs.
func (d *differ) planned() {
	for _, l := range d.p.Links {
		var all []spec.VLANs
		self := false
		for _, m := range d.p.Members {
			if m.Dev == l.Name {
				all, self = append(all, m.VLANs), m.Self
			}
		}
		d.members(l.Name, self, all)
	}
}

func (k *netlinkKernel) AddMember(m Member) error {
	l, err := k.h.LinkByName(m.Dev)
	if err != nil {
		return unlessGone(err)
	}
	last := uint16(m.Last)
	if m.Last == m.First {
		last = 0 // the kernel knows no ranges of one, and none with Native
	}
	return k.h.BridgeVlanAddRange(l, uint16(m.First), last, m.Native, m.Untagged, m.Self, !m.Self)
}

func (k *netlinkKernel) DelMember(m Member) error {
	l, err := k.h.LinkByName(m.Dev)
	if err != nil {
		return unlessGone(err)
	}
	return k.h.BridgeVlanDel(l, uint16(m.First), false, false, m.Self, !m.Self)
}

// enter makes the host's end of an interface a port of its bridge in its VLANs, before frames can pass.
func (k *netlinkKernel) enter(i *spec.Interface) error {
	if len(i.VLANs) == 0 {
		return nil
	}
	if err := k.SetLink(link.Link{Name: i.HostIf, Master: i.Bridge}); err != nil {
		return err
	}
	d := differ{obs: &Observed{}}
	d.members(i.HostIf, false, i.VLANs)
	for _, o := range d.add {
		if err := o.do(k); err != nil {
			return fmt.Errorf("%s: %w", o.text, err)
		}
	}
	return nil
}

// vlansOf returns the VLANs of the ports of all bridges that separate them, and of these bridges, by name. Kernels without
// VLAN filtering have none.
func (k *netlinkKernel) vlansOf(links []netlink.Link) (map[string][]spec.VLANs, error) {
	filters := map[int]bool{}
	for _, l := range links {
		if br, ok := l.(*netlink.Bridge); ok && br.VlanFiltering != nil && *br.VlanFiltering {
			filters[l.Attrs().Index] = true
		}
	}
	if len(filters) == 0 {
		return nil, nil
	}
	var all map[int32][]*nl.BridgeVlanInfo
	_, err := rtnl.Dump(func() (_ []any, err error) { all, err = k.h.BridgeVlanList(); return nil, err })
	if errors.Is(err, unix.EOPNOTSUPP) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list VLANs: %w", err)
	}
	out := map[string][]spec.VLANs{}
	for _, l := range links {
		a := l.Attrs()
		if !filters[a.Index] && !filters[a.MasterIndex] {
			continue
		}
		out[a.Name] = []spec.VLANs{}
		for _, v := range all[int32(a.Index)] {
			out[a.Name] = append(out[a.Name], spec.VLANs{First: int(v.Vid), Last: int(v.Vid),
				Untagged: v.Flags&nl.BRIDGE_VLAN_INFO_UNTAGGED != 0, Native: v.Flags&nl.BRIDGE_VLAN_INFO_PVID != 0})
		}
	}
	return out, nil
}

// vlanText describes the VLANs of a port in the words of a Nodefile.
func vlanText(port []spec.VLANs) string {
	var native, tagged []string
	for i := 0; i < len(port); i++ {
		v := port[i]
		for i+1 < len(port) && port[i+1].First == v.Last+1 && port[i+1].Untagged == v.Untagged && !port[i+1].Native {
			i++
			v.Last = port[i].Last
		}
		if v.Native {
			native = append(native, "vlan "+v.String())
		} else if !v.Untagged {
			tagged = append(tagged, v.String())
		}
	}
	if len(tagged) > 0 {
		native = append(native, "trunk "+strings.Join(tagged, " "))
	}
	return strings.Join(native, " ")
}
