package flowcache

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/cilium/ebpf"

	"nodenet/lb/flowcache/window"
)

// record is a copy of an entry with its progress.
type record struct {
	flow
	value []byte
}

func readRecord(maps map[string]*ebpf.Map, f flow) (record, error) {
	r := record{flow: f, value: make([]byte, f.kind.recordBytes())}
	if err := maps[f.kind.local(entriesMap)].Lookup([]byte(f.key), r.value); err != nil {
		return r, fmt.Errorf("read an entry: %w", err)
	}
	return r, nil
}

// listRecords returns the entries of all kinds.
func listRecords(maps map[string]*ebpf.Map) (map[flow]record, error) {
	records := map[flow]record{}
	for _, of := range kinds {
		keys, err := keysOf(maps[of.local(entriesMap)])
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			r, err := readRecord(maps, flow{of, string(key)})
			if err == nil {
				records[r.flow] = r
			} else if !errors.Is(err, ebpf.ErrKeyNotExist) {
				return nil, err
			}
		}
	}
	return records, nil
}

func (r record) expiry() uint64 { return binary.NativeEndian.Uint64(r.value[atExpiry:]) }

// inbound returns the index of the interface by which its packets arrive.
func (r record) inbound() int { return int(binary.NativeEndian.Uint32(r.value[entryIn:])) }

// reverse returns the other direction of its connection.
func (r record) reverse() flow {
	n := r.kind.addrBytes()
	out := r.value[entryOutKey:]
	return flow{r.kind, string(slices.Concat(out[n:2*n], out[:n], out[2*n+2:2*n+4], out[2*n:2*n+2]))}
}

// progress returns the bytes from a field on. Only TCP has any.
func (r record) progress(field int16) []byte { return r.value[r.kind.entryBytes()+field:] }

func (r record) id() uint32 { return binary.NativeEndian.Uint32(r.progress(progressID)) }

// skipped reports whether conntrack has missed the last segment of a TCP connection's direction.
func (r record) skipped() bool { return r.kind.transport == tcp && r.progress(progressSkipped)[0] != 0 }

// granted reports whether conntrack may have missed any.
func (r record) granted() bool { return r.kind.transport == tcp && r.progress(progressGranted)[0] != 0 }

func (r record) sender() window.Sender {
	n := r.kind.addrBytes()
	key := []byte(r.key)
	return window.Sender{
		From:   addrPort(key[:n], key[2*n:]),
		To:     addrPort(key[n:2*n], key[2*n+2:]),
		End:    binary.NativeEndian.Uint32(r.progress(progressEnd)),
		Ack:    binary.NativeEndian.Uint32(r.progress(progressAck)),
		Window: binary.BigEndian.Uint16(r.progress(progressWindow)),
	}
}

func addrPort(addr, port []byte) netip.AddrPort {
	a, _ := netip.AddrFromSlice(addr)
	return netip.AddrPortFrom(a, binary.BigEndian.Uint16(port))
}
