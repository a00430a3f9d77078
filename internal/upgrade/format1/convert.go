package format1

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

type converter struct {
	Host
	local     map[nodeNetwork]bool
	hostnames map[client]string
}

type client struct{ network, mac string }

// hostnames returns the names that DHCP clients have sent.
func hostnames(records []state.Record) map[client]string {
	names := map[client]string{}
	for _, r := range records {
		if r.ID.Kind != state.KindLease || r.Deleted {
			continue
		}
		if l, ok := decode[state.LeaseValue](&r); ok && l.Bound() && word.IsLabel(l.Hostname) {
			names[client{l.Network, l.MAC}] = l.Hostname
		}
	}
	return names
}

type nodeNetwork struct {
	node    state.NodeID
	network string
}

// localNetworks returns the networks with `overlay none`, in either format.
func localNetworks(records []state.Record) map[nodeNetwork]bool {
	local := map[nodeNetwork]bool{}
	for _, r := range records {
		if r.ID.Kind != state.KindNetwork || r.Deleted {
			continue
		}
		old, isOld := decode[network](&r)
		today, isToday := decode[spec.Network](&r)
		local[nodeNetwork{r.ID.Owner, r.ID.Key}] = isOld && old.Overlay == spec.OverlayNone || isToday && today.Local()
	}
	return local
}

func decode[T any](r *state.Record) (*T, bool) {
	v := new(T)
	return v, state.Decode(r.Value, v) == nil
}

// convert returns the records that take the place of one of format 1, and nil for any other. The
// two formats of a kind give one of their keys different types, so no value decodes as both.
func (c *converter) convert(r state.Record) ([]state.Record, error) {
	switch r.ID.Kind {
	case state.KindService:
		// Format 1 always has key 4, the ports. Format 2 has the selector there, or nothing.
		if v, ok := decode[service](&r); ok && hasKey4(&r) {
			return replace(r, r.ID.Key, v.today())
		}
	case state.KindBackend:
		if v, ok := decode[backend](&r); ok {
			return replace(r, r.ID.Key, v.today())
		}
	case state.KindNetwork:
		if v, ok := decode[network](&r); ok {
			return replace(r, r.ID.Key, v.today())
		}
	case state.KindPublish:
		if v, ok := decode[publish](&r); ok {
			p := v.today(r.ID.Owner)
			return replace(r, p.Key(), p)
		}
	case state.KindEndpoint:
		if e, ok := decode[state.Endpoint](&r); ok {
			for i := range e.Ports {
				e.Ports[i].Name = portName(e.Ports[i].Name)
			}
			// Its lease was an endpoint of its own, with the host name that the client sent.
			if name := c.hostnames[client{e.Network, e.MAC}]; e.Leases() && name != "" && name != e.Name {
				e.Aliases = append(e.Aliases, name)
			}
			if r.ID.Owner == c.Self && mayRun(e) {
				e.Boot, e.NetnsID = c.Boot, api.NetnsID(e.Netns)
			}
			return replace(r, r.ID.Key, e)
		}
	case state.KindLease:
		if l, ok := decode[state.LeaseValue](&r); ok && !l.Local && c.local[nodeNetwork{l.Server, l.Network}] {
			l.Local = true
			return replace(r, l.Key(), l)
		}
	}
	return nil, nil
}

func hasKey4(r *state.Record) bool {
	var keys map[int]skipped
	if state.Decode(r.Value, &keys) != nil {
		return false
	}
	_, ok := keys[4]
	return ok
}

// skipped takes any CBOR value.
type skipped struct{}

func (*skipped) UnmarshalCBOR([]byte) error { return nil }

// replace returns a record with another key and value. A shared record gets the next version, so that
// it wins over copies of the old one and loses against every later write.
func replace[T any](r state.Record, key string, v *T) ([]state.Record, error) {
	value, err := state.Encode(v)
	if err != nil {
		return nil, fmt.Errorf("convert record %s: %w", r.ID, err)
	}
	next := state.Record{ID: r.ID, Version: r.Version, Time: r.Time, Value: value}
	next.ID.Key = key
	if r.ID.Class == state.Owner {
		return []state.Record{next}, nil
	}
	next.Version.HLC++
	if key == r.ID.Key {
		return []state.Record{next}, nil
	}
	return []state.Record{next, {ID: r.ID, Version: next.Version, Time: r.Time, Deleted: true}}, nil
}

// mayRun reports whether an endpoint may be of this boot, which format 1 does not record. The daemon
// checks the link or the namespace of such an endpoint, as of any other. Only where both are missing
// does the clock decide, since it may have been set in the meantime.
func mayRun(e *state.Endpoint) bool {
	if e.HostIf != "" || e.Netns == "" || api.NetnsID(e.Netns) != "" {
		return true
	}
	var info unix.Sysinfo_t
	return unix.Sysinfo(&info) != nil || e.Created >= time.Now().Unix()-int64(info.Uptime)
}
