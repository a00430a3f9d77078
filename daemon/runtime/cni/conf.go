package cni

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/containernetworking/cni/pkg/types"
	"github.com/containernetworking/cni/pkg/utils"
	"github.com/containernetworking/cni/pkg/version"

	"nodenet/config/usertext"
)

// Versions of the specification that the plugin speaks.
var versions = version.All.SupportedVersions()

// atLeast compares two known versions.
func atLeast(v, min string) bool { return slices.Index(versions, v) >= slices.Index(versions, min) }

// netConf is a network configuration as it comes from the runtime.
type netConf struct {
	types.PluginConf
	Args          confArgs             `json:"args"`
	RuntimeConfig runtimeConfig        `json:"runtimeConfig"`
	IPAM          *ipamConf            `json:"ipam"`
	ValidOld      []types.GCAttachment `json:"cni.dev/attachments"` // GC, by its name before 1.1.0 was final

	// Of every type of ours: where the daemon is.
	Socket string `json:"socket"`

	// type nodenet
	Network   string            `json:"network"`
	Namespace string            `json:"namespace"`
	Labels    map[string]string `json:"labels"`
	Trusted   bool              `json:"trusted"` // see spec.Interface

	// type bridge
	Bridge           string      `json:"bridge"`
	IsGateway        bool        `json:"isGateway"`
	IsDefaultGateway bool        `json:"isDefaultGateway"`
	IPMasq           bool        `json:"ipMasq"`
	MTU              int         `json:"mtu"`
	PortIsolation    bool        `json:"portIsolation"`
	MACSpoofChk      bool        `json:"macspoofchk"`
	VLAN             int         `json:"vlan"`
	VLANTrunk        []vlanTrunk `json:"vlanTrunk"`
	// PreserveDefaultVLAN is off unless a configuration says otherwise: what a container gets from there, it
	// cannot answer.
	PreserveDefaultVLAN bool `json:"preserveDefaultVlan"`
	// DisableContainerInterface leaves the container's end down.
	DisableContainerInterface bool `json:"disableContainerInterface"`

	// type bridge, of nodenet alone
	Peers []string `json:"peers"`

	keys map[string]json.RawMessage
}

type confArgs struct {
	CNI struct {
		IPs    []string   `json:"ips"`
		MAC    string     `json:"mac"`
		Labels []keyValue `json:"labels"`
	} `json:"cni"`
}

type keyValue struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

// runtimeConfig holds the values of the capabilities that a configuration declares.
type runtimeConfig struct {
	PortMappings []portMapping   `json:"portMappings"`
	IPs          []string        `json:"ips"`
	MAC          string          `json:"mac"`
	Aliases      aliases         `json:"aliases"`
	IPRanges     [][]ipRange     `json:"ipRanges"`
	Bandwidth    json.RawMessage `json:"bandwidth"`
}

type portMapping struct {
	HostPort      int    `json:"hostPort"`
	ContainerPort int    `json:"containerPort"`
	Protocol      string `json:"protocol"`
	HostIP        string `json:"hostIP"`
}

// aliases is a list, as in the conventions, or lists by network, as Podman sends.
type aliases struct {
	list      []string
	byNetwork map[string][]string
}

func (a *aliases) UnmarshalJSON(b []byte) error {
	if bytes.HasPrefix(bytes.TrimSpace(b), []byte("{")) {
		return json.Unmarshal(b, &a.byNetwork)
	}
	return json.Unmarshal(b, &a.list)
}

func (a *aliases) of(network string) []string {
	return append(slices.Clone(a.list), a.byNetwork[network]...)
}

// vlanTrunk is one VLAN, or those from minID to maxID, or both.
type vlanTrunk struct {
	MinID *int `json:"minID"`
	MaxID *int `json:"maxID"`
	ID    *int `json:"id"`
}

type ipamConf struct {
	Type       string        `json:"type"`
	Ranges     [][]ipRange   `json:"ranges"`
	Routes     []types.Route `json:"routes"`
	ResolvConf string        `json:"resolvConf"`
	DataDir    string        `json:"dataDir"`
	ipRange
}

