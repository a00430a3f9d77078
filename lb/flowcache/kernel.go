package flowcache

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"

	"github.com/cilium/ebpf"

	"nodenet/lb/nft"
)

// Service is the destination that clients connect to.
type Service struct {
	Protocol uint8 // TCP or UDP
	netip.AddrPort
}

// Usage is the traffic to and from a service. Bytes include the IP headers.
type Usage struct{ Packets, Bytes uint64 }

// kernel is the loaded programs with their maps and rules. It is safe for concurrent use; after close, its methods do
// nothing.
type kernel struct {
	ids    map[string]ebpf.ProgramID // by the names of the programs
	keeper *keeper

	mu         sync.Mutex
	objects    *ebpf.Collection // nil after close
	rules      *nft.Conn        // owns the table
	generation uint32
	counted    map[Service]Usage // the values of the maps "vips" at the last reading
}

func openKernel(log *slog.Logger, t tuning, d Devices) (*kernel, error) {
	objects, err := load(t)
	if err != nil {
		return nil, err
	}
	k := &kernel{objects: objects, ids: map[string]ebpf.ProgramID{}, counted: map[Service]Usage{}}
	if err := k.complete(log, d); err != nil {
		k.close()
		return nil, err
	}
	return k, nil
}

func (k *kernel) complete(log *slog.Logger, d Devices) (err error) {
	for name, p := range k.objects.Programs {
		info, err := p.Info()
		if err != nil {
			return fmt.Errorf("identify eBPF programs: %w", err)
		}
		k.ids[name], _ = info.ID() // all kernels with TCX have one
	}
	if k.rules, err = nft.Open(); err != nil {
		return err
	}
	if err := k.setRules(d); err != nil {
		return err
	}
	k.keeper, err = openKeeper(log, k.objects.Maps)
	return err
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
		if k.keeper != nil {
			k.keeper.close()
		}
		if k.rules != nil {
			_ = k.rules.Close()
		}
		k.objects.Close()
		k.objects = nil
		return nil
	})
}

// errRules is a failure that may pass: the table of the last daemon or of the last use may still be there.
var errRules = errors.New("table " + TableName + " is missing")

// setRules replaces the table.
func (k *kernel) setRules(d Devices) error {
	return k.use(func() error {
		if err := k.rules.Apply(nft.Ops{Replace: []nft.TableSpec{table(d)}}); err != nil {
			return fmt.Errorf("%w: %w", errRules, err)
		}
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

// peers returns those that the programs want to send to, and whether they have done so since setPeer.
func (k *kernel) peers() (map[netip.Addr]bool, error) {
	used := map[netip.Addr]bool{}
	return used, k.use(func() error {
		var key [4]byte
		var value [peerBytes]byte
		each := k.objects.Maps[peersMap].Iterate()
		for each.Next(&key, &value) {
			used[netip.AddrFrom4(key)] = value[peerUsed] != 0
		}
		if err := each.Err(); err != nil {
			return fmt.Errorf("list peers: %w", err)
		}
		return nil
	})
}

// setPeer says whether packets to a known peer may skip the tunnel.
func (k *kernel) setPeer(peer netip.Addr, proven bool) {
	var value [peerBytes]byte
	if proven {
		value[peerProven] = 1
	}
	if err := k.use(func() error { return k.objects.Maps[peersMap].Put(peer.As4(), value) }); err != nil {
		k.deletePeer(peer) // no earlier proof may stay
	}
}

func (k *kernel) deletePeer(peer netip.Addr) {
	_ = k.use(func() error { return k.objects.Maps[peersMap].Delete(peer.As4()) }) // fails only if it is gone
}

// takeUsage returns the traffic of services since the last call. With prune, it frees the counters of idle ones.
func (k *kernel) takeUsage(prune bool) (map[Service]Usage, error) {
	grown := map[Service]Usage{}
	return grown, k.use(func() error {
		var errs []error
		for _, of := range kinds {
			keys, err := keysOf(k.objects.Maps[of.local(servicesMap)])
			errs = append(errs, err)
			for _, key := range keys {
				errs = append(errs, k.readUsage(of, key, prune, grown))
			}
		}
		return errors.Join(errs...)
	})
}

func (k *kernel) readUsage(of kind, key []byte, prune bool, grown map[Service]Usage) error {
	m := k.objects.Maps[of.local(servicesMap)]
	service := Service{of.number, addrPort(key[:len(key)-2], key[len(key)-2:])}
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

// keysOf lists a map. If the programs delete keys meanwhile, it repeats some, and may miss others.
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
