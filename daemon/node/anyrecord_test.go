package node

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"nodenet/internal/state"
	"nodenet/spec"
)

// draws makes decisions of the bytes of a fuzz input. Without any left it
// decides for 0.
type draws struct{ left []byte }

func (d *draws) n(below int) int {
	if len(d.left) == 0 {
		return 0
	}
	b := d.left[0]
	d.left = d.left[1:]
	return int(b) % below
}

func pick[T any](d *draws, of []T) T { return of[d.n(len(of))] }

// pool is what a field may hold: mostly what a cluster looks like, so that
// records validate and meet, now and then what no writer of ours would write.
type pool[T any] struct{ usual, odd []T }

func (p pool[T]) pick(d *draws) T {
	if d.n(24) == 1 && len(p.odd) > 0 {
		return pick(d, p.odd)
	}
	return pick(d, p.usual)
}

var (
	labels   = pool[string]{[]string{"web", "db", "apps", "default"}, []string{"", "A.b/c", strings.Repeat("x", 64)}}
	networks = pool[string]{[]string{"pods", "pods", "lan", "services", "nodeports"}, []string{"", "a/b"}}
	policies = pool[string]{[]string{"", "local", "prefer-node", "prefer-zone"}, []string{"x"}}
	words    = map[string]pool[string]{
		"Network": networks, "Ring": networks, "RingID": {[]string{"r"}, []string{"q", ""}}, "Peers": networks, "Endpoint": {[]string{"e1", "e2", ""}, nil},
		"ID": {[]string{"e1", "e2", "e3"}, []string{"", "dhcp/pods/10.244.0.3"}}, "Protocol": {[]string{"tcp", "tcp", "udp", "sctp"}, []string{"", "icmp"}},
		"Overlay": {[]string{"vxlan", "routes", "auto", "none"}, []string{"", "x"}}, "Mode": {[]string{"bridge", "dhcp", "host", "none", "ipam"}, []string{"x"}},
		"Bridge": {[]string{"", "nn-pods", "br0"}, []string{"../x", strings.Repeat("x", 16)}}, "Type": {[]string{"A", "A", "AAAA", "CNAME"}, []string{"TXT"}},
		"Target": {[]string{"10.0.0.1", "10.0.0.2", "2001:db8::1", "b.example"}, []string{"", "..", "\x00"}},
		"Check":  {[]string{"", "tcp", "http", "https", "exec", "udp", "dns"}, []string{"x"}}, "Balance": {[]string{"", "source", "maglev"}, []string{"x"}},
		"Inside": policies, "Outside": policies, "Families": {[]string{"", "ipv4", "ipv6"}, []string{"x"}}, "External": {[]string{"b.example"}, []string{"..."}},
		"MAC":  {[]string{"02:00:00:00:00:01", "02:00:00:00:00:02", ""}, []string{"x", "02:00:00:00:00:00:00:01"}},
		"Path": {[]string{"/", ""}, []string{"x"}}, "Host": {[]string{"", "a.example"}, []string{" "}}, "TargetName": {[]string{"http", "web"}, nil},
		"Backend": {[]string{"10.0.0.1", "e1", "10.0.0.1:80"}, []string{""}},
	}
	addrs = pool[string]{
		[]string{"10.244.0.2", "10.244.0.3", "10.244.1.2", "10.96.0.20", "10.96.0.10", "192.0.2.1", "192.0.2.2", "fd00:10:244::2", "fd00:10:96::14"},
		[]string{"0.0.0.0", "::", "255.255.255.255", "127.0.0.1", "::1", "224.0.0.1", "::ffff:10.0.0.1", "fe80::1%eth0", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff", ""},
	}
	prefixes = pool[string]{
		[]string{"10.244.0.0/16", "10.244.0.0/24", "10.244.1.0/24", "10.96.0.0/16", "192.0.2.0/24", "0.0.0.0/0", "10.244.0.4/30"},
		[]string{"fd00:10:244::/112", "fd00:10:96::/112", "::/0", "2001:db8::/64", "255.255.255.255/32", "10.244.0.0/32", "10.244.0.2/30",
			"::ffff:10.0.0.0/104", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/128", "0.0.0.0/32", "10.0.0.0/99", ""},
	}
	numbers = pool[int64]{[]int64{1, 80, 443, 24, 8080, 2, 3, 30000, 1500}, []int64{0, 65535, -1, 1 << 24, 1 << 31, 1 << 62, -1 << 63}}
	// always are fields without which hardly any record validates.
	always = strings.Fields("Name Namespace Prefix Overlay Ports Port Protocol Addr Target HostPort Service Owner Type First Network ID Ingress Addrs Ring RingID Server")
)

// fill sets a value from draws; field is the name of the field that it is.
func (d *draws) fill(v reflect.Value, field string, nodes []state.NodeID) {
	switch p := v.Addr().Interface().(type) {
	case *netip.Addr:
		*p, _ = netip.ParseAddr(addrs.pick(d))
		return
	case *netip.AddrPort:
		a, _ := netip.ParseAddr(addrs.pick(d))
		*p = netip.AddrPortFrom(a, uint16(numbers.pick(d)))
		return
	case *netip.Prefix:
		s, bits, _ := strings.Cut(prefixes.pick(d), "/")
		a, _ := netip.ParseAddr(s)
		n, _ := strconv.Atoi(bits)
		*p = netip.PrefixFrom(a, n) // may be invalid and yet not the zero value
		return
	case *spec.PolicyPort:
		first := uint16(numbers.pick(d))
		*p = spec.PolicyPort{Protocol: words["Protocol"].pick(d), First: first, Last: first + uint16(d.n(9))}
		return
	case *spec.PolicyPeer:
		switch d.n(8) {
		case 0:
			p.Node = true
		case 1, 2:
			p.Namespace = pick(d, []string{"*", "web", "default"})
		case 3:
			p.Labels = map[string]string{"app": labels.pick(d)}
		default:
			d.fill(v.FieldByName("Prefix"), "Prefix", nodes)
			if d.n(2) == 1 {
				d.fill(v.FieldByName("Except"), "Except", nodes)
			}
		}
		return
	case *state.NodeID:
		*p = pick(d, nodes)
		return
	}
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(d.n(2) == 1)
	case reflect.String:
		of, ok := words[field]
		if !ok {
			of = labels
		}
		v.SetString(of.pick(d))
	case reflect.Int, reflect.Int64:
		v.SetInt(numbers.pick(d))
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(uint64(numbers.pick(d))) // cut off where it does not fit
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		d.fill(v.Elem(), field, nodes)
	case reflect.Slice:
		s := reflect.MakeSlice(v.Type(), pick(d, []int{1, 1, 2, 3, 6}), 6)
		for i := range s.Len() {
			d.fill(s.Index(i), field, nodes)
		}
		v.Set(s)
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		for range d.n(3) {
			key, elem := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
			key.SetString(pick(d, []string{"app", "app", "tier", "80/tcp", state.LabelWeight, state.LabelService, ""}))
			d.fill(elem, "", nodes)
			v.SetMapIndex(key, elem)
		}
	case reflect.Struct:
		others := pick(d, []int{255, 255, 16, 4}) // one in how many is there
		for i := range v.NumField() {
			name := v.Type().Field(i).Name
			if slices.Contains(always, name) || d.n(others) == 1 {
				d.fill(v.Field(i), name, nodes)
			}
		}
	default:
		panic(fmt.Sprintf("field %s of kind %s: say how it is drawn", field, v.Kind()))
	}
}

// record draws a well-typed record of any kind: it decodes, and everything else
// about it may be wrong.
func (d *draws) record(nodes []state.NodeID) state.Record {
	kind := pick(d, state.Kinds())
	classes, v := state.NewValue(kind)
	d.fill(reflect.ValueOf(v).Elem(), "", nodes)
	id := state.ID{Class: pick(d, classes), Kind: kind, Key: "self"}
	if d.n(40) == 1 {
		id.Class = state.Class(1 + d.n(4))
	}
	if id.Class == state.Owner {
		id.Owner = pick(d, nodes)
	}
	if p, ok := v.(*spec.Publish); ok && p.Last > 0 {
		p.Last = p.HostPort + uint16(d.n(9)) // each port on loopback is a socket, which takes its time
	}
	switch x := v.(type) {
	case interface{ Key() string }:
		id.Key = x.Key()
	case *state.Block:
		id.Key = x.Network + "/" + x.Prefix.String()
	case *state.Range:
		id.Key = x.Ring + "/" + x.Prefix.String() + "/" + string(x.Owner)
	case *state.Backend:
		id.Key = x.Namespace + "/" + x.Service + "/" + x.Addr.String()
	case *state.VIP:
		id.Key = labels.pick(d) + "/" + labels.pick(d)
	case *state.Health:
		id.Key = labels.pick(d) + "/" + labels.pick(d) + "/" + words["Backend"].pick(d)
	case *state.Forgotten:
		id.Key = string(pick(d, nodes))
	case *state.Horizon:
		id.Key = "local"
	}
	value, err := state.Encode(v)
	if err != nil {
		panic(err)
	}
	return state.Record{ID: id, Value: value}
}
