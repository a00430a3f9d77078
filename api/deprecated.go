// This file has the names of release 91ffd3da that later releases replaced. The daemon translates
// their JSON: see internal/compat.

package api

import (
	"context"
	"net/netip"
	"net/url"
	"strconv"
	"time"

	"nodenet/spec"
)

// Deprecated: use PathAttach with an interface of the mode spec.ModeIPAM.
const PathAllocate = "/v1/allocate"

// Types that have another name now.
type (
	// Deprecated: use Changes.
	FirewallChange = Changes
	// Deprecated: use spec.Network.
	NetworkDef = spec.Network
	// Deprecated: use spec.Network.
	NetworkInfo = spec.Network
	// Deprecated: use spec.PolicyPeer.
	PolicyPeer = spec.PolicyPeer
	// Deprecated: use spec.PolicyPort.
	PolicyPort = spec.PolicyPort
	// Deprecated: use spec.PolicyRule.
	PolicyRule = spec.PolicyRule
	// Deprecated: use spec.Port.
	Port = spec.Port
	// Deprecated: use spec.ServicePort.
	ServicePort = spec.ServicePort
)

// Deprecated: use spec.Name.
type Name struct {
	Key    string `json:"key,omitempty"` // for RemoveName; set in answers
	Name   string `json:"name"`
	Type   string `json:"type"`
	Target string `json:"target"`
}

// Deprecated: use spec.Publish.
type Publish struct {
	Key      string     `json:"key,omitempty"` // for RemovePublish; set in answers
	HostAddr netip.Addr `json:"hostAddr,omitzero"`
	Protocol string     `json:"protocol"`
	HostPort uint16     `json:"hostPort"`
	Last     uint16     `json:"last,omitempty"`
	Target   netip.Addr `json:"target"`
	Port     uint16     `json:"port"`
	Endpoint string     `json:"endpoint,omitempty"`
	Source   string     `json:"source,omitempty"`
}

// Deprecated: use spec.Service.
type ServiceSpec struct {
	Name      string             `json:"name"`
	Namespace string             `json:"namespace"`
	VIP       netip.Addr         `json:"vip,omitzero"`
	VIP6      netip.Addr         `json:"vip6,omitzero"`
	Headless  bool               `json:"headless,omitempty"`
	External  string             `json:"external,omitempty"`
	Ports     []spec.ServicePort `json:"ports"`
	Select    map[string]string  `json:"select,omitempty"`
	Backends  []string           `json:"backends,omitempty"` // ADDR[:PORT][=WEIGHT]
	NodePorts bool               `json:"nodePorts,omitempty"`
	ServiceSettings
}

// Deprecated: use spec.Service.
type ServiceSettings struct {
	Check             string         `json:"check,omitempty"` // the type of the probe
	Probe             *Probe         `json:"probe,omitempty"` // nil: the defaults
	SlowStartMillis   int64          `json:"slowStartMillis,omitempty"`
	Balance           string         `json:"balance,omitempty"`
	AffinitySeconds   int64          `json:"affinitySeconds,omitempty"`
	Inside            string         `json:"inside,omitempty"`
	Outside           string         `json:"outside,omitempty"`
	Addresses         []netip.Addr   `json:"addresses,omitempty"`
	Announce          bool           `json:"announce,omitempty"`
	Sources           []netip.Prefix `json:"sources,omitempty"`
	NodePortAddresses []netip.Prefix `json:"nodePortAddresses,omitempty"`
	HealthPort        uint16         `json:"healthPort,omitempty"`
	Families          []string       `json:"families,omitempty"`
}

// Deprecated: use spec.Probe.
type Probe struct {
	Port           uint16   `json:"port,omitempty"`
	Path           string   `json:"path,omitempty"`
	Host           string   `json:"host,omitempty"`
	Command        []string `json:"command,omitempty"`
	IntervalMillis int64    `json:"intervalMillis,omitempty"`
	TimeoutMillis  int64    `json:"timeoutMillis,omitempty"`
	Rise           int      `json:"rise,omitempty"`
	Fall           int      `json:"fall,omitempty"`
}

