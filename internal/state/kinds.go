package state

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"reflect"
	"slices"

	"github.com/fxamacker/cbor/v2"

	"nodenet/spec"
	"nodenet/spec/word"
)

// Kind names the type of a record's value.
type Kind string

// kind is a row of the table of kinds.
type kind struct {
	classes []Class
	value   func() value // a new zero value
	// changed marks what a change of such a record makes dirty in the view; nil: nothing.
	changed func(*derivation, edit)
}

// value is the content of a record. Validate returns which field cannot be used
// and why. It looks at nothing but the value. Where the type has a method Key,
// the record must have the key that it returns.
type value interface{ Validate() error }

// kinds has every kind that this version understands. A new kind is a file with
// its type and a row here. Types that users declare are in package spec.
var kinds map[Kind]kind

// objectKinds has the kind of the records that declare an Object, by its first word.
var objectKinds = map[string]Kind{"network": KindClusterNetwork, "reserve": KindReservation, "service": KindService,
	"ingress": KindIngress, "policy": KindPolicy, "name": KindName, "weight": KindWeight, "publish": KindNodePublish,
	"device": KindDevice, "dns_upstream": KindDNSUpstream, "dns_group": KindClientGroup, "dns_blocklist": KindBlocklist,
	"dns_rule": KindDNSRule, "dns_log": KindQueryLog, "dns_options": KindDNSOptions, "machine": KindMachine}

// objectWords is the reverse of objectKinds.
var objectWords = map[Kind]string{}

// byType leads from a value's type back to its kind.
var byType = map[reflect.Type]Kind{}

