package flowcache

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"sync"

	"github.com/cilium/ebpf"
)

// Usage is the traffic to and from one address and port of a service. Bytes include the IP headers.
type Usage struct{ Packets, Bytes uint64 }

// kernel is the loaded programs and their maps. It is safe for concurrent use; after close, its methods do nothing.
type kernel struct {
	ids map[string]ebpf.ProgramID // by the names of the programs

	mu         sync.Mutex
	objects    *ebpf.Collection // nil after close
	generation uint32
	counted    map[netip.AddrPort]Usage // the values of the maps "vips" at the last reading
}

func openKernel(t tuning) (*kernel, error) {
	objects, err := load(t)
	if err != nil {
		return nil, err
	}
	k := &kernel{objects: objects, ids: map[string]ebpf.ProgramID{}, counted: map[netip.AddrPort]Usage{}}
	for name, p := range objects.Programs {
		info, err := p.Info()
		if err != nil {
			objects.Close()
			return nil, fmt.Errorf("identify eBPF programs: %w", err)
		}
		k.ids[name], _ = info.ID() // all kernels with TCX have one
	}
	return k, nil
}

// use calls f unless the kernel is nil or closed.
func (k *kernel) use(f func() error) error {
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.objects == nil {
		return nil
	}
	return f()
}

func (k *kernel) close() {
	_ = k.use(func() error { // it returns no error
		k.objects.Close()
		k.objects = nil
		return nil
	})
}

// forget voids all entries and routes, and those that packets on the slow path are about to create.
func (k *kernel) forget() error {
	return k.use(func() error {
		k.generation++
		return k.objects.Maps[generationMap].Put(uint32(0), k.generation)
	})
}

// bypass adds or removes an interface of a tunnel that packets may skip.
func (k *kernel) bypass(tunnel int, may bool) error {
	return k.use(func() error {
		if may {
			return k.objects.Maps[tunnelsMap].Put(uint32(tunnel), uint32(0))
		}
		return k.objects.Maps[tunnelsMap].Delete(uint32(tunnel))
	})
}

// tally returns the outcomes of all packets so far.
func (k *kernel) tally() (sum tally, err error) {
	err = k.use(func() error {
		values := make([][cpuBytes]byte, ebpf.MustPossibleCPU())
		if err := k.objects.Maps[cpuMap].Lookup(uint32(0), values); err != nil {
			return fmt.Errorf("read packet counters: %w", err)
		}
		for i := range values {
			for result := range sum {
				sum[result] += binary.NativeEndian.Uint64(values[i][8*result:])
			}
		}
		return nil
	})
	return sum, err
}

// takeCached returns the connections that were reported since the last call.
func (k *kernel) takeCached() (map[Connection]event, error) {
	taken := map[Connection]event{}
	return taken, k.use(func() error {
		for _, v := range versions {
			m := k.objects.Maps[cachedMap+v.suffix]
			keys, err := keysOf(m)
			if err != nil {
				return err
			}
			for _, key := range keys {
				var state uint32
				if err := m.LookupAndDelete(key, &state); err != nil {
					return fmt.Errorf("take a cached connection: %w", err)
				}
				taken[v.connection(key)] = event(state)
			}
		}
		return nil
	})
}

// takeUsage returns the traffic of services since the last call. With prune, it frees the counters of idle ones.
func (k *kernel) takeUsage(prune bool) (map[netip.AddrPort]Usage, error) {
	grown := map[netip.AddrPort]Usage{}
	return grown, k.use(func() error {
		var errs []error
		for _, v := range versions {
			m := k.objects.Maps[servicesMap+v.suffix]
			keys, err := keysOf(m)
			errs = append(errs, err)
			for _, key := range keys {
				errs = append(errs, k.readUsage(m, key, prune, grown))
			}
		}
		return errors.Join(errs...)
	})
}

func (k *kernel) readUsage(m *ebpf.Map, key []byte, prune bool, grown map[netip.AddrPort]Usage) error {
	service := addrPort(key[:len(key)-2], key[len(key)-2:])
	was := k.counted[service]
	now, err := sumUsage(m.Lookup, key)
	if err != nil {
		return err
	}
	k.counted[service] = now
	if prune && now == was {
		if now, err = sumUsage(m.LookupAndDelete, key); err != nil {
			return err
		}
		delete(k.counted, service)
	}
	if now != was {
		grown[service] = Usage{now.Packets - was.Packets, now.Bytes - was.Bytes}
	}
	return nil
}

// sumUsage adds up the counters of all processors.
func sumUsage(lookUp func(key, values any) error, key []byte) (sum Usage, _ error) {
	values := make([]Usage, ebpf.MustPossibleCPU())
	if err := lookUp(key, values); err != nil {
		return sum, fmt.Errorf("read a service's counters: %w", err)
	}
	for _, u := range values {
		sum.Packets += u.Packets
		sum.Bytes += u.Bytes
	}
	return sum, nil
}

// keysOf lists a map from which the programs delete nothing.
func keysOf(m *ebpf.Map) (keys [][]byte, _ error) {
	key, err := m.NextKeyBytes(nil)
	for key != nil && len(keys) < int(m.MaxEntries()) {
		keys = append(keys, key)
		key, err = m.NextKeyBytes(key)
	}
	if err != nil {
		return nil, fmt.Errorf("list an eBPF map: %w", err)
	}
	return keys, nil
}

func (v version) connection(key []byte) Connection {
	n := v.addrBytes()
	return Connection{addrPort(key[:n], key[2*n:]), addrPort(key[n:2*n], key[2*n+2:])}
}

func addrPort(addr, port []byte) netip.AddrPort {
	a, _ := netip.AddrFromSlice(addr)
	return netip.AddrPortFrom(a, binary.BigEndian.Uint16(port))
}
