package dhcp

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"nodenet/spec"
)

// Custom is what the operator adds to the replies of a scope. The zero value adds nothing.
type Custom struct {
	classes []spec.DHCPClass
	options []customOption // those of classes first
	boot    []spec.DHCPBoot
}

type customOption struct {
	class string
	code  uint8
	value []byte // empty: the option is not sent
}

// CustomOf returns the options, classes and boot files of a valid network.
func CustomOf(n *spec.Network) Custom {
	c := Custom{classes: n.Classes, boot: slices.Clone(n.Boot)}
	for _, o := range n.Options {
		if value, err := o.Bytes(); err == nil {
			c.options = append(c.options, customOption{o.Class, o.Code, value})
		}
	}
	slices.SortStableFunc(c.options, func(a, b customOption) int { return rank(a.class) - rank(b.class) })
	slices.SortStableFunc(c.boot, func(a, b spec.DHCPBoot) int { return rank(a.Class) - rank(b.Class) })
	return c
}

// rank puts the lines of classes before those for all machines. The first line that matches counts.
func rank(class string) int {
	if class == "" {
		return 1
	}
	return 0
}

// inClass reports whether the sender of a request is in a class. Every machine is in the one without a name.
func (c *Custom) inClass(m *dhcpv4.DHCPv4, name string) bool {
	return name == "" || slices.ContainsFunc(c.classes, func(class spec.DHCPClass) bool {
		begins := func(s string) bool { return strings.HasPrefix(strings.ToLower(s), strings.ToLower(class.Prefix)) }
		switch {
		case class.Name != name:
			return false
		case class.By == spec.ClassByMAC:
			return begins(m.ClientHWAddr.String())
		case class.By == spec.ClassByUser:
			return slices.ContainsFunc(m.UserClass(), begins)
		}
		return begins(m.ClassIdentifier())
	})
}

// Options that the codec has no name for.
const (
	optionIPv6Only      = 108 // RFC 8925
	optionWindowsRoutes = 249 // option 121 before it had a number
)

// customize adds the operator's options to a reply that has the server's own.
func (x *exchange) customize(router netip.Addr) {
	c, options := &x.scope.Custom, x.reply.Options
	for _, o := range c.options {
		if slices.Contains(x.custom, o.code) || !c.inClass(x.request, o.class) {
			continue
		}
		x.custom = append(x.custom, o.code)
		// Only a client that asks for option 108 can do without IPv4 (RFC 8925 §3.3).
		if options[o.code] = o.value; len(o.value) == 0 || o.code == optionIPv6Only && !x.asksFor(o.code) {
			delete(options, o.code)
		}
	}
	if len(x.custom) > 0 {
		x.defaultRoute(router.AsSlice())
	}
	x.boot()
}

func (x *exchange) asksFor(code uint8) bool {
	return slices.Contains(x.request.Options.Get(dhcpv4.OptionParameterRequestList), code)
}

// defaultRoute makes the options with routes agree with the router. A client that gets one of them ignores
// option 3 (RFC 3442), so it would have no default route, or one by a router that the operator replaced.
func (x *exchange) defaultRoute(router []byte) {
	options := x.reply.Options
	if code := dhcpv4.OptionRouter.Code(); slices.Contains(x.custom, code) {
		router = options[code]
	}
	for _, code := range []uint8{dhcpv4.OptionClasslessStaticRoute.Code(), optionWindowsRoutes} {
		value, ok := options[code]
		if !ok {
			continue
		}
		if !slices.Contains(x.custom, code) {
			value = nil // the server's own has the default route alone
		}
		var routes dhcpv4.Routes
		isDefault := func(r *dhcpv4.Route) bool { ones, _ := r.Dest.Mask.Size(); return ones == 0 }
		if len(router) >= 4 && routes.FromBytes(value) == nil && !slices.ContainsFunc(routes, isDefault) {
			value = slices.Concat(value, []byte{0}, router[:4])
		}
		if options[code] = value; len(value) == 0 {
			delete(options, code)
		}
	}
}

// shed returns the options that may go when the reply is too long, first the ones that hurt least: the operator's
// that the client did not ask for, the server's dispensable ones, then the operator's others. Long ones go first.
func (x *exchange) shed() []uint8 {
	var unasked, own, asked []uint8
	longest := slices.SortedFunc(slices.Values(x.custom), func(a, b uint8) int {
		return cmp.Compare(len(x.reply.Options[b]), len(x.reply.Options[a]))
	})
	for _, code := range longest {
		if x.asksFor(code) {
			asked = append(asked, code)
		} else {
			unasked = append(unasked, code)
		}
	}
	for _, o := range dispensable {
		if !slices.Contains(x.custom, o.Code()) {
			own = append(own, o.Code())
		}
	}
	if x.reply.BootFileName != "" { // the header has it too
		own = append(own, dhcpv4.OptionBootfileName.Code())
	}
	return slices.Concat(unasked, own, asked)
}

// addrIn reads an option with an IPv4 address as text.
func addrIn(text []byte) netip.Addr {
	if a, err := netip.ParseAddr(string(text)); err == nil && a.Is4() {
		return a
	}
	return netip.Addr{}
}