// Deprecated: use Peer.
type PeerDetail struct {
	Name      string     `json:"name"`
	ID        string     `json:"id"`
	State     string     `json:"state"`
	Since     int64      `json:"since,omitempty"` // Unix seconds
	Address   netip.Addr `json:"address,omitzero"`
	Connected bool       `json:"connected"`
	RTTMicro  int64      `json:"rttMicro,omitempty"`
	LastSync  int64      `json:"lastSyncMillis"` // milliseconds ago; -1: never
	Lag       int        `json:"lag"`            // -1: not known
	BytesIn   uint64     `json:"bytesIn"`
	BytesOut  uint64     `json:"bytesOut"`
	Version   string     `json:"version,omitempty"`
	LastError string     `json:"lastError,omitempty"`
	SkewMicro int64      `json:"skewMicro,omitempty"`
	Flapping  int64      `json:"flappingMillis,omitempty"` // milliseconds
}

// OldAttachRequest has the deprecated fields of AttachRequest, which describe its only interface.
type OldAttachRequest struct {
	Network        string     `json:"network,omitempty"`
	IfName         string     `json:"ifName,omitempty"`
	IP             netip.Addr `json:"ip,omitzero"`
	IP6            netip.Addr `json:"ip6,omitzero"`
	MAC            string     `json:"mac,omitempty"`
	Mode           string     `json:"mode,omitempty"`
	NoDefaultRoute bool       `json:"noDefaultRoute,omitempty"`
}

// OldAttachment has the deprecated fields of Attachment, which describe its first interface.
type OldAttachment struct {
	Network   string       `json:"network,omitempty"`
	Gateway   netip.Addr   `json:"gateway,omitzero"`
	Addr6     netip.Prefix `json:"addr6,omitzero"`
	Gateway6  netip.Addr   `json:"gateway6,omitzero"`
	MAC       string       `json:"mac,omitempty"`
	IfName    string       `json:"ifName,omitempty"`
	HostIf    string       `json:"hostIf,omitempty"`
	HostMAC   string       `json:"hostMac,omitempty"`
	Bridge    string       `json:"bridge,omitempty"`
	BridgeMAC string       `json:"bridgeMac,omitempty"`
	MTU       int          `json:"mtu,omitempty"`
}

// OldDNSAnswer has the deprecated field of DNSAnswer and DNSTry: use Took.
type OldDNSAnswer struct {
	Micros int64 `json:"micros,omitempty"`
}

// OldDNSStep has the deprecated fields of DNSStep: use Age, TTL and Took.
type OldDNSStep struct {
	AgeMillis int64 `json:"ageMillis,omitempty"`
	TTLMillis int64 `json:"ttlMillis,omitempty"`
	Micros    int64 `json:"micros,omitempty"`
}

// OldDNSTop has the deprecated field of DNSTop: use Took.
type OldDNSTop struct {
	Millis int64 `json:"millis,omitempty"`
}

// OldNetworkStatus has the deprecated field of NetworkStatus: use TunnelID.
type OldNetworkStatus struct {
	VNI uint32 `json:"-"`
}

// OldPeer has the deprecated field of Peer: use RTT.
type OldPeer struct {
	RTTMicro int64 `json:"rttMicro,omitempty"`
}

// OldPolicy has the deprecated field of Policy: use Selector.
type OldPolicy struct {
	Select map[string]string `json:"-"`
}

// OldService has the deprecated fields of Service: use Selector, Probe, NodeAddrs, SlowStart and Affinity.
type OldService struct {
	Select            map[string]string `json:"-"`
	Check             string            `json:"-"`
	NodePortAddresses []netip.Prefix    `json:"-"`
	SlowStartMillis   int64             `json:"slowStartMillis,omitempty"`
	AffinitySeconds   int64             `json:"affinitySeconds,omitempty"`
}

// fillDeprecated sets those deprecated fields of a decoded answer whose JSON key belongs to another field.
func fillDeprecated(answer any) {
	switch v := answer.(type) {
	case *Status:
		fillEach(v.Networks)
		fillEach(v.Services)
	case *[]Service:
		fillEach(*v)
	case *[]Policy:
		fillEach(*v)
	case *NetworkStatus:
		v.VNI = v.TunnelID
	case *Policy:
		v.Select = v.Selector
	case *Service:
		v.Select, v.NodePortAddresses = v.Selector, v.NodeAddrs
		if v.Probe != nil {
			v.Check = v.Probe.Type
		}
	}
}

