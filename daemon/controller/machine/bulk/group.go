package bulk

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/importer/sheet"
	"nodenet/spec"
)

// group has the rows of one machine, and what they become.
type group struct {
	rows []*sheet.Row
	// id is the ID in the file. Rows with one describe their machine fully, so an empty cell clears its field. Other
	// rows only add.
	id   string
	macs []string      // of the rows, or of the reservations of their addresses
	old  *spec.Machine // nil: none is stored

	machine  spec.Machine // has no ID if it is not to be stored
	static   []claim
	reserved []claim
	skipped  bool
	reserves bool // a reservation is added or changed
	notes    []string
}

// claim is an address of a row. That of a static one has no client.
type claim struct {
	spec.Reservation
	row *sheet.Row
	// derived means that the file does not ask for the reservation: it follows from a MAC and a network with DHCP.
	derived bool
}

func (g *group) notef(format string, args ...any) {
	if note := fmt.Sprintf(format, args...); !slices.Contains(g.notes, note) {
		g.notes = append(g.notes, note)
	}
}

func (g *group) skip(format string, args ...any) {
	g.skipped = true
	g.notef(format, args...)
}

// build works out the machine and the addresses of each group.
func (p *plan) build() {
	for _, g := range p.groups {
		first := g.rows[0]
		switch {
		case first.Use == sheet.Unused:
			g.skip("its status is %s", first.Status)
			continue
		case isBareAddress(first):
			g.skip(`it has only an address: write a name under the heading "Name", or the status static`)
			continue
		case len(g.rows) > maxRowsOfMachine:
			p.faults.Add(p.table.At(first.Line, sheet.MAC, sheet.ID), "%d rows have this MAC or ID, which is too many "+
				"for one machine: remove it where it is a placeholder", len(g.rows))
			continue
		}
		entered := p.entered(g)
		for _, row := range g.rows {
			p.sortAddrs(g, row)
		}
		p.setMachine(g, entered)
	}
}

const maxRowsOfMachine = 4 * spec.MaxMachineAddrs

// isBareAddress reports whether a row is one of those with which a list of a whole subnet shows the free addresses.
func isBareAddress(row *sheet.Row) bool {
	return len(row.Unsorted) > 0 && row.Use == sheet.Unstated && !row.Reserved.Addr.IsValid() &&
		row.ID+row.Hostname == "" && len(row.MACs) == 0 && !hasEntries(&row.Machine)
}

// hasEntries reports whether a machine has more than its ID and MACs.
func hasEntries(m *spec.Machine) bool {
	return m.Name+m.Note+m.TimeZone != "" || len(m.Addrs) > 0 || m.Filters()
}

// entered returns what the rows of a group have together, except for addresses.
func (p *plan) entered(g *group) (m spec.Machine) {
	for _, row := range g.rows {
		same := func(f sheet.Field, first, other string) string {
			if first != "" && other != "" && first != other {
				p.faults.Add(p.table.At(row.Line, f), "%.40q, but line %d is the same machine and has %.40q: keep one, "+
					"or correct the MAC", other, g.rows[0].Line, first)
			}
			return cmp.Or(first, other)
		}
		m.Name = same(sheet.Name, m.Name, row.Name)
		m.TimeZone = same(sheet.TimeZone, m.TimeZone, row.TimeZone)
		m.Note = sheet.JoinNotes(m.Note, row.Note)
		m.Allow = append(m.Allow, row.Allow...)
		m.Block = append(m.Block, row.Block...)
		m.Bedtime = append(m.Bedtime, row.Bedtime...)
		m.CutOff = m.CutOff || row.CutOff
	}
	m.MACs = g.macs
	return m
}

