package robustness

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
)

// usage counts what a node holds: kernel objects, live records by kind, goroutines and heap.
type usage map[string]int

func (c *cluster) awaitGreen() {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	c.must(c.Lab.WaitConverged(ctx))
}

// baseline returns the highest usage among the nodes of the new cluster.
func (c *cluster) baseline() usage {
	if c.encrypted { // the range of devices and its rules stay after the first one
		c.nodectl(1, "device add first --network pods")
		c.nodectl(1, "device rm first")
		c.converge()
	}
	c.awaitGreen()
	most := usage{}
	for _, node := range c.nodes {
		u, err := c.measure(node)
		c.must(err)
		for what, n := range u {
			most[what] = max(most[what], n)
		}
	}
	return most
}

func (c *cluster) removeAll(kinds ...string) {
	for _, o := range c.agreed.sorted() {
		if slices.Contains(kinds, o.kind) && o != trustMode {
			c.nodectl(1, o.kind+" rm "+o.name, remove(o))
		}
	}
}

func (c *cluster) removeEverything() {
	c.note("remove everything")
	for _, node := range c.nodes {
		c.vacate(node, "")
		if o := (object{"drain", nodeName(node)}); c.agreed[o] != nil {
			c.nodectl(node, "node drain --undo --detach", remove(o))
		}
	}
	if c.agreed[ipv4Only] != nil {
		c.nodectl(1, "publish ipv6 on", remove(ipv4Only))
	}
	if c.agreed[trustMode] != nil {
		c.nodectl(1, "trust close", remove(trustMode))
	}
	c.converge()
	c.removeDNSSettings()
	c.removeMachines()
	c.removeAll(append([]string{"network", "trust"}, fileKinds...)...)
	for slot := range slots {
		c.perform(conditions{}, operation{node: 1, cmdline: "nodectl apply -f - --prune --force",
			stdin: fmt.Sprintf("owner file%d\n", slot)})
	}
	c.removeStrayBackends()
	c.agreed, c.writes = nil, nil
	c.verify()
}

// removeStrayBackends replaces and removes each service that got a backend while another node removed it. The daemon
// would keep that backend for ten minutes, as a conflict.
func (c *cluster) removeStrayBackends() {
	c.converge()
	var conflicts []api.Conflict
	c.must(c.query(1, "conflicts", &conflicts))
	for _, conflict := range conflicts {
		if strings.HasPrefix(conflict.Detail, "its service was removed") {
			c.t.Logf("stray backend: %s", conflict.What)
			name := strings.TrimPrefix(conflict.Winner, "the removal of service ")
			c.nodectl(1, "service add "+name+" --port 7000 --select app=none")
			c.nodectl(1, "service rm "+name)
		}
	}
}

// returnsTo waits until no node holds more than the baseline allows. Blocks and rings are released in the background.
func (c *cluster) returnsTo(before usage) {
	c.awaitGreen()
	for _, node := range c.nodes {
		c.eventually(3*patience, func() error {
			now, err := c.measure(node)
			for _, what := range slices.Sorted(maps.Keys(now)) {
				if !c.allowed(what, before[what], now[what]) {
					err = errors.Join(err, violated("leave",
						"after removing everything, node%d has %d %s; the baseline is %d",
						node, now[what], what, before[what]))
				}
			}
			return err
		})
	}
}

func (c *cluster) allowed(what string, before, now int) bool {
	switch what {
	case "goroutines":
		return now <= before+before/4
	case "bytes of heap":
		return now <= 2*before
	case "elements of taken6": // the bridge gets a link-local address with its first port
		return now <= before+1
	case "vip records": // a service of labels keeps its address for ten minutes
		return now <= 2*slots+1
	case "sealed records", "encryption records", "device-range records", "trust-mode records", "horizon records",
		"trust-defaults records", "publish-mode records":
		return now <= 1 // one for the cluster, from its first use
	case "released records": // one for each address that a workload had in the last day, up to ipam's limit for a node
		return now <= 4096*c.size
	case "synced records", "wireguard records":
		return now <= c.size
	case "forgotten records", "token records":
		return now <= 2*len(c.former)
	case "ring records": // compaction leaves each node up to four ranges in each of the three rings
		return now <= before+4*3*c.size
	case "removed networks' ring records":
		return now == 0
	}
	return now <= before
}

