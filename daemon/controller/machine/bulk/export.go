package bulk

import (
	"cmp"
	"context"
	"net/netip"
	"net/url"
	"slices"

	"nodenet/api"
	"nodenet/internal/importer/sheet"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Export returns all machines as CSV, with the delimiter that the parameter of that name selects.
func (c *Tables) Export(ctx context.Context, q url.Values) (*api.MachineExport, error) {
	delimiter, err := sheet.ParseDelimiter(q.Get("delimiter"))
	if err != nil {
		return nil, api.Invalid("%v", err)
	}
	list, err := c.List(ctx)
	if err != nil {
		return nil, err
	}
	entries := make([]sheet.Entry, len(list.Machines))
	byMAC := map[string]*sheet.Entry{}
	byAddr := map[netip.Addr]*sheet.Entry{}
	for i, m := range list.Machines {
		e := &entries[i]
		*e = sheet.Entry{Machine: m.Machine, Vendor: m.Vendor, SeenNames: m.Hostnames, FirstSeen: m.FirstSeen,
			LastSeen: m.LastSeen}
		if !m.Stored {
			e.ID = ""
		}
		for _, mac := range m.MACs {
			byMAC[mac] = e
		}
		for _, a := range m.Addresses {
			e.SeenAddrs = append(e.SeenAddrs, a.Addr)
			if a.State == api.AddressReserved || a.State == api.AddressNode && a.Network != "" {
				byAddr[a.Addr] = e
			}
		}
	}
	sn := c.Store.Snapshot()
	for _, stored := range state.All[spec.Reservation](sn) {
		r := *stored
		if slices.Equal(networksOf(sn.View(), r.Addr, false), []string{r.Network}) {
			r.Network = ""
		}
		e := cmp.Or(byMAC[r.MAC], byAddr[r.Addr]) // nil: it is a workload's
		same := func(o spec.Reservation) bool { return o.Key() == r.Key() }
		if e != nil && !slices.ContainsFunc(e.Reservations, same) { // several Nodefiles may have it
			e.Reservations = append(e.Reservations, r)
		}
	}
	return &api.MachineExport{CSV: sheet.Write(entries, delimiter), Missing: list.Missing}, nil
}
