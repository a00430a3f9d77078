package shortcut

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	tcx "github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/overlay/link"
)

// Sizes of the maps. Packets of further pairs stay in VXLAN.
const (
	mostBlocks = 1 << 20
	mostPairs  = 1024
)

const (
	sendName    = "nodenet_send"
	receiveName = "nodenet_receive"
)

var errUnsupported = errors.New("it needs Linux 6.6 with bpf(2) and cls_bpf")

// blockValue is what the programs know of a block.
type blockValue struct {
	Tunnel uint32 // the index of its network's interface
	ID     uint32
	MAC    [6]byte // of its node's tunnels
	Own    uint16  // 1: it is this node's
}

// pairKey has the IDs of a block of this node and of a peer's block.
type pairKey struct{ Own, Far uint32 }

// pairValue is written by the programs alone.
type pairValue struct {
	Packets    uint64 // that were sent, with VXLAN or without
	Unanswered uint64 // probes since the last answer, or closedAt more if there was none
}

// kernel holds the programs and maps for one WireGuard device.
type kernel struct {
	device    netlink.Link
	objects   *ebpf.Collection
	receiveID int
	senders   map[int]tcx.Link // by the index of their tunnel
	socket    int              // sends probes
}

func openKernel(device netlink.Link) (*kernel, error) {
	objects, err := load(device.Attrs().Index)
	if errors.Is(err, unix.ENOMEM) || errors.Is(err, unix.EMFILE) {
		return nil, fmt.Errorf("load eBPF programs: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnsupported, err)
	}
	k := &kernel{device: device, objects: objects, senders: map[int]tcx.Link{}}
	info, err := objects.Programs[receiveName].Info()
	if err == nil {
		id, _ := info.ID() // all kernels with TCX have one
		k.receiveID = int(id)
		k.socket, err = openProbeSocket()
	}
	if err != nil {
		objects.Close()
		return nil, err
	}
	return k, nil
}

func load(wireGuard int) (*ebpf.Collection, error) {
	// Loopback is asked, because the error must not depend on a device that may go.
	const loopback = 1
	if _, err := tcx.QueryPrograms(tcx.QueryOptions{Target: loopback, Attach: ebpf.AttachTCXEgress}); err != nil {
		return nil, err
	}
	s := &ebpf.CollectionSpec{Maps: map[string]*ebpf.MapSpec{}, Programs: map[string]*ebpf.ProgramSpec{}}
	for _, v := range versions {
		s.Maps[v.name] = &ebpf.MapSpec{Name: "nodenet_" + v.name, Type: ebpf.LPMTrie, KeySize: uint32(4 + v.addrLen),
			ValueSize: uint32(binary.Size(blockValue{})), MaxEntries: mostBlocks, Flags: unix.BPF_F_NO_PREALLOC}
	}
	s.Maps[pairsMap] = &ebpf.MapSpec{Name: "nodenet_" + pairsMap, Type: ebpf.Hash, MaxEntries: mostPairs,
		KeySize: uint32(binary.Size(pairKey{})), ValueSize: uint32(binary.Size(pairValue{}))}
	programs := map[string]asm.Instructions{sendName: sendProgram(wireGuard), receiveName: receiveProgram()}
	for name, code := range programs {
		s.Programs[name] = &ebpf.ProgramSpec{Name: name, Type: ebpf.SchedCLS, License: "Apache-2.0", Instructions: code}
	}
	return ebpf.NewCollection(s)
}

// close ends the sending. The filter keeps the receiving program and the maps alive.
func (k *kernel) close() {
	_ = k.keepSenders(nil) // it attaches nothing
	_ = unix.Close(k.socket)
	k.objects.Close()
}

// filterOf identifies our filter on the WireGuard device.
func filterOf(device netlink.Link) *netlink.BpfFilter {
	return &netlink.BpfFilter{Fd: -1, FilterAttrs: netlink.FilterAttrs{LinkIndex: device.Attrs().Index,
		Parent: netlink.HANDLE_MIN_INGRESS, Priority: link.RouteProtocol, Handle: 1, Protocol: unix.ETH_P_ALL}}
}

// keepReceiver attaches the receiving program unless it is there. It replaces an earlier daemon's in one step.
func (k *kernel) keepReceiver() error {
	filters, _ := netlink.FilterList(k.device, netlink.HANDLE_MIN_INGRESS) // if in doubt, it is attached again
	if slices.ContainsFunc(filters, func(f netlink.Filter) bool {
		b, ok := f.(*netlink.BpfFilter)
		return ok && b.Id == k.receiveID
	}) {
		return nil
	}
	err := netlink.QdiscAdd(&netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{LinkIndex: k.device.Attrs().Index,
		Parent: netlink.HANDLE_CLSACT, Handle: netlink.MakeHandle(0xffff, 0)}})
	if err == nil || errors.Is(err, unix.EEXIST) {
		f := filterOf(k.device)
		f.Fd = k.objects.Programs[receiveName].FD()
		f.Name = receiveName
		f.DirectAction = true
		err = netlink.FilterReplace(f)
	}
	switch {
	case errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EOPNOTSUPP): // a module is missing
		return fmt.Errorf("%w: %w", errUnsupported, err)
	case err != nil:
		return fmt.Errorf("add a tc filter to %s: %w", link.WireGuardName, err)
	}
	return nil
}