func fillEach[T any](list []T) {
	for i := range list {
		fillDeprecated(&list[i])
	}
}

// Deprecated: keep the path that NewClient was given.
func (c *Client) Socket() string { return c.socket }

// Deprecated: use Get with PathRoutes.
func (c *Client) Routes(ctx context.Context) ([]Route, error) {
	return Get[[]Route](ctx, c, PathRoutes)
}

// Deprecated: use Get with PathLeases.
func (c *Client) Leases(ctx context.Context) ([]Lease, error) {
	return Get[[]Lease](ctx, c, PathLeases)
}

// Deprecated: use Get with PathPublishes.
func (c *Client) Publishes(ctx context.Context) ([]Publish, error) {
	return Get[[]Publish](ctx, c, PathPublishes)
}

// Deprecated: use Get with PathFirewall.
func (c *Client) Firewalls(ctx context.Context) ([]Firewall, error) {
	return Get[[]Firewall](ctx, c, PathFirewall)
}

// Deprecated: use Get with PathDoctor.
func (c *Client) Doctor(ctx context.Context) ([]Check, error) {
	return Get[[]Check](ctx, c, PathDoctor)
}

// Deprecated: use Get with PathRing.
func (c *Client) Rings(ctx context.Context) ([]Ring, error) {
	return Get[[]Ring](ctx, c, PathRing)
}

// Deprecated: use Get with PathConflicts.
func (c *Client) Conflicts(ctx context.Context) ([]Conflict, error) {
	return Get[[]Conflict](ctx, c, PathConflicts)
}

// Deprecated: use Get with PathLBDump.
func (c *Client) LBDump(ctx context.Context) (LBDump, error) {
	return Get[LBDump](ctx, c, PathLBDump)
}

// Deprecated: use Get with PathNames.
func (c *Client) Names(ctx context.Context) ([]Name, error) {
	return Get[[]Name](ctx, c, PathNames)
}

// Deprecated: use Get with PathPolicies.
func (c *Client) Policies(ctx context.Context) ([]Policy, error) {
	return Get[[]Policy](ctx, c, PathPolicies)
}

// Deprecated: use Get with PathSecret.
func (c *Client) Secret(ctx context.Context) (Rotation, error) {
	return Get[Rotation](ctx, c, PathSecret)
}

// Deprecated: use Post with PathServices.
func (c *Client) AddService(ctx context.Context, q ServiceSpec) (Service, error) {
	return Post[Service](ctx, c, PathServices, q)
}

// Deprecated: use Post with PathBackends.
func (c *Client) ChangeBackend(ctx context.Context, q BackendChange) (Service, error) {
	return Post[Service](ctx, c, PathBackends, q)
}

// Deprecated: use Post with PathAdmin.
func (c *Client) Admin(ctx context.Context, q AdminRequest) (Service, error) {
	return Post[Service](ctx, c, PathAdmin, q)
}

// Deprecated: use Post with PathPublishes.
func (c *Client) AddPublish(ctx context.Context, q Publish) (Publish, error) {
	return Post[Publish](ctx, c, PathPublishes, q)
}

// Deprecated: use Post with PathFirewall.
func (c *Client) ChangeFirewalls(ctx context.Context, q FirewallRequest) (Changes, error) {
	return Post[Changes](ctx, c, PathFirewall, q)
}

// Deprecated: use Post with PathDNSQuery.
func (c *Client) DNSQuery(ctx context.Context, q DNSQuery) (DNSAnswer, error) {
	return Post[DNSAnswer](ctx, c, PathDNSQuery, q)
}

// Deprecated: use Post with PathDNSTrace.
func (c *Client) DNSTrace(ctx context.Context, q DNSQuery) (DNSTrace, error) {
	return Post[DNSTrace](ctx, c, PathDNSTrace, q)
}

// Deprecated: use Post with PathDNSWait.
func (c *Client) DNSWait(ctx context.Context, q DNSWait) (DNSAnswer, error) {
	return Post[DNSAnswer](ctx, c, PathDNSWait, q)
}

