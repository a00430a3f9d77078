package ui

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/spec"
)

// gridBits is the length of the prefix that one page of a grid shows.
const gridBits = 24

// These are states only in a grid.
const (
	conflictState = "conflict"
	poolState     = "pool"     // free, and nodenet may allocate it
	unusableState = "unusable" // the first and the last address
)

// A grid draws up to 256 addresses of an IPv4 subnet.
type grid struct {
	Title  string     `json:"title"`
	Cells  []gridCell `json:"cells"`
	Legend []gridKey  `json:"legend"`
	// These are values of the parameter from; empty: there is no such page.
	Previous string `json:"previous,omitempty"`
	Next     string `json:"next,omitempty"`
	NextUsed string `json:"nextUsed,omitempty"` // if that is not Next
}

type gridCell struct {
	Number byte   `json:"number"` // the last one of the address
	State  string `json:"state"`
	Sign   string `json:"sign,omitempty"`
	Title  string `json:"title"`
	Place  string `json:"place,omitempty"`
	Ref    ref    `json:"ref,omitempty"`
}

// gridKey is one line of the legend. Sign tells the states apart without their colours.
type gridKey struct {
	State string `json:"state"`
	Sign  string `json:"sign,omitempty"`
	Label string `json:"label"`
	Count int    `json:"count"` // on this page
}

var gridKeys = []gridKey{
	{State: api.AddressLeased, Sign: "L", Label: "leased"},
	{State: api.AddressReserved, Sign: "R", Label: "reserved"},
	{State: api.AddressStatic, Sign: "S", Label: "static"},
	{State: api.AddressSeen, Sign: "?", Label: "seen only"},
	{State: api.AddressNode, Sign: "N", Label: "node"},
	{State: api.AddressFloating, Sign: "F", Label: "floating"},
	{State: api.AddressGateway, Sign: "G", Label: "gateway"},
	{State: api.AddressWorkload, Sign: "W", Label: "workload"},
	{State: api.AddressHeld, Sign: "H", Label: "held back"},
	{State: conflictState, Sign: "!", Label: "conflict"},
	{State: poolState, Sign: "·", Label: "free in the pool"},
	{State: api.AddressFree, Label: "free"},
}

// gridOf returns the page that has the address from, or else the first one. An IPv6 subnet has no grid.
func gridOf(t *api.AddressTable, from string) *grid {
	if !t.Prefix.Addr().Is4() {
		return nil
	}
	start, err := netip.ParseAddr(from)
	if err != nil || !t.Prefix.Contains(start) {
		start = t.Prefix.Addr()
	}
	block := netip.PrefixFrom(start, max(gridBits, t.Prefix.Bits())).Masked()
	last := spec.Last(block)
	g := &grid{Title: block.Addr().String() + " to " + last.String()}
	if before := block.Addr().Prev(); t.Prefix.Contains(before) {
		g.Previous = before.String()
	}
	if t.Prefix.Contains(last.Next()) {
		g.Next = last.Next().String()
	}
	used := map[netip.Addr]*api.AddressRow{}
	for i := range t.Addresses {
		a := &t.Addresses[i]
		if last.Less(a.Addr) {
			if !netip.PrefixFrom(last.Next(), gridBits).Contains(a.Addr) {
				g.NextUsed = a.Addr.String()
			}
			break
		}
		used[a.Addr] = a
	}
	for a := block.Addr(); block.Contains(a); a = a.Next() {
		g.Cells = append(g.Cells, gridCellOf(t, a, used[a]))
	}
	g.addLegend()
	return g
}

// gridCellOf takes nil for an address without a row.
func gridCellOf(t *api.AddressTable, a netip.Addr, used *api.AddressRow) gridCell {
	c := gridCell{Number: a.As4()[3], State: api.AddressFree, Title: a.String() + ": free"}
	switch {
	case used != nil:
		c.State = used.State
		if len(used.Others) > 0 {
			c.State = conflictState
		}
		c.Title = a.String() + ": " + sentences(stateWord(c.State), ownersText(used), used.Detail)
		if used.Machine != "" {
			c.Place = machinePlace(used.Machine)
		} else {
			c.Ref = refTo(anyAddress, a.String())
		}
	case t.Prefix.Bits() < 31 && (a == t.Prefix.Masked().Addr() || a == spec.Last(t.Prefix)):
		c.State = unusableState
		c.Title = a.String() + ": no machine can have it"
	case t.Pool != nil && !a.Less(t.Pool.First) && !t.Pool.Last.Less(a):
		c.State = poolState
		c.Title += " in the pool"
	}
	return c
}

// addLegend lists the states that the page has, and gives the cells their signs.
func (g *grid) addLegend() {
	for _, key := range gridKeys {
		for i := range g.Cells {
			if g.Cells[i].State == key.State {
				g.Cells[i].Sign = key.Sign
				key.Count++
			}
		}
		if key.State == api.AddressFree && slices.ContainsFunc(g.Legend, func(k gridKey) bool { return k.State == poolState }) {
			key.Label = "free outside it"
		}
		if key.Count > 0 {
			g.Legend = append(g.Legend, key)
		}
	}
}
