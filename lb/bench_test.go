package lb

import (
	"fmt"
	"net/netip"
	"testing"

	"nodenet/internal/state"
)

// benchView has n services with ten backends each.
func benchView(n int) *state.View {
	var services []*state.ServiceView
	for i := range n {
		s := svc(fmt.Sprintf("s%05d", i), netip.AddrFrom4([4]byte{10, 97, byte(i >> 8), byte(i)}).String(), "tcp", 80, 0)
		for b := range 10 {
			s.Backends = append(s.Backends, state.BackendOf{Addr: netip.AddrFrom4([4]byte{10, 244, byte(1 + b), byte(i)}), Targets: []uint16{8080}, Ready: true})
		}
		services = append(services, s)
	}
	return state.NewView(state.View{Rev: 1}, nil, services)
}

// BenchmarkUpdateBackend takes one backend of one service away and back: index
// and transaction, without the view.
func BenchmarkUpdateBackend(b *testing.B) {
	for _, n := range []int{10, 1000, 10000} {
		b.Run(fmt.Sprintf("services=%d", n), func(b *testing.B) {
			k := newSpace(b).kernel()
			v := benchView(n)
			ix := newIndex(v, testLocal(), slots{})
			t := ix.table()
			syncKernel(b, k, nil, t)
			with := v.Service(fmt.Sprintf("default/s%05d", n/2))
			without := *with
			without.Backends = with.Backends[:9]
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				x := state.Change[state.ServiceView]{Old: with, New: &without}
				if i%2 == 1 {
					x.Old, x.New = x.New, x.Old
				}
				ops, _ := ix.change(v, &state.Changes{Services: []state.Change[state.ServiceView]{x}}, new(changeSet))
				if err := k.Apply(ops); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkUpdateLocal changes an address of the host, for which everything is
// looked at.
func BenchmarkUpdateLocal(b *testing.B) {
	for _, n := range []int{10, 1000, 10000} {
		b.Run(fmt.Sprintf("services=%d", n), func(b *testing.B) {
			lb, err := New(Options{Kernel: newSpace(b).kernel(), Loopback: deaf{}})
			if err != nil {
				b.Fatal(err)
			}
			v, l := benchView(n), testLocal()
			for i := 0; b.Loop(); i++ {
				l.Shared = []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 98, 0, byte(i)}), 32)}
				if err := lb.apply(&desired{v, l}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkStart loads services into an empty kernel, and finds them there
// again.
func BenchmarkStart(b *testing.B) {
	tab := Derive(benchView(10000), testLocal())
	b.Run("load", func(b *testing.B) {
		for b.Loop() {
			k := newSpace(b).kernel()
			syncKernel(b, k, nil, tab)
		}
	})
	b.Run("restart", func(b *testing.B) {
		k := newSpace(b).kernel()
		syncKernel(b, k, nil, tab)
		for b.Loop() {
			if _, ops := syncKernel(b, k, nil, tab); !ops.Empty() {
				b.Fatalf("%d operations", ops.Count())
			}
		}
	})
}

func BenchmarkDerive(b *testing.B) {
	v := benchView(10000)
	for b.Loop() {
		Derive(v, testLocal())
	}
}
