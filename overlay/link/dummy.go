package link

import (
	"github.com/vishvananda/netlink"

	"nodenet/spec"
)

// Dummy is the kind of a link that leads nowhere. It carries addresses of the host that
// must not go down with a network card.
type Dummy struct{}

func (Dummy) Type() string                          { return spec.LinkDummy }
func (Dummy) Args() string                          { return "" }
func (Dummy) Make(a netlink.LinkAttrs) netlink.Link { return &netlink.Dummy{LinkAttrs: a} }
func (Dummy) read(netlink.Link) Kind                { return Dummy{} }
func (Dummy) declare(*spec.Link) Kind               { return Dummy{} }
