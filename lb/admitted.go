package lb

import (
	"fmt"
	"net"
	"net/netip"

	"nodenet/lb/nft"
)

// Source is an IPv4 address from which a MAC may send.
type Source struct {
	MAC      net.HardwareAddr
	Addr     netip.Addr
	Attached bool // behind a port that nodenet made
}

// Admitted reads the sources from the kernel. Before Run, they are those of the daemon that ran last.
func (b *LB) Admitted() (list []Source, err error) {
	if b.guard == nil {
		return nil, nil
	}
	sets, err := b.guard.Sets("bridge")
	if err != nil {
		return nil, fmt.Errorf("read the admitted sources: %w", err)
	}
	port, mac := nft.KindIfname.Size(), nft.KindEther.Size()
	var own []nft.Elem
	attached := map[string]bool{}
	for _, s := range sets {
		switch s.Name {
		case nft.V4.Name("own"):
			own = s.Elems
		case "sources":
			for _, e := range s.Elems {
				attached[e.Key[min(port, len(e.Key)):]] = true
			}
		}
	}
	for _, e := range own {
		if len(e.Key) == mac+nft.KindAddr.Size() {
			list = append(list, Source{net.HardwareAddr(e.Key[:6]), nft.ReadAddr(e.Key[mac:]), attached[e.Key]})
		}
	}
	return list, nil
}
