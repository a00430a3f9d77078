package tunnel

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// forwarding is the count of the packets that this host has forwarded, and when it was seen to grow.
type forwarding struct {
	packets uint64
	grown   time.Time
}

// forwarded takes a file that cannot be read for no packets: a host without IPv6 lacks the second one.
func (*sockets) forwarded() uint64 {
	snmp, _ := os.ReadFile("/proc/net/snmp")
	snmp6, _ := os.ReadFile("/proc/net/snmp6")
	return forwardedIn(string(snmp), string(snmp6))
}

// forwardedIn adds up the counters of both IP versions. The first text begins with a line of names and one of values,
// and the second has a name and a value on each line.
func forwardedIn(snmp, snmp6 string) (packets uint64) {
	add := func(value string) {
		if n, err := strconv.ParseUint(strings.TrimSpace(value), 10, 64); err == nil {
			packets += n
		}
	}
	if lines := strings.SplitN(snmp, "\n", 3); len(lines) == 3 {
		values := strings.Fields(lines[1])
		if i := slices.Index(strings.Fields(lines[0]), "ForwDatagrams"); i >= 0 && i < len(values) {
			add(values[i])
		}
	}
	_, rest, _ := strings.Cut(snmp6, "Ip6OutForwDatagrams")
	value, _, _ := strings.Cut(rest, "\n")
	add(value)
	return packets
}
