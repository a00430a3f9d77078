package service

import (
	"cmp"
	"slices"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// checkAnnounced refuses to begin announcing an address that DHCP has given to a machine on a LAN. That machine may be
// asleep, and then the announcer's probe does not find it. stored is the service as it is now; nil: it is new.
func checkAnnounced(v *state.View, s *spec.Service, stored *state.ServiceView) error {
	for _, a := range s.Addresses {
		if !s.Announce || stored != nil && stored.Announce && slices.Contains(stored.Addresses, a) {
			continue
		}
		e := v.WorkloadAt(a)
		if e == nil || e.Kind != state.EndpointDHCP {
			continue
		}
		if nw := v.Network(e.Network); nw != nil && nw.OnLAN() {
			return api.Errorf(api.CodeExists, "address %s is leased to %s: choose another, or if that machine is gone, "+
				"run `nodectl lease end %[1]s`", a, cmp.Or(e.Name, e.MAC))
		}
	}
	return nil
}