func init() { // the functions of the table use the table
	owner, cluster, both := []Class{Owner}, []Class{Cluster}, []Class{Owner, Cluster}
	mirrored := []Class{Mirrored}
	anySource := []Class{Owner, Cluster, Mirrored}
	kinds = map[Kind]kind{
		KindNode:           {owner, func() value { return new(Node) }, nodeChanged},
		KindBlock:          {owner, func() value { return new(Block) }, blockChanged},
		KindEndpoint:       {owner, func() value { return new(Endpoint) }, endpointChanged},
		KindPublish:        {owner, func() value { return new(spec.Publish) }, publishChanged},
		KindHealth:         {both, func() value { return new(Health) }, backendChanged},
		KindNetwork:        {owner, func() value { return new(spec.Network) }, networkChanged},
		KindClusterNetwork: {cluster, func() value { return new(ClusterNetwork) }, clusterNetworkChanged},
		KindRuntimeNetwork: {owner, func() value { return new(RuntimeNetwork) }, nil},
		KindService:        {anySource, func() value { return new(spec.Service) }, serviceChanged},
		KindBackend:        {cluster, func() value { return new(Backend) }, backendChanged},
		KindAdmin:          {cluster, func() value { return new(Admin) }, backendChanged},
		KindWeight:         {cluster, func() value { return new(spec.Weight) }, weightChanged},
		KindNodePublish:    {cluster, func() value { return new(spec.NodePublish) }, nil},
		KindPolicy:         {anySource, func() value { return new(spec.Policy) }, policyChanged},
		KindIngress:        {anySource, func() value { return new(spec.IngressRoute) }, ingressChanged},
		KindSealed:         {cluster, func() value { return new(Sealed) }, nil},
		KindVIP:            {cluster, func() value { return new(VIP) }, vipChanged},
		KindName:           {both, func() value { return new(spec.Name) }, nameChanged},
		KindReservation:    {both, func() value { return new(spec.Reservation) }, reservationChanged},
		KindLease:          {[]Class{Lease}, func() value { return new(LeaseValue) }, leaseChanged},
		KindRing:           {[]Class{Ring}, func() value { return new(Range) }, rangeChanged},
		KindForgotten:      {cluster, func() value { return new(Forgotten) }, forgottenChanged},
		KindEvicted:        {cluster, func() value { return new(Evicted) }, forgottenChanged},
		KindDrain:          {cluster, func() value { return new(Drain) }, drainChanged},
		KindToken:          {cluster, func() value { return new(JoinToken) }, nil},
		KindHorizon:        {cluster, func() value { return new(Horizon) }, nil},
		KindShadow:         {owner, func() value { return new(Shadow) }, shadowChanged},
		KindNameClaim:      {owner, func() value { return new(NameClaim) }, nameClaimChanged},
		KindReleased:       {owner, func() value { return new(Released) }, nil},
		KindFixedAddr:      {owner, func() value { return new(FixedAddr) }, nil},
		KindForeign:        {owner, func() value { return new(Foreign) }, nil},
		KindStaticAddr:     {cluster, func() value { return new(StaticAddr) }, staticAddrChanged},
		KindEncryption:     {cluster, func() value { return new(Encryption) }, encryptionChanged},
		KindWireGuard:      {owner, func() value { return new(WireGuard) }, encryptionChanged},
		KindDevice:         {cluster, func() value { return new(Device) }, deviceChanged},
		KindDeviceRange:    {cluster, func() value { return new(DeviceRange) }, deviceChanged},
		KindPublishMode:    {cluster, func() value { return new(PublishMode) }, publishModeChanged},
		KindTrustMode:      {cluster, func() value { return new(TrustMode) }, trustChanged},
		KindTrustDefaults:  {cluster, func() value { return new(TrustDefaults) }, trustChanged},
		KindTrustRule:      {cluster, func() value { return new(TrustRule) }, trustChanged},
		KindPin:            {cluster, func() value { return new(Pin) }, pinChanged},
		KindDNSUpstream:    {cluster, func() value { return new(spec.DNSUpstream) }, dnsChanged},
		KindClientGroup:    {cluster, func() value { return new(spec.ClientGroup) }, dnsChanged},
		KindBlocklist:      {cluster, func() value { return new(spec.Blocklist) }, dnsChanged},
		KindDNSRule:        {cluster, func() value { return new(spec.DNSRule) }, dnsChanged},
		KindQueryLog:       {cluster, func() value { return new(spec.QueryLog) }, dnsChanged},
		KindDNSPause:       {cluster, func() value { return new(DNSPause) }, dnsChanged},
		KindDNSOptions:     {cluster, func() value { return new(spec.DNSOptions) }, dnsOptionsChanged},
		KindMachine:        {cluster, func() value { return new(spec.Machine) }, dnsChanged},
		KindMachinePause:   {cluster, func() value { return new(MachinePause) }, dnsChanged},
		KindWebUI:          {cluster, func() value { return new(WebUI) }, webUIChanged},
		KindWebUILogout:    {cluster, func() value { return new(WebUILogout) }, nil},
		KindApplied:        {cluster, func() value { return new(Applied) }, nil},
		KindHeld:           {owner, func() value { return new(Held) }, nil},
		KindSynced:         {owner, func() value { return new(Synced) }, nil},
		KindKubernetes:     {mirrored, func() value { return new(Kubernetes) }, kubernetesChanged},
		KindWatcher:        {owner, func() value { return new(Watcher) }, nil},
		KindKubelet:        {owner, func() value { return new(Kubelet) }, nil},
		KindSlice:          {mirrored, func() value { return new(Slice) }, backendChanged},
		KindIngressRules:   {mirrored, func() value { return new(IngressRules) }, nil},
		KindBalancer:       {mirrored, func() value { return new(Balancer) }, nil},
		KindObjectProblems: {mirrored, func() value { return new(ObjectProblems) }, nil},
	}
	for first, k := range objectKinds {
		objectWords[k] = first
	}
	for k, row := range kinds {
		byType[reflect.TypeOf(row.value()).Elem()] = k
	}
}

// Kinds returns all kinds that this version understands.
func Kinds() []Kind { return slices.Sorted(maps.Keys(kinds)) }

// NewValue returns the classes that records of a kind may have, and a pointer
// to a new zero value of its type. It returns nil for an unknown kind.
func NewValue(k Kind) ([]Class, any) {
	if row, ok := kinds[k]; ok {
		return slices.Clone(row.classes), row.value()
	}
	return nil, nil
}

// kindOf returns the kind of a value or of a pointer to one; "": none.
func kindOf(v any) Kind {
	t := reflect.TypeOf(v)
	if t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return byType[t]
}

// invalid takes the place of a value that cannot be used. Code that asks for a
// value of the kind's type skips the record.
type invalid struct {
	why     error
	decoded any // as far as it could be; see Claim
}

