package ui

import (
	"cmp"
	"fmt"
	"slices"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
	"nodenet/spec/word"
)

const alive = "alive"

var nodeList = list{
	name: "nodes", title: "Nodes", kind: "Node", command: "status --all", rows: (*look).nodeRows, more: (*look).nodeDetail,
	columns: []string{"Node", "State", "Address", "Way", "Round trip", "Loss", "Workloads", "Note"},
}

// membersOf returns the nodes of the cluster: that of the status, then the others by name.
func membersOf(st *api.Status) []api.Peer {
	all := make([]api.Peer, 1, len(st.Peers)+1)
	all[0] = api.Peer{Name: st.Node, ID: st.NodeID, State: alive, Address: st.Advertise, Version: st.Version,
		Drained: st.Drained}
	for _, p := range st.Peers {
		if p.State != "left" && p.State != "forgotten" {
			all = append(all, p)
		}
	}
	slices.SortFunc(all[1:], func(a, b api.Peer) int { return compareNames(a.Name, b.Name) })
	return all
}

// nodeState returns how a node is, in a word or two.
func nodeState(p *api.Peer) (string, level) {
	switch {
	case p.Drained != 0 && p.State == alive:
		return "drained", warning
	case p.Drained != 0:
		return p.State + ", drained", warning // it is expected to be off
	case p.State == alive:
		return alive, well
	case p.State == "dead":
		return p.State, failing
	}
	return p.State, warning
}

// workloadsByNode is nil while they are not known.
func (l *look) workloadsByNode() map[string]int {
	all, err := l.endpoints.peek()
	if err != nil {
		return nil
	}
	n := map[string]int{}
	for i := range all {
		n[all[i].Node]++
	}
	return n
}

func (l *look) nodeRows() (rows []row, _ error) {
	workloads, reported := l.workloadsByNode(), l.reported()
	for i, p := range membersOf(l.st) {
		state, lv := nodeState(&p)
		w, hosted := wayOf(l.st.Node, &p), cell{}
		if i == 0 {
			w = way{how: "this node", Level: well}
		}
		if workloads != nil {
			hosted = count(workloads[p.Name])
		}
		r := row{Key: p.ID, Ref: refTo("nodes", p.Name), Level: lv, also: []string{p.ID},
			Action: l.action(change{Node: p.Name, Undo: p.Drained != 0}, p.Name),
			Cells: []cell{text(p.Name), {Text: state, Level: lv}, addresses(p.Address), text(w.how), roundTrip(w.rtt),
				w.lossCell(), hosted, {Style: "prose"}}}
		if p.State == alive {
			p.Drained = 0 // the state says so already
			r.Cells[7].Text = sentences(describe.PeerNote(&p), word.List(reported[p.Name], 1))
			if w.Level != unknown {
				r.Level = worse(r.Level, w.Level)
			}
			if len(reported[p.Name]) > 0 {
				r.Level = failing
			}
		}
		rows = append(rows, r)
	}
	return rows, nil
}

// reported returns the problems that the other nodes have found on themselves, by node.
func (l *look) reported() map[string][]string {
	all, _ := l.summaries.peek() // the first screen names the error
	out := map[string][]string{}
	for _, n := range all {
		if n.Summary != nil && n.Node != l.st.Node {
			out[n.Node] = n.Summary.Problems
		}
	}
	return out
}

// statusAt returns a node's own status.
func (l *look) statusAt(p *api.Peer) (*api.Status, error) {
	switch {
	case p.Name == l.st.Node:
		return l.st, nil
	case p.State != alive:
		return &api.Status{}, fmt.Errorf("%s is %s", p.Name, p.State)
	}
	st, err := l.statusOf(p.Name).peek()
	if err != nil {
		st = api.Status{}
	}
	return &st, err
}

func (l *look) nodeDetail(name string, d *detail) {
	d.explains(l, "node", name)
	members := membersOf(l.st)
	p := members[slices.IndexFunc(members, func(p api.Peer) bool { return p.Name == name })]
	if p.State != alive {
		d.add("Since", when(p.Since))
	}
	d.add("Drained", when(p.Drained))
	d.add("Version", text(p.Version))
	if p.Drained != 0 {
		d.Tables = append(d.Tables, l.drainTable(name))
	}
	if p.State == alive {
		st, err := l.statusAt(&p)
		d.add("Started", when(st.Started))
		d.add("Zone", text(st.Zone))
		d.Tables = append(d.Tables, l.partsTable(name, st).failed(err))
		if len(st.Peers) > 0 {
			d.Tables = append(d.Tables, waysTable(st))
		}
	}
	d.addRelated(l, workloadList, refTo("nodes", name))
	d.addRelated(l, eventList, refTo("nodes", name))
}

func (l *look) partsTable(name string, st *api.Status) table {
	var rows []row
	for _, s := range st.Subsystems {
		r := row{Key: s.Name, Level: cmp.Or(level(s.Severity), well),
			Cells: []cell{text(s.Name), prose(sentences(s.Error, s.Fix, s.Detail))}}
		if !s.OK {
			r.Level = failing
		}
		rows = append(rows, r)
	}
	t := table{Title: "Status", Columns: []string{"Part", "State"}, Command: l.command("status", "--node", name)}
	return t.fill(rows, selection{size: pageRows})
}

// drainTable shows what a drained node still does.
func (l *look) drainTable(name string) table {
	drain, err := l.Client.Draining(l.ctx, name)
	var rows []row
	add := func(duties []api.Duty, lv level, end string) {
		for _, x := range duties {
			rows = append(rows, row{Level: lv, Cells: []cell{text(x.Kind + " " + x.Name), prose(x.Detail), text(end)}})
		}
	}
	add(drain.Kept, failing, "cannot move")
	add(drain.Waiting, warning, "waiting")
	t := table{Title: "Drain", Columns: []string{"Duty", "Detail", "State"}, Command: l.command("node", "drain", name),
		Empty: "Waiting…"}
	if drain.Done {
		t.Empty = "The node is idle. It can be switched off."
	}
	return t.fill(rows, selection{size: pageRows}).failed(err)
}
