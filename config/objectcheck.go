package config

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/spec"
)

// CheckObjects returns the errors in parsed objects for which any cluster would refuse to add them.
func CheckObjects(o *spec.Objects) error {
	var all []error
	for _, k := range objectKinds {
		all = append(all, k.check(o))
	}
	return errors.Join(all...)
}

func (k *Kind[T]) check(o *spec.Objects) error {
	var all []error
	list := *k.In(o)
	for i := range list {
		x := &list[i]
		if k.validate != nil {
			if err := k.validate(*x); err != nil {
				all = append(all, fmt.Errorf("%s: %w", k.Title(x), err))
			}
		}
		for j := 0; k.clash != nil && j < i; j++ {
			if why := k.clash(x, &list[j]); why != "" {
				all = append(all, fmt.Errorf("%s and %s: %s: change one", k.Title(&list[j]), k.Name(x), why))
				break
			}
		}
	}
	return errors.Join(all...)
}

func validateNetwork(n spec.Network) error {
	if !n.Prefix.IsValid() {
		return nil // its rules depend on the range that the cluster chooses
	}
	if !n.HostBridge() {
		n.Bridge = n.BridgeName() // shortens a long name, as the cluster does
	}
	n.Complete()
	return n.Validate()
}

func networksClash(a, b *spec.Network) string {
	if !a.Prefix.IsValid() || !b.Prefix.IsValid() {
		return ""
	}
	x, y := *a, *b
	x.Complete()
	y.Complete()
	return x.Clash(&y)
}

func servicesClash(a, b *spec.Service) string {
	switch {
	case a.VIP.IsValid() && a.VIP == b.VIP, a.VIP6.IsValid() && a.VIP6 == b.VIP6:
		return "both have the same VIP"
	case a.HealthPort != 0 && a.HealthPort == b.HealthPort:
		return "both have the same health port"
	}
	shared := slices.ContainsFunc(a.Addresses, func(x netip.Addr) bool { return slices.Contains(b.Addresses, x) })
	for _, p := range a.Ports {
		for _, q := range b.Ports {
			switch {
			case p.Protocol != q.Protocol:
			case p.NodePort != 0 && p.NodePort == q.NodePort:
				return fmt.Sprintf("both have node port %d", p.NodePort)
			case shared && p.Port <= max(q.Port, q.Last) && q.Port <= max(p.Port, p.Last):
				return fmt.Sprintf("both have port %d of an external address", max(p.Port, q.Port))
			}
		}
	}
	return ""
}

func namesClash(a, b *spec.Name) string {
	return reason(a.Name == b.Name && (a.Type == "CNAME" || b.Type == "CNAME"),
		"a name with a CNAME can have no other record")
}

func portsClash(a, b *spec.NodePublish) string {
	return reason(a.Node == b.Node && a.Publish.Overlaps(&b.Publish), "they overlap")
}

func devicesClash(a, b *spec.Device) string {
	return reason(a.PublicKey == b.PublicKey, "both have the same key")
}

func reason(applies bool, text string) string {
	if applies {
		return text
	}
	return ""
}