// decode fills r.val. A value that cannot be read, or that its Validate method
// refuses, is an error; a kind that this version does not know is not. Each
// version of a record is decoded and validated once.
func (r *Record) decode() error {
	k, ok := kinds[r.ID.Kind]
	if r.Deleted || r.val != nil || !ok {
		return nil
	}
	v := k.value()
	err := Decode(r.Value, v)
	if err == nil {
		err = k.validate(r.ID, v)
	}
	if err != nil {
		r.val = &invalid{why: err, decoded: v}
		return fmt.Errorf("record %s: %w", r.ID, err)
	}
	r.val = v
	return nil
}

func (k kind) validate(id ID, v value) error {
	if !slices.Contains(k.classes, id.Class) {
		return fmt.Errorf("class %s: a record of kind %s has class %s", id.Class, id.Kind, k.classes[0])
	}
	if x, ok := v.(interface{ Key() string }); ok && x.Key() != id.Key {
		return fmt.Errorf("key: the value belongs to %q", x.Key())
	}
	return v.Validate()
}

// Val returns the decoded value, a pointer to the kind's type that the caller
// must not change. It is nil for a tombstone, an unknown kind and a value that
// does not validate.
func (r *Record) Val() any {
	_ = r.decode() // leaves the reason in r.val
	if _, bad := r.val.(*invalid); bad {
		return nil
	}
	return r.val
}

// Invalid returns why the record's value is not used, or nil.
func (r *Record) Invalid() error {
	if x, bad := valueOf[invalid](r); bad {
		return x.why
	}
	return nil
}

var encMode, decMode = func() (cbor.EncMode, cbor.DecMode) {
	eo := cbor.CoreDetEncOptions()
	// netip types carry no CBOR marshaller: their text or binary form does.
	eo.BinaryMarshaler = cbor.BinaryMarshalerByteString
	em, err := eo.EncMode()
	if err != nil {
		panic(err)
	}
	dm, err := cbor.DecOptions{
		MaxArrayElements:  4096,
		MaxMapPairs:       4096,
		MaxNestedLevels:   8,
		DupMapKey:         cbor.DupMapKeyEnforcedAPF,
		BinaryUnmarshaler: cbor.BinaryUnmarshalerByteString,
	}.DecMode()
	if err != nil {
		panic(err)
	}
	return em, dm
}()

// Encode returns the CBOR of a value in deterministic form (RFC 8949 §4.2).
func Encode(v any) ([]byte, error) { return encMode.Marshal(v) }

// Decode parses CBOR with the limits that hold for bytes from outside.
func Decode(b []byte, v any) error { return decMode.Unmarshal(b, v) }

// DecodeMessage is Decode for a request or response of a member, whose lists may grow with the cluster. The size of a
// frame bounds them.
func DecodeMessage(b []byte, v any) error { return messageMode.Unmarshal(b, v) }

var messageMode = func() cbor.DecMode {
	o := decMode.DecOptions()
	o.MaxArrayElements = 1 << 17
	dm, err := o.DecMode()
	if err != nil {
		panic(err)
	}
	return dm
}()

// sameValue reports whether two decoded values are equal.
func sameValue(a, b any) bool { return reflect.DeepEqual(a, b) }

// The Validate methods find what makes a record useless or harmful to a node
// that reads it. Writers use them too. The rules for single words are those of
// the Nodefile, in package word. Rules that depend on other records or on this
// node's settings, such as whether an address lies in its network, are applied
// when the view is made: see ownership.

// checkAddrs accepts addresses that a packet can have: without a zone, and IPv4
// ones in their own form.
func checkAddrs(field string, list ...netip.Addr) error {
	for _, a := range list {
		if !word.IsPlain(a) {
			return fmt.Errorf("%s %s: not a plain IPv4 or IPv6 address", field, a)
		}
	}
	return nil
}

func checkPrefixes(field string, list ...netip.Prefix) error {
	for _, p := range list {
		if err := word.CheckPrefix(p); err != nil {
			return fmt.Errorf("%s %w", field, err)
		}
	}
	return nil
}

// checkMAC accepts an Ethernet address, or none.
func checkMAC(mac string) error {
	if m, err := net.ParseMAC(mac); mac != "" && (err != nil || len(m) != 6) {
		return fmt.Errorf("MAC %q: not an Ethernet address", mac)
	}
	return nil
}
