package ui

import (
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/spec/word"
)

const (
	// machinesView is the tab of the DNS page on which a household's page opens. Bookmarks have its former name.
	machinesView = "devices"
	// machineView is the page of the machine in the parameter id, and mergeView lists those that it can merge with.
	machineView = "machine"
	mergeView   = "merge"
)

const noMachinesNote = "A read-only page does not show machines."

// machineIndex is a listing of the daemon.
type machineIndex struct {
	List    []api.Machine
	Missing []string
	byAddr  map[netip.Addr]int // positions in List
}

func indexMachines(all api.Machines) machineIndex {
	x := machineIndex{all.Machines, all.Missing, map[netip.Addr]int{}}
	for i := range all.Machines {
		for _, a := range all.Machines[i].Addresses {
			x.byAddr[a.Addr] = i
		}
	}
	return x
}

// listingPause spaces the listings of machines: half a minute with 5000 of them. A change by the page ends it.
func listingPause(machines int) time.Duration {
	return machinePause + time.Duration(machines)*5*time.Millisecond
}

// sender returns the machine that sent a logged query, or nil. Its address may have passed to another one since.
func (x machineIndex) sender(e *api.DNSLogEntry) *api.Machine {
	all := x.List
	named := func(m api.Machine) bool { return slices.Contains(m.Hostnames, e.ClientName) }
	owner, owned := x.byAddr[e.Client]
	if e.ClientName != "" && (!owned || !named(all[owner])) {
		if i := slices.IndexFunc(all, named); i >= 0 && !slices.ContainsFunc(all[i+1:], named) {
			return &all[i]
		}
	}
	if !owned {
		return nil
	}
	return &all[owner]
}

func machinePlace(id string) string { return machineView + "?" + url.Values{"id": {id}}.Encode() }

// machinesPage has the state of blocking, the machines and their groups.
func (l *look) machinesPage(p *page, s selection) {
	l.dnsHead(p)
	if l.ReadOnly {
		p.Note = noMachinesNote
		return
	}
	x, err := l.machines.get(l.ctx)
	settings, _ := l.dnsSettings.get(l.ctx) // blockingState shows the error
	t := l.machineTable(x.List, s, func(m *api.Machine) *action { return l.groupsAction(m, settings.Groups) })
	t.Paged = true
	t.Toolbar = &toolbar{Hint: "Name, address, MAC or vendor"}
	p.Error = missingMachines(x.Missing)
	p.Tables = []table{t.failed(err), l.groupTable()}
}

func missingMachines(nodes []string) string {
	if len(nodes) == 0 {
		return ""
	}
	return "Machines seen only by " + word.List(nodes, 3) + " are missing (no response)."
}

// machineTable calls act only for the rows that are shown.
func (l *look) machineTable(all []api.Machine, s selection, act func(*api.Machine) *action) table {
	rows := make([]row, len(all))
	byID := make(map[string]*api.Machine, len(all))
	for i := range all {
		rows[i] = machineRow(&all[i])
		byID[all[i].ID] = &all[i]
	}
	t := table{Title: "Machines", Style: "machines", View: machinesView, Command: l.command("machine", "ls"),
		Columns: []string{"Machine", "Now", "Address", "Vendor", "Groups", "Last seen", "Queries", "Blocked"},
		Empty:   "No machine has been seen on a LAN yet."}
	t = t.fill(rows, s)
	for i := range t.Rows {
		t.Rows[i].Action = act(byID[t.Rows[i].Key])
	}
	return t
}

func machineRow(m *api.Machine) row {
	r := row{Key: m.ID, also: slices.Concat(m.MACs, m.Hostnames, []string{m.Note})}
	for _, a := range m.Addresses {
		r.also = append(r.also, a.Addr.String())
	}
	r.Cells = []cell{{Text: m.Label, Place: machinePlace(m.ID)}, standingCell(m), addresses(latestAddress(m).Addr),
		text(vendorText(m)), text(strings.Join(m.Groups, ", ")), when(m.LastSeen), count(int(m.Queries)), count(int(m.Blocked))}
	return r
}

// standingCell is empty for a machine that is filtered as usual.
func standingCell(m *api.Machine) cell {
	switch {
	case m.ClosedBy == api.ClosedCutOff, m.ClosedBy == api.ClosedBedtime:
		return cell{Text: m.ClosedBy, Level: blocked}
	case m.ClosedBy != "":
		return cell{Text: "blocked by " + m.ClosedBy, Level: blocked}
	case m.PausedUntil != 0:
		return cell{Text: "paused", Level: warning}
	case m.BedtimePausedUntil != 0:
		return cell{Text: "bedtime delayed", Level: warning}
	case slices.ContainsFunc(m.Addresses, func(a api.MachineAddress) bool { return a.Conflict }):
		return cell{Text: "address conflict", Level: failing}
	}
	return cell{}
}

func vendorText(m *api.Machine) string {
	switch {
	case m.Node != "":
		return "a node"
	case m.Vendor != "":
		return m.Vendor
	case m.PrivateMAC:
		return "private MAC"
	case m.Routed:
		return "behind a router"
	}
	return ""
}

// foundMachines is the table for the search of the whole page. It is false if nothing matches.
func (l *look) foundMachines(query string) (table, bool) {
	if l.ReadOnly {
		return table{}, false
	}
	x, _ := l.machines.peek() // their own page shows the error
	t := l.machineTable(x.List, selection{query: query, size: shortRows}, func(*api.Machine) *action { return nil })
	return t, t.Matches > 0
}

// mergePage lists the other machines but nodes. Those with the same host name come first, as after a new private MAC.
func (l *look) mergePage(p *page, id string, s selection) {
	m, ok := l.shownMachine(p, id)
	if !ok {
		return
	}
	p.Title = "Which one is also " + m.Label + "?"
	p.Back = &cell{Text: m.Label, Place: machinePlace(m.ID)}
	x, err := l.machines.get(l.ctx)
	var likely, others []api.Machine
	for _, o := range x.List {
		switch {
		case o.ID == m.ID, o.Node != "":
		case slices.ContainsFunc(o.Hostnames, func(h string) bool { return slices.Contains(m.Hostnames, h) }):
			likely = append(likely, o)
		default:
			others = append(others, o)
		}
	}
	t := l.machineTable(append(likely, others...), s, func(o *api.Machine) *action {
		return l.ask(mergeForm, map[string]string{"machine": m.ID, "from": o.ID}, action{Label: "Merge",
			Question: "Merge " + o.Label + " into " + m.Label + "?",
			Effect:   "They become one machine, with the addresses, rules, bedtimes and groups of both."})
	})
	t.Paged = true
	t.Toolbar = &toolbar{Hint: "Name, address, MAC or vendor"}
	t.Empty = "There is no other machine."
	p.Tables = []table{t.failed(err)}
}

// isHousehold reports whether the page is on the LAN of a cluster without workloads and services.
func (l *look) isHousehold() bool {
	if !l.onLAN || len(l.st.Services) > 0 {
		return false
	}
	endpoints, err := l.endpoints.get(l.ctx)
	return err == nil && !slices.ContainsFunc(endpoints, func(e api.Endpoint) bool { return e.Kind != "dhcp" })
}