// Deprecated: use Post with PathDNSTop.
func (c *Client) DNSTop(ctx context.Context, q DNSTopRequest) (DNSTop, error) {
	return Post[DNSTop](ctx, c, PathDNSTop, q)
}

// Deprecated: use Post with PathForget.
func (c *Client) Forget(ctx context.Context, q ForgetRequest) (Forgotten, error) {
	return Post[Forgotten](ctx, c, PathForget, q)
}

// Deprecated: use Post with PathSnapshot.
func (c *Client) Snapshot(ctx context.Context, q SnapshotRequest) (Snapshot, error) {
	return Post[Snapshot](ctx, c, PathSnapshot, q)
}

// Deprecated: use Post with PathNames.
func (c *Client) AddName(ctx context.Context, q Name) (Name, error) {
	return Post[Name](ctx, c, PathNames, q)
}

// Deprecated: use Delete with PathServices.
func (c *Client) RemoveService(ctx context.Context, name string) error {
	return Delete(ctx, c, PathServices, name)
}

// Deprecated: use Delete with PathPublishes.
func (c *Client) RemovePublish(ctx context.Context, key string) error {
	return Delete(ctx, c, PathPublishes, key)
}

// Deprecated: use Delete with PathNames.
func (c *Client) RemoveName(ctx context.Context, key string) error {
	return Delete(ctx, c, PathNames, key)
}

// Deprecated: use Delete with PathPolicies.
func (c *Client) RemovePolicy(ctx context.Context, name string) error {
	return Delete(ctx, c, PathPolicies, name)
}

// Deprecated: use Attach with an interface of the mode spec.ModeIPAM.
func (c *Client) Allocate(ctx context.Context, q AttachRequest) (Attachment, error) {
	return Post[Attachment](ctx, c, PathAllocate, q)
}

// Deprecated: use Post with PathLeave.
func (c *Client) Leave(ctx context.Context) error {
	_, err := Post[Empty](ctx, c, PathLeave, Empty{})
	return err
}

// Deprecated: use Post with PathPolicies.
func (c *Client) AddPolicy(ctx context.Context, p Policy) (Policy, error) {
	// A policy that was read has both. Programs that call this method change Select.
	if p.Select != nil {
		p.Selector = p.Select
	}
	return Post[Policy](ctx, c, PathPolicies, p.Policy)
}

// Deprecated: use Get with PathExplain.
func (c *Client) Explain(ctx context.Context, addr netip.Addr) (Explanation, error) {
	return Get[Explanation](ctx, c, PathExplain+"?addr="+url.QueryEscape(addr.String()))
}

// Deprecated: use Get with PathLBTrace.
func (c *Client) LBTrace(ctx context.Context, from netip.Addr, to netip.AddrPort, protocol string,
	slot uint32) (LBTrace, error) {
	q := url.Values{"from": {from.String()}, "to": {to.String()}, "protocol": {protocol},
		"slot": {strconv.FormatUint(uint64(slot), 10)}}
	return Get[LBTrace](ctx, c, PathLBTrace+"?"+q.Encode())
}

// Deprecated: use Get with PathPolicyTest.
func (c *Client) TestPolicy(ctx context.Context, from, to, port, protocol string) (PolicyTest, error) {
	q := url.Values{"from": {from}, "to": {to}, "port": {port}, "protocol": {protocol}}
	return Get[PolicyTest](ctx, c, PathPolicyTest+"?"+q.Encode())
}

// Deprecated: use Get with PathPeers.
func (c *Client) Peers(ctx context.Context) ([]PeerDetail, error) {
	// The daemon sends the old keys too. The time has another type, and an unknown lag is left out.
	peers, err := Get[[]struct {
		PeerDetail
		Since time.Time `json:"since"`
		Lag   *int      `json:"lag"`
	}](ctx, c, PathPeers)
	var out []PeerDetail
	for _, p := range peers {
		p.PeerDetail.Since, p.PeerDetail.Lag = int64(spec.TimeOf(p.Since)), -1
		if p.Lag != nil {
			p.PeerDetail.Lag = *p.Lag
		}
		out = append(out, p.PeerDetail)
	}
	return out, err
}
