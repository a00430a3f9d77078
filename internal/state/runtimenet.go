package state

import "errors"

// KindRuntimeNetwork: class Owner, key "<runtime>/<network>", value RuntimeNetwork.
const KindRuntimeNetwork Kind = "runtime-network"

// RuntimeNetwork is what a node remembers about one of its container runtimes and a network that was
// made with a Docker. Only that node reads it.
type RuntimeNetwork struct {
	Runtime string `cbor:"1,keyasint"` // a kind of endpoint, such as EndpointDocker
	Network string `cbor:"2,keyasint"`
	// Used is set once a container of the runtime has had the network. While the runtime cannot be
	// asked, a stopped container may still have it.
	Used bool `cbor:"3,keyasint,omitempty"`

	// Made is the version of the cluster's record of the network, if the network was made with this
	// Docker. A later network of that name has another one.
	Made HLC `cbor:"4,keyasint,omitempty"`
	// ID, Labels and Options are those of such a network in Docker. Compose knows its networks by the labels.
	ID      string            `cbor:"5,keyasint,omitempty"`
	Labels  map[string]string `cbor:"6,keyasint,omitempty"`
	Options map[string]string `cbor:"7,keyasint,omitempty"`
}

// Key returns the key of its record.
func (n *RuntimeNetwork) Key() string { return n.Runtime + "/" + n.Network }

// Validate implements value.
func (n *RuntimeNetwork) Validate() error {
	if n.Runtime == "" || n.Network == "" {
		return errors.New("no runtime or no network")
	}
	return nil
}
