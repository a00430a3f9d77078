package nft

import (
	"errors"
	"fmt"

	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// CountIn sends the packets of flows with a translated destination through a chain that only counts. Trace leaves
// that chain out, because it decides nothing.
type CountIn struct {
	Chain string
	First bool // only the first packet of each flow
}

func (s CountIn) String() string {
	if s.First {
		return "ct status & (confirmed | dnat) == dnat jump " + s.Chain
	}
	return "ct status dnat jump " + s.Chain
}

func (c *compiler) countIn(s CountIn) {
	const confirmed, translated = 1 << 3, 1 << 5 // IPS_CONFIRMED: its first packet has passed; IPS_DST_NAT
	if s.First {
		c.add(&expr.Ct{Key: expr.CtKeySTATUS, Register: 1})
		c.mask(binaryutil.NativeEndian.PutUint32(confirmed | translated))
		c.equal(false, binaryutil.NativeEndian.PutUint32(translated)...)
	} else {
		c.stmt(MatchDNAT{})
	}
	c.stmt(Jump(s.Chain))
}

// Counter is what the lookups of one element have matched.
type Counter struct{ Packets, Bytes uint64 }

// ElemCounters returns the counters of a set that is Counted, by the keys of its elements. An element may be missing
// while the kernel resizes the set: see elements. A set that is missing has none.
func (k *Conn) ElemCounters(family string, s *Set) (map[string]Counter, error) {
	elems, err := k.conn.GetSetElements(kernelSet(kernelTable(family, TableName, false), s))
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return nil, fmt.Errorf("read counters of set %s: %w", s.Name, Explain(err))
	}
	out := make(map[string]Counter, len(elems))
	for _, e := range elems {
		if e.Counter != nil {
			out[pad(e.Key)] = Counter{e.Counter.Packets, e.Counter.Bytes}
		}
	}
	return out, nil
}
