package state

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/spec"
	"nodenet/spec/word"
)

// KindWebUI: class Cluster, key WebUIKey, value WebUI. Without the record the web UI is off.
const KindWebUI Kind = "web-ui"

// WebUIKey is the key of the only record of KindWebUI.
const WebUIKey = "cluster"

// WebUI makes the ingress of every node serve the web UI.
type WebUI struct {
	Host string `cbor:"1,keyasint"`
	Hash string `json:"-" cbor:"2,keyasint"` // of the password, by bcrypt
}

// Validate implements value.
func (u *WebUI) Validate() error {
	if name, err := word.Domain(u.Host); err != nil || name != u.Host {
		return fmt.Errorf("host %q: not a domain name in lower case", u.Host)
	}
	if u.Hash == "" {
		return errors.New("no password")
	}
	return nil
}

// WebUI returns the setting of the web UI; nil: it is off.
func (sn *Snapshot) WebUI() *WebUI {
	u, _ := Lookup[WebUI](sn, ID{Class: Cluster, Kind: KindWebUI, Key: WebUIKey})
	return u
}

// WebUIService is how a node serves the web UI.
type WebUIService uint8

// Node records hold these values.
const (
	WebUIUnknown   WebUIService = iota // the web UI is off, or the node has not checked yet, or is of an earlier release
	WebUIServed                        // with all ports of its ingress
	WebUIHTTPSOnly                     // the ingress lacks its HTTP port, so nothing redirects to HTTPS
	WebUIUnserved
)

// Served reports whether the page is known to open on the node.
func (s WebUIService) Served() bool { return s == WebUIServed || s == WebUIHTTPSOnly }

// KindWebUILogout: class Cluster, key WebUILogout.Key, value WebUILogout.
const KindWebUILogout Kind = "web-ui-logout"

// WebUILogout ends a login to the web UI before it expires. Each has its own record, so that concurrent logouts on
// several nodes all hold.
type WebUILogout struct {
	Login string `cbor:"1,keyasint"` // a hash of its token
	Until int64  `cbor:"2,keyasint"` // when it would expire, in Unix seconds
	// AndEarlier also ends all logins that expire no later. It replaces their records.
	AndEarlier bool `cbor:"3,keyasint,omitempty"`
}

// Key returns the record key.
func (l *WebUILogout) Key() string { return l.Login }

// Validate implements value.
func (l *WebUILogout) Validate() error {
	if l.Login == "" {
		return errors.New("no login")
	}
	return nil
}

// IsDiscoveryName reports whether programs look up a host name on their own, and then trust the machine that has it.
func IsDiscoveryName(host string) bool { return slices.Contains(discoveryNames, host) }

func webUIChanged(d *derivation, _ edit) { d.dirty.ingress = append(d.dirty.ingress, "") }

// withWebUI adds the route of the web UI to a sorted list. No other route keeps its host name: one for a part of the
// paths would get the login's cookie.
func (d *derivation) withWebUI(list []*spec.IngressRoute) (all []*spec.IngressRoute, conflicts []Conflict) {
	list = slices.DeleteFunc(list, func(r *spec.IngressRoute) bool { return r.Source == spec.FromWebUI }) // no record is it
	u := d.sn.WebUI()
	if u == nil {
		return list, nil
	}
	own := &spec.IngressRoute{Host: u.Host, Path: "/", Service: "web-ui.nodenet", Source: spec.FromWebUI, Private: true}
	for _, r := range d.Ingress {
		if r.Source == spec.FromWebUI && r.Host == u.Host {
			own = r // an unchanged route keeps its pointer
		}
	}
	for _, r := range list {
		if r.Host != u.Host {
			all = append(all, r)
			continue
		}
		conflicts = append(conflicts, Conflict{What: "ingress " + r.Key(), Winner: "the web UI", Loser: r.Source,
			Detail: "the web UI has this host name: give the route another one, or run `nodectl ui enable` with another"})
	}
	at := 0
	for at < len(all) && all[at].Key() < own.Key() {
		at++
	}
	return slices.Insert(all, at, own), conflicts
}

// WebUIHost returns the host name of the web UI; empty: it is off.
func (v *View) WebUIHost() string {
	for _, r := range v.Ingress {
		if r.Source == spec.FromWebUI {
			return r.Host
		}
	}
	return ""
}

// WebUIFloating returns the floating IPs for DNS at which a node also serves the web UI: those on LANs where it has an
// address. On other LANs, they would give the clients a new path to the ingress.
func (n *NodeView) WebUIFloating() []netip.Addr {
	return slices.DeleteFunc(n.FloatingAddrs(RoleDNS), func(a netip.Addr) bool { return !n.LANOf(a).IsValid() })
}
