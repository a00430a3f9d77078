package device

import (
	"fmt"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
)

// Status is the line of `status` for devices that are cut off; false: there are none. It is no fault that they are cut
// off while encryption is not on: the operator has turned it off.
func Status(v *state.View) (api.SubsystemStatus, bool) {
	cut := slices.DeleteFunc(slices.Clone(v.Devices), func(d state.DeviceView) bool { return d.Problem == "" })
	if len(cut) == 0 || v.Encryption.Phase != state.PhaseOn {
		return api.SubsystemStatus{}, false
	}
	who := "device " + cut[0].Name + " is"
	if len(cut) > 1 {
		who = fmt.Sprintf("device %s and %d more are", cut[0].Name, len(cut)-1)
	}
	cause, fix, _ := strings.Cut(cut[0].Problem, ": ")
	for i := range v.Nodes {
		n := &v.Nodes[i]
		addrs := n.HostAddrs()
		if j := slices.IndexFunc(addrs, v.DeviceRange.Contains); j >= 0 && strings.HasSuffix(cause, "address of "+n.Name) {
			fix = fmt.Sprintf("remove the address %s from %s; or %s", addrs[j], n.Name, fix)
			break
		}
	}
	return api.SubsystemStatus{Applied: v.Rev, Error: who + " cut off: " + cause, Fix: fix}, true
}