type ipRange struct {
	Subnet     string `json:"subnet"`
	RangeStart string `json:"rangeStart"`
	RangeEnd   string `json:"rangeEnd"`
	Gateway    string `json:"gateway"`
}

// readConf reads the configuration and checks the parts that all types have. An error
// comes with the version, once that is known and supported.
func readConf(r io.Reader) (c netConf, err error) {
	text, err := usertext.JSON.Read(r)
	if _, refused := errors.AsType[usertext.Refusal](err); refused {
		return c, faultf(types.ErrDecodingFailure, "network configuration: %v", err)
	} else if err != nil {
		return c, faultf(types.ErrIOFailure, "read the network configuration from stdin: %v", err)
	}
	b := text.Bytes
	// The version first: all other errors are reported in it.
	var head struct{ CNIVersion string }
	if err := json.Unmarshal(b, &head); err != nil {
		return c, faultf(types.ErrDecodingFailure, "network configuration: %v", text.Flaws.Explain(err))
	}
	v := cmp.Or(head.CNIVersion, versions[0]) // the default in the specification
	if !slices.Contains(versions, v) {
		return c, types.NewError(types.ErrIncompatibleCNIVersion, "CNI version "+quote(v)+" is not supported",
			"supported: "+strings.Join(versions, ", "))
	}
	err = errors.Join(json.Unmarshal(b, &c), json.Unmarshal(b, &c.keys))
	c.CNIVersion = v
	if err != nil {
		return c, faultf(types.ErrDecodingFailure, "network configuration: %v", err)
	}
	if err := utils.ValidateNetworkName(c.Name); err != nil {
		return c, err
	}
	return c, nil
}

func quote(s string) string { b, _ := json.Marshal(s); return string(b) }

// ownKeys are the keys of type nodenet that are not from the specification.
var ownKeys = []string{"network", "namespace", "labels", "trusted", "socket"}

// Keys that a configuration of type nodenet may have. An unknown one is an
// error, because a misspelled key would silently do nothing.
var nodenetKeys = append([]string{"cniVersion", "cniVersions", "name", "type", "args", "capabilities", "runtimeConfig",
	"dns", "ipam", "prevResult", "disableCheck", "disableGC"}, ownKeys...)

// Keys of the reference bridge plugin that change what the container gets
// and that the daemon does not do. Other keys need nothing, because the daemon always does this:
//   - promiscMode: a container reaches itself by a published port
//   - macspoofchk: containers send from their own MAC only
//   - enabledad: no two containers have one IPv6 address
var bridgeUnsupported = []string{"uplinkInterface"}

// checkKeys refuses keys that would be ignored although they mean something.
func (c *netConf) checkKeys() error {
	for _, k := range slices.Sorted(maps.Keys(c.keys)) {
		if strings.ContainsAny(k, "./") {
			continue // a vendor's, such as cni.dev/…
		}
		var bad bool
		switch c.Type {
		case nameNodenet:
			bad = !slices.Contains(nodenetKeys, k)
		case nameBridge:
			bad = slices.Contains(bridgeUnsupported, k) && !isZero(c.keys[k])
		}
		if bad {
			return types.NewError(types.ErrUnsupportedField,
				"unsupported field "+quote(k)+" in a configuration of type "+quote(c.Type),
				"remove it; nodenet's own keys are "+strings.Join(ownKeys, ", "))
		}
	}
	if b := c.RuntimeConfig.Bandwidth; !isZero(b) {
		var rates map[string]json.Number
		if json.Unmarshal(b, &rates) != nil ||
			slices.ContainsFunc(slices.Sorted(maps.Keys(rates)), func(k string) bool { return rates[k] != "0" }) {
			return types.NewError(types.ErrUnsupportedField, "unsupported field \"runtimeConfig.bandwidth\"",
				"chain the bandwidth plugin after this one")
		}
	}
	return nil
}

// isZero reports whether a JSON value is absent or empty.
func isZero(b json.RawMessage) bool {
	switch string(bytes.TrimSpace(b)) {
	case "", "null", "false", "0", `""`, "[]", "{}":
		return true
	}
	return false
}