// setMachine decides whether a machine is stored for a group, and with which fields.
func (p *plan) setMachine(g *group, entered spec.Machine) {
	for _, c := range g.static {
		entered.Addrs = append(entered.Addrs, c.Addr)
	}
	entered.Complete()
	isExport := p.table.Has(sheet.ID)
	line := g.rows[0].Line
	switch anonymous := g.old == nil && len(entered.MACs)+len(entered.Addrs) == 0; {
	case g.old == nil && g.id == "" && (isExport || anonymous) && !hasEntries(&entered):
		g.machine = entered
		if len(g.reserved) == 0 {
			g.skip("it has nothing to store")
		}
		return
	case anonymous && g.id == "" && len(g.reserved) == 0:
		g.machine = entered
		g.skip("it has neither a MAC nor a static address")
		return
	}
	m := p.updated(g, entered)
	for _, row := range g.rows {
		if !isExport && !p.table.Has(sheet.Name) || len(g.reserved) == 0 && g.id == "" {
			m.Name = cmp.Or(m.Name, row.Hostname)
		}
		if len(g.reserved) == 0 && row.Hostname != "" && row.Hostname != m.Name {
			g.notef("its host name is not stored, since it has no reservation")
		}
	}
	m.Complete()
	m.ID = cmp.Or(m.ID, g.id)
	if m.ID == "" {
		m.ID = p.freeID(&m)
	}
	g.machine = m
	if !g.changes() {
		return
	}
	if len(m.Bedtime) > 0 && m.TimeZone == "" {
		g.notef(`its bedtime follows the time zone of each node, unless you add a column "Bedtime zone"`)
	}
	err := m.Validate()
	if err == nil {
		_, err = m.BedtimeGroup().Location()
	}
	if err != nil {
		p.faults.Add(p.table.At(line), "%v", err)
	}
}

func (p *plan) freeID(m *spec.Machine) string {
	var mac string
	var addr netip.Addr
	if len(m.MACs) > 0 {
		mac = m.MACs[0]
	} else if len(m.Addrs) > 0 {
		addr = m.Addrs[0]
	}
	id := p.taken.FreeID(mac, addr)
	p.taken.ByID[id] = m
	return id
}

// updated returns the stored machine of a group with what the rows have. It shares no changed list with it.
func (p *plan) updated(g *group, entered spec.Machine) spec.Machine {
	if g.old == nil {
		return entered
	}
	m := *g.old
	replaces := func(f sheet.Field) bool { return g.id == m.ID && p.table.Has(f) }
	setValue(&m.Name, entered.Name, replaces(sheet.Name))
	setValue(&m.Note, entered.Note, replaces(sheet.Note))
	setValue(&m.CutOff, entered.CutOff, replaces(sheet.CutOff))
	setValue(&m.TimeZone, entered.TimeZone, replaces(sheet.TimeZone))
	setList(&m.MACs, entered.MACs, replaces(sheet.MAC))
	setList(&m.Addrs, entered.Addrs, replaces(sheet.StaticAddr))
	setList(&m.Allow, entered.Allow, replaces(sheet.Allow))
	setList(&m.Block, entered.Block, replaces(sheet.Block))
	setList(&m.Bedtime, entered.Bedtime, replaces(sheet.Bedtime))
	return m
}

func setValue[T comparable](field *T, to T, evenZero bool) {
	var zero T
	if evenZero || to != zero {
		*field = to
	}
}

func setList[T any](field *[]T, more []T, replace bool) {
	if replace {
		*field = nil
	}
	*field = slices.Concat(*field, more)
}

// changes reports whether the group's machine has to be written.
func (g *group) changes() bool {
	return g.machine.ID != "" && (g.old == nil || len(differences(g.old, &g.machine)) > 0)
}

// differences describes each setting that differs.
func differences(old, m *spec.Machine) (list []string) {
	for _, s := range spec.MachineSettings {
		text := func(m *spec.Machine) string {
			var words []string
			for _, line := range s.Lines(m) {
				words = append(words, cmp.Or(strings.Join(line.Args, " "), "yes"))
			}
			return strings.Join(words, " ")
		}
		if before, after := text(old), text(m); before != after {
			list = append(list, fmt.Sprintf("%s from %.80q to %.80q", s.Name, before, after))
		}
	}
	return list
}

func (g *group) result() api.ImportedMachine {
	m := &g.machine
	out := api.ImportedMachine{Action: api.ActionKeep, ID: m.ID, Name: m.Name, MACs: m.MACs, Addrs: m.Addrs}
	for _, row := range g.rows {
		out.Lines = append(out.Lines, row.Line)
	}
	for _, c := range g.reserved {
		out.Reservations = append(out.Reservations, c.Reservation)
	}
	switch {
	case g.skipped:
		out.Action = api.ActionSkip
	case !g.changes() && !g.reserves:
	case g.old == nil:
		out.Action = api.ActionAdd
	default:
		out.Action = api.ActionChange
		out.Notes = differences(g.old, m)
	}
	out.Notes = append(out.Notes, g.notes...)
	return out
}
