package ui

import (
	"cmp"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/spec"
)

// devicesView is the tab of the DNS page on which a household's page opens.
const devicesView = "devices"

// mostDevices is how many DNS clients the page asks for.
const mostDevices = "500"

// device is a DHCP client, a DNS client, or both.
type device struct {
	api.DNSClient
	lease *api.Lease // nil: it has none from nodenet
}

// names returns the words by which a group can have the device, the most lasting one first.
func (d *device) names() (names []string) {
	if d.lease != nil {
		names = append(names, d.lease.MAC)
	}
	if d.Name != "" && !strings.Contains(d.Name, ".") {
		names = append(names, d.Name)
	}
	for _, a := range d.Addrs {
		names = append(names, a.String())
	}
	return names
}

// devices joins the leases with the clients of the last day.
func devices(leases []api.Lease, clients []api.DNSClient) (all []device) {
	byAddr := map[netip.Addr]*api.Lease{}
	for i := range leases {
		byAddr[leases[i].Addr] = &leases[i]
	}
	for _, c := range clients {
		d := device{DNSClient: c}
		for _, a := range c.Addrs {
			d.lease = cmp.Or(d.lease, byAddr[a])
			delete(byAddr, a)
		}
		all = append(all, d)
	}
	for i, x := range leases {
		if byAddr[x.Addr] == &leases[i] {
			all = append(all, device{api.DNSClient{Name: x.Hostname, Addrs: []netip.Addr{x.Addr}}, &leases[i]})
		}
	}
	return all
}

// devicesPage has the state of blocking, the devices and their groups.
func (l *look) devicesPage(p *page, s selection) {
	l.dnsHead(p)
	if l.ReadOnly {
		p.Note = privateNote
		return
	}
	leases, errLeases := l.leases.get(l.ctx)
	stats, errStats := l.dnsClients.get(l.ctx)
	settings, _ := l.dnsSettings.get(l.ctx) // blockingState shows the error
	if errStats == nil {
		p.Tiles = dayTiles(&stats)[:2]
		p.Error = missingQueries(stats.Missing)
	}
	var rows []row
	for _, d := range devices(leases, stats.Clients) {
		rows = append(rows, l.deviceRow(&d, settings.Groups))
	}
	t := table{Title: "Devices", Columns: []string{"Device", "Address", "Groups", "Queries", "Blocked"}, Paged: true,
		Command: l.command("dns", "stats"), Toolbar: &toolbar{Hint: "Name or address"},
		Empty: "No device has a lease, or has sent a query in the last 24 hours."}
	p.Tables = []table{t.fill(rows, s).failed(cmp.Or(errLeases, errStats)), l.groupTable()}
}

func (l *look) deviceRow(d *device, all []spec.ClientGroup) row {
	names := d.names()
	var named, otherwise []string // its groups: by one of these names, or by a prefix or another address
	var choices []spec.ClientGroup
	for _, g := range all {
		has := slices.ContainsFunc(g.Clients, func(c string) bool { return slices.Contains(names, c) })
		if !has && slices.Contains(d.Groups, g.Name) {
			otherwise = append(otherwise, g.Name)
			continue
		}
		if choices = append(choices, g); has {
			named = append(named, g.Name)
		}
	}
	client := clientCell(d.Name, addresses(d.Addrs...).Text)
	blockedOnes := logView + "?" + url.Values{"client": {client.Text}, "only": {onlyBlocked}}.Encode()
	r := row{Key: strings.Join(names, " "), also: names, Cells: []cell{
		client, addresses(d.Addrs[:min(1, len(d.Addrs))]...), text(strings.Join(slices.Concat(named, otherwise), ", ")),
		count(int(d.Queries)), {Text: grouped(int(d.Blocked)), Place: blockedOnes, order: float64(d.Blocked)},
	}}
	if choices == nil {
		return r
	}
	a := action{Label: "Groups", Submit: "Save", Question: "Groups of " + client.Text, Fields: groupBoxes(choices, named)}
	if otherwise != nil {
		a.Effect = "It is also in " + strings.Join(otherwise, ", ") + " under another name: edit that group to change it."
	}
	r.Action = l.ask(membershipForm, map[string]string{"device": strings.Join(names, " ")}, a)
	return r
}

// isHousehold reports whether the page is on the LAN of a cluster without workloads and services.
func (l *look) isHousehold() bool {
	if !l.onLAN || len(l.st.Services) > 0 {
		return false
	}
	endpoints, err := l.endpoints.get(l.ctx)
	return err == nil && !slices.ContainsFunc(endpoints, func(e api.Endpoint) bool { return e.Kind != "dhcp" })
}
