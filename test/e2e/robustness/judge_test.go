package robustness

import "testing"

// TestModel shows what the model accepts for an object that had the line a.
func TestModel(t *testing.T) {
	o := object{"service", "s"}
	at := func(step, node int, w write) write { w.step, w.node = step, node; return w }
	failed := func(w write) write { w.unknown = true; return w }
	cutOff := func(w write) write { w.cutOff = true; return w }
	edit := func(w write) write { w.edits = true; return w }
	b, c := at(1, 1, put(o, "b")), at(2, 2, put(o, "c"))
	adds := []write{at(1, 1, addLine(o, "b")), at(1, 2, addLine(o, "c"))}
	for name, tc := range map[string]struct {
		writes   []write
		got      value
		reported bool
		want     string
	}{
		"untouched":             {got: lines("a")},
		"vanished":              {want: merged},
		"later wins":            {writes: []write{b, c}, got: lines("c")},
		"earlier wins":          {writes: []write{b, c}, got: lines("b"), want: lost},
		"simultaneous":          {writes: []write{b, at(1, 2, c)}, got: lines("b")},
		"sum":                   {writes: []write{b, c}, got: lines("b", "c"), want: merged},
		"failed without effect": {writes: []write{failed(b)}, got: lines("a")},
		"failed, late effect":   {writes: []write{failed(b), c}, got: lines("b")},
		"repeated write lost":   {writes: []write{at(1, 1, remove(o)), at(2, 2, put(o, "a"))}, want: lost},
		"both lines count":      {writes: adds, got: lines("a", "b", "c")},
		"one line lost":         {writes: adds, got: lines("a", "c"), want: lost},
		"set keeps the rest":    {writes: []write{at(1, 1, edit(addLine(o, "b")))}, got: lines("a", "b")},
		"set loses the rest":    {writes: []write{at(1, 1, edit(addLine(o, "b")))}, got: lines("b"), want: merged},
		"silent conflict":       {writes: []write{cutOff(b), c}, got: lines("c"), want: unreported},
		"reported conflict":     {writes: []write{cutOff(b), c}, got: lines("c"), reported: true},
	} {
		m := model{}
		if got := m.judge(lines("a"), tc.got, tc.writes, tc.reported); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestLapsed(t *testing.T) {
	o := object{"ingress", "r"}
	was, got := lines("allow_http", routeAllowlist), lines("allow_http")
	if line := lapsed(o, was, got, []write{put(o, got...)}); line != routeAllowlist {
		t.Errorf("after a write that does not ask: %q", line)
	}
	if line := lapsed(o, was, got, []write{remove(o), put(o, got...)}); line != "" {
		t.Errorf("after a removal: %q", line)
	}
}