// removeReceiver makes the probes of all peers fail.
func removeReceiver(device netlink.Link) {
	_ = netlink.FilterDel(filterOf(device)) // there may be none
}

// keepSenders leaves the sending program on exactly these tunnels. It comes last, because the flow cache learns from
// the packets that leave.
func (k *kernel) keepSenders(tunnels []int) error {
	for index, l := range k.senders {
		if !slices.Contains(tunnels, index) {
			_ = l.Close() // its interface may be gone
			delete(k.senders, index)
		}
	}
	for _, index := range tunnels {
		if k.senders[index] != nil {
			continue
		}
		l, err := tcx.AttachTCX(tcx.TCXOptions{Interface: index, Program: k.objects.Programs[sendName],
			Attach: ebpf.AttachTCXEgress, Anchor: tcx.Tail()})
		switch {
		case err == nil:
			k.senders[index] = l
		case !errors.Is(err, unix.ENODEV):
			return fmt.Errorf("attach an eBPF program to interface %d: %w", index, err)
		}
	}
	return nil
}

func versionOf(p netip.Prefix) version {
	if p.Addr().Is4() {
		return ipv4
	}
	return ipv6
}

func blockKey(p netip.Prefix) []byte {
	return append(binary.NativeEndian.AppendUint32(nil, uint32(p.Bits())), p.Addr().AsSlice()...)
}

func (k *kernel) putBlock(p netip.Prefix, value blockValue) error {
	if err := k.objects.Maps[versionOf(p).name].Put(blockKey(p), value); err != nil {
		return fmt.Errorf("add block %s to an eBPF map: %w", p, err)
	}
	return nil
}

func (k *kernel) deleteBlock(p netip.Prefix) error {
	if err := k.objects.Maps[versionOf(p).name].Delete(blockKey(p)); err != nil {
		return fmt.Errorf("delete block %s from an eBPF map: %w", p, err)
	}
	return nil
}

// pairs returns the pairs of blocks that have had packets since they were last deleted.
func (k *kernel) pairs() (map[pairKey]pairValue, error) {
	all := map[pairKey]pairValue{}
	var key pairKey
	var value pairValue
	entries := k.objects.Maps[pairsMap].Iterate()
	for entries.Next(&key, &value) {
		all[key] = value
	}
	if err := entries.Err(); err != nil {
		return nil, fmt.Errorf("list an eBPF map: %w", err)
	}
	return all, nil
}

func (k *kernel) deletePair(key pairKey) error {
	if err := k.objects.Maps[pairsMap].Delete(key); err != nil {
		return fmt.Errorf("delete from an eBPF map: %w", err)
	}
	return nil
}
