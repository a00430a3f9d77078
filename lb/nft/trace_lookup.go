package nft

// Lookup is one reading of a set or a map.
type Lookup struct {
	Chain, Set, Key string
	Found           bool
	Value           string // of a map, if found
}

func (l Lookup) String() string {
	s := l.Chain + ": " + l.Set + " { " + l.Key
	switch {
	case !l.Found:
		return s + " } no"
	case l.Value == "":
		return s + " } yes"
	}
	return s + " : " + l.Value + " }"
}

// lookup finds the packet's fields in a set, and notes that it did.
func (t *tracer) lookup(name string, fields []Field) (Elem, bool) {
	var k Key
	for _, f := range fields {
		switch f.ID {
		case FieldSaddr, FieldDaddr, FieldOrigDaddr:
			k = k.Addr(t.addr(f))
		case FieldProto:
			k = k.Proto(t.p.Proto)
		case FieldSport:
			k = k.Port(t.p.Sport)
		case FieldDport:
			k = k.Port(t.p.Dport)
		case FieldIif:
			k = k.Ifname(t.p.In)
		case FieldOif:
			k = k.Ifname(t.out)
		case FieldRouteOif:
			k = k.Ifname(t.device(t.p.Dst))
		case FieldOrigDport:
			k = k.Port(t.orig.Port())
		case FieldSlot:
			k = k.Host(t.p.Rand % f.Mod)
		case FieldHash:
			k = k.Host(scale(hashAddr(t.p.Src), f.Mod))
		case FieldPriority:
			k = k.Host(t.prio)
		case FieldEther:
			k = k.Ether([6]byte{}) // whoever sent it
		}
	}
	s := t.table.Set(name)
	e, ok := s.find(string(k))
	t.searched(s, fields, string(k))
	l := Lookup{Chain: t.in, Set: name, Key: Format(s.Key, string(k)), Found: ok}
	if ok && len(s.Val) > 0 {
		l.Value = Format(s.Val, e.Val)
	}
	t.v.Lookups = append(t.v.Lookups, l)
	return e, ok
}
