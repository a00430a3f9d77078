package flowcache

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"nodenet/lb/flowcache/window"
	"nodenet/lb/nft"
)

// TableName is that of the cache's nftables table. It exists while the programs are loaded, and ends with the process.
const TableName = "nodenet-cache"

// Veto is a priority for packets that must not be learned, and that end their connection's entries. Queueing
// disciplines treat it like 0, because they look at the lower four bits and the upper sixteen.
const Veto = 0x10

// table returns the rules that the programs rely on.
func table(d Devices) nft.TableSpec {
	const afterConntrack, afterOthers = -199, 1000
	veto := nft.Rule{nft.In("links", nft.Oif), nft.In("links", nft.Iif), nft.MatchPriority{Mask: nft.AllBits},
		nft.PutPriority{Class: Veto}}
	var reasons []nft.Stmt
	if d.Marks {
		reasons = append(reasons, nft.MatchMark{Bits: nft.AllBits}, nft.MatchHelper{})
	}
	if d.EachUDP {
		reasons = append(reasons, nft.MatchProto{Proto: nft.UDP})
	}
	var forward []nft.Rule
	for _, reason := range reasons {
		forward = append(forward, append(nft.Rule{reason}, veto...))
	}
	// The rules judge each packet of a new flow. It may also replace one that somebody has deleted, and lack its window.
	forward = append(forward, nft.Rule{nft.MatchState{States: nft.Established | nft.Untracked}, nft.Accept}, veto)

	forConntrack := []nft.Rule{{nft.MatchPriority{Mask: nft.AllBits, Value: window.Priority}, nft.Drop}}

	links := slices.Clone(d.Bridges)
	if d.NIC != "" {
		links = append(links, d.NIC)
	}
	links = slices.Compact(slices.Sorted(slices.Values(append(links, d.Tunnels...))))
	return nft.TableSpec{Family: "inet", Name: TableName, Owned: true,
		Sets: []nft.Set{nft.SetOf("links", []nft.Kind{nft.KindIfname}, links, nft.Key(nil).Ifname)},
		Chains: []nft.Chain{
			{Name: "forward", Type: "filter", Hook: "forward", Priority: afterOthers, Rules: forward},
			{Name: "windows", Type: "filter", Hook: "output", Priority: afterConntrack, Rules: forConntrack},
			{Name: "echoes", Type: "filter", Hook: "prerouting", Priority: afterConntrack, Rules: forConntrack},
		}}
}

var errStrict = errors.New("net.netfilter.nf_conntrack_tcp_be_liberal is 0")

// checkLiberal fails if the operator wants conntrack to check the window of each segment.
func checkLiberal() error {
	value, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal")
	switch {
	case errors.Is(err, fs.ErrNotExist): // the kernel tracks nothing
	case err != nil:
		return fmt.Errorf("read a setting of conntrack: %w", err)
	case strings.TrimSpace(string(value)) == "0":
		return errStrict
	}
	return nil
}