func (c *cluster) measure(node int) (usage, error) {
	u := usage{}
	for what, command := range map[string]string{
		"links": "ip -o link", "addresses": "ip -o address show scope global", "routing rules": "ip rule",
		"routes": "ip -o route show table all proto 78", "neighbours": "ip neighbour show nud permanent",
		"FDB entries": "bridge fdb show dev nv-pods",
	} {
		out, err := c.run(node, patience, command, "")
		if err != nil {
			return nil, fmt.Errorf("node%d: %s: %w", node, command, err)
		}
		u[what] = strings.Count(out, "\n")
	}
	for _, p := range []struct{ what, path, pattern string }{
		{"goroutines", "goroutine?debug=1", `profile: total (\d+)`},
		{"bytes of heap", "heap?debug=1&gc=1", `# HeapAlloc = (\d+)`},
	} {
		out, err := fetch(c.Lab.Node(node).Netns, "127.0.0.1:6053",
			"GET /debug/pprof/"+p.path+" HTTP/1.0\r\n\r\n", patience)
		if err != nil {
			return nil, err
		}
		if u[p.what], err = strconv.Atoi(c.Match(out, p.pattern)); err != nil {
			return nil, err
		}
	}
	return u, errors.Join(c.countRuleset(node, u), c.countRecords(node, u))
}

// lasting matches what stays by design: the chains that services with the same number of backends share and their
// map, the emptied chains of encryption, and sets whose elements time out.
var lasting = regexp.MustCompile(`^(lb|np)-\d|^gate_|^(bkt|first6|homes6)$`)

var (
	nftTable    = regexp.MustCompile(`(?ms)^table \S+ (\S+) \{(.*?)^\}`)
	nftObject   = regexp.MustCompile(`(?ms)^\t(\w+) (\S+) \{[^\n]*(.*?)^\t\}`)
	nftElements = regexp.MustCompile(`(?s)elements = \{.*`)
)

// countRuleset reads the text form, because nft 1.0.6 garbles the JSON of a table with flags.
func (c *cluster) countRuleset(node int, u usage) error {
	out, err := c.run(node, patience, "nft -a list ruleset", "")
	if err != nil {
		return err
	}
	for _, table := range nftTable.FindAllStringSubmatch(out, -1) {
		u["nft tables"]++
		for _, o := range nftObject.FindAllStringSubmatch(table[2], -1) {
			kind, name, body := o[1], o[2], o[3]
			if lasting.MatchString(name) {
				continue
			}
			u["nft "+kind+"s "+table[1]]++
			u["nft rules "+table[1]] += strings.Count(body, "# handle")
			if elements := nftElements.FindString(body); elements != "" {
				u["elements of "+name] += 1 + strings.Count(elements, ",")
			}
		}
	}
	if u["nft rules nodenet"] == 0 || u["elements of networks"] == 0 {
		return fmt.Errorf("node%d: no rules or no networks in:\n%s", node, out)
	}
	return nil
}

// countRecords reads a snapshot: a line, then parts with a length, of which the first and the last have no records.
// Tombstones, ended leases and the records of former members do not count, because they stay for a day or more.
func (c *cluster) countRecords(node int, u usage) error {
	file := filepath.Join(c.t.TempDir(), "snapshot")
	if _, err := c.run(node, patience, "nodectl snapshot save "+file, ""); err != nil {
		return err
	}
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var parts [][]byte
	for _, data, _ = bytes.Cut(data, []byte("\n")); len(data) > 0; {
		end := 4 + binary.BigEndian.Uint32(data)
		parts, data = append(parts, data[4:end]), data[end:]
	}
	for _, part := range parts[1 : len(parts)-1] {
		var records []state.Record
		if err := state.Decode(part, &records); err != nil {
			return fmt.Errorf("snapshot of node%d: %w", node, err)
		}
		for _, r := range records {
			if r.ID.Kind == state.KindRing && strings.HasPrefix(r.ID.Key, "net") {
				r.ID.Kind = "removed networks' ring"
			}
			var lease state.LeaseValue
			ended := r.ID.Kind == state.KindLease && state.Decode(r.Value, &lease) == nil &&
				(lease.Ended || slices.Contains(c.former, string(lease.Server)))
			if !r.Deleted && !ended && !c.recallsWorkload(r) && !slices.Contains(c.former, string(r.ID.Owner)) {
				u[string(r.ID.Kind)+" records"]++
			}
		}
	}
	return nil
}

// recallsWorkload reports whether a record keeps a former workload's address from being assigned. A node that has left
// and joined again may still track a LAN client's connections to it, and takes it for a peer of the host for eight days.
func (c *cluster) recallsWorkload(r state.Record) bool {
	var f state.Foreign
	return r.ID.Kind == state.KindForeign && state.Decode(r.Value, &f) == nil &&
		len(c.former) > 0 && f.Prefix.IsSingleIP() && slices.Contains(c.assigned, f.Prefix.Addr())
}
