package device

import (
	"fmt"
	"slices"
	"strings"

	"nodenet/internal/health"
	"nodenet/internal/state"
)

var (
	deviceCut   = health.Failure("device-cut-off")
	grantFailed = health.Failure("device-grant")
)

// Status is the line of `status` for devices that are cut off. It is no fault that they are cut
// off while encryption is not on: the operator has turned it off.
func Status(v *state.View) (r health.Report) {
	for i := range v.Devices {
		if d := &v.Devices[i]; grantProblem(v, d) != "" {
			r.Add(grantFailed, d.Name, "device "+d.Name+": "+grantProblem(v, d),
				"restore that node or network, or run `nodectl device add` again with the device's --public-key and grants, "+
					"and update its configuration")
		}
	}
	cut := slices.DeleteFunc(slices.Clone(v.Devices), func(d state.DeviceView) bool { return d.Problem == "" })
	if len(cut) == 0 || v.Encryption.Phase != state.PhaseOn {
		return r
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
	r.Add(deviceCut, cut[0].Name, who+" cut off: "+cause, fix)
	return r
}
