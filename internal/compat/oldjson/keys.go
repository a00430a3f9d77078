//lint:file-ignore SA1019 The deprecated names are the subject of this file.

package oldjson

import (
	"net/netip"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/spec"
)

// renamed has the keys that went away.
var renamed = &table{rows: []row{
	keysOf(attachment), keysOf(name), keysOf(peer), keysOf(policyPort), keysOf(publish), keysOf(service),
	keysOf(func(a api.DNSAnswer) api.OldDNSAnswer { return api.OldDNSAnswer{Micros: micros(a.Took)} }),
	keysOf(func(t api.DNSTry) api.OldDNSAnswer { return api.OldDNSAnswer{Micros: micros(t.Took)} }),
	keysOf(func(t api.DNSTop) api.OldDNSTop { return api.OldDNSTop{Millis: millis(t.Took)} }),
	keysOf(dnsStep),
	keysOf(func(f api.Forgotten) quarantine { return quarantine{int64(f.Quarantine)} }),
	keysOf(func(p api.RingPart) quarantine { return quarantine{int64(p.Quarantine)} }),
}}

// retyped has the keys that have another type today. It covers only the answers to requests that can
// be recognized as old: see oldapi.
var retyped = &table{overwrite: true, rows: []row{keysOf(backend), keysOf(check), keysOf(latency), keysOf(token)}}

func micros(d spec.Duration) int64 { return time.Duration(d).Microseconds() }
func millis(d spec.Duration) int64 { return time.Duration(d).Milliseconds() }

type quarantine struct {
	Until int64 `json:"quarantine,omitempty"` // Unix seconds
}

func attachment(a api.Attachment) (old struct {
	Addr netip.Prefix `json:"addr"`
	api.OldAttachment
}) {
	if len(a.Interfaces) == 0 {
		return old
	}
	i := &a.Interfaces[0]
	v4, v6 := i.Addr(false), i.Addr(true)
	old.Addr = v4.Prefix
	old.OldAttachment = api.OldAttachment{Network: i.Network, Gateway: v4.Gateway, Addr6: v6.Prefix, Gateway6: v6.Gateway,
		MAC: i.MAC, IfName: i.Name, HostIf: i.HostIf, HostMAC: i.HostMAC, Bridge: i.Bridge, BridgeMAC: i.BridgeMAC, MTU: i.MTU}
	return old
}

func dnsStep(s api.DNSStep) (old struct {
	api.OldDNSStep
	Micros int64 `json:"micros"` // also when it is 0
}) {
	old.AgeMillis, old.TTLMillis, old.Micros = millis(s.Age), millis(s.TTL), micros(s.Took)
	return old
}

func name(n spec.Name) (old struct {
	Key string `json:"key"`
}) {
	old.Key = n.Key()
	return old
}

func peer(p api.Peer) (old struct {
	api.OldPeer
	LastSync int64 `json:"lastSyncMillis"`
	Skew     int64 `json:"skewMicro,omitempty"`
	Flapping int64 `json:"flappingMillis,omitempty"`
}) {
	old.RTTMicro, old.Skew, old.Flapping = micros(p.RTT), micros(p.Skew), millis(p.Flapping)
	old.LastSync = -1
	if p.LastSync != 0 {
		old.LastSync = millis(p.LastSync)
	}
	return old
}

func policyPort(p spec.PolicyPort) (old struct {
	First uint16 `json:"first"`
}) {
	old.First = p.First
	return old
}

func publish(p spec.Publish) (old struct {
	Key      string `json:"key"`
	Endpoint string `json:"endpoint,omitempty"`
}) {
	old.Key, old.Endpoint = strings.NewReplacer("[", "", "]", "").Replace(p.Key()), p.Workload.ID
	if !p.HostAddr.IsValid() {
		old.Key = "*:" + old.Key
	}
	return old
}

func service(s api.Service) (old struct {
	api.OldService
	Probe api.Probe `json:"probe,omitzero"`
}) {
	old.SlowStartMillis, old.AffinitySeconds = millis(s.SlowStart), millis(s.Affinity)/1000
	if p := s.Probe; p != nil {
		old.Probe = api.Probe{Port: p.Port, Path: p.Path, Host: p.Host, Command: p.Command,
			IntervalMillis: millis(p.Interval), TimeoutMillis: millis(p.Timeout), Rise: p.Rise, Fall: p.Fall}
	}
	return old
}

func check(s api.Service) (old struct {
	Check string `json:"check,omitempty"`
}) {
	if s.Probe != nil {
		old.Check = s.Probe.Type
	}
	return old
}

func backend(b api.ServiceBackend) (old struct {
	Ports []uint16 `json:"ports"`
	Until int64    `json:"until,omitempty"`
	Since int64    `json:"since,omitempty"`
}) {
	for _, p := range b.Ports {
		old.Ports = append(old.Ports, p.Port)
	}
	old.Until, old.Since = int64(b.Until), int64(b.Since)
	return old
}

// latency is in microseconds.
func latency(l api.DNSLatency) map[string]float64 {
	in := func(d spec.Duration) float64 { return float64(d) / float64(time.Microsecond) }
	return map[string]float64{"p50": in(l.P50), "p90": in(l.P90), "p99": in(l.P99), "max": in(l.Max)}
}

func token(t api.Token) map[string]int64 { return map[string]int64{"expires": int64(t.Expires)} }
