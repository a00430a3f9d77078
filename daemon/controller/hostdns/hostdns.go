// Package hostdns makes the host's own programs resolve the names of the cluster.
package hostdns

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/config/usertext"
	"nodenet/dns"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/forward"
	"nodenet/internal/base/atomicfile"
)

// Options of a Plan.
type Options struct {
	Config *config.Config
	Search []string // further search domains of the host; empty: none
	Undo   bool     // remove the changes of an earlier setup
	Root   string   // directory in the place of /; empty: /
}

// Plan is a list of changes on the host.
type Plan struct {
	// Kind is the writer of the host's /etc/resolv.conf: "systemd-resolved",
	// "resolvconf" or "file".
	Kind    string       `json:"kind"`
	Changes []FileChange `json:"changes"` // empty: all is as it should be
	Then    string       `json:"then,omitempty"`
	Notes   []string     `json:"notes,omitempty"`

	root string
}

// FileChange is one file before and after.
type FileChange struct {
	Path   string `json:"path"`
	Before string `json:"before,omitempty"`
	After  string `json:"after"`
	Create bool   `json:"create,omitempty"` // it is not there yet
	Remove bool   `json:"remove,omitempty"` // it goes
}

const (
	resolvConf       = "/etc/resolv.conf"
	resolvedDropIn   = "/etc/systemd/resolved.conf.d/nodenet.conf"
	resolvconfHead   = "/etc/resolvconf/resolv.conf.d/head"
	begin            = "# nodenet: cluster names; written by `nodectl dns host-setup`, which takes it back with --undo"
	end              = "# nodenet: end"
	resolverMaxNames = 3 // MAXNS of resolv.conf(5): the C library reads no more
)

// New plans how the host's own programs resolve cluster names. It depends on the
// program that writes /etc/resolv.conf. New changes nothing.
//
//   - With systemd-resolved only names of the cluster's zone, and the reverse
//     of its ranges, go to the node's resolver (split DNS); all others go where they went.
//   - Otherwise resolv.conf(5) has no split DNS: the node's resolver comes
//     first and forwards names outside of the cluster.
//
// A file that NetworkManager writes is left alone, with an error that names the
// remedy: it would be overwritten at the next change of a link.
func New(o Options) (*Plan, error) {
	p := &Plan{root: o.Root}
	if err := p.make(o); err != nil {
		return nil, fmt.Errorf("set up the host's DNS: %w", err)
	}
	return p, nil
}

func (p *Plan) make(o Options) error {
	resolver, zone := o.Config.ServiceRange.DNS, dns.ClusterZone(o.Config.Servers)
	if !resolver.IsValid() {
		return errors.New("the Nodefile gives no resolver address: set `dns` in the services block")
	}
	text, missing, err := p.read(resolvConf)
	if err != nil {
		return err
	}
	plain, err := usertext.ResolvConf.Decode([]byte(text))
	if err != nil {
		return fmt.Errorf("read %s: %w", resolvConf, err)
	}
	servers := plugin.ParseResolvConf(plain.Bytes).Servers
	link, _ := os.Readlink(filepath.Join(p.root, resolvConf)) // an error: it is no link
	// The name server goes before the others, the search domains after them,
	// because the last line with some counts (resolv.conf(5)).
	edit := func(old string) string {
		if o.Undo {
			return withoutMarked(old)
		}
		if t, err := usertext.ResolvConf.Decode([]byte(old)); err == nil {
			old = string(t.Bytes) // libc understands neither a mark nor CR
		}
		old = withoutMarked(old)
		text := marked("nameserver "+resolver.String()) + old
		if len(o.Search) > 0 {
			text = strings.TrimSuffix(text, "\n") + "\n" +
				marked("search "+strings.Join(append(slices.Clone(o.Search), searchOf(old)...), " "))
		}
		return text
	}
	switch {
	case strings.Contains(link, "systemd/resolve") || slices.ContainsFunc(servers, forward.IsResolvedStub):
		p.Kind, p.Then = "systemd-resolved", "systemctl restart systemd-resolved"
		return p.dropIn(o, resolver, zone)
	case strings.Contains(link, "resolvconf/"):
		p.Kind, p.Then = "resolvconf", "resolvconf -u"
		head, missing, err := p.read(resolvconfHead)
		if err != nil {
			return err
		}
		p.change(resolvconfHead, head, edit(head), missing)
	case link != "" && !o.Undo:
		return fmt.Errorf("%s is a link to %s, whose owner is not known: set that program up to use %s first for the "+
			"zone %s", resolvConf, link, resolver, zone)
	case strings.Contains(text, "NetworkManager") && !o.Undo:
		return fmt.Errorf("NetworkManager writes %s: install systemd-resolved, which NetworkManager then feeds, or "+
			"set dns=none in /etc/NetworkManager/conf.d and write the file yourself; then run this again", resolvConf)
	default:
		p.Kind = "file"
		p.change(resolvConf, text, edit(text), missing)
		if !o.Undo {
			p.Notes = append(p.Notes, "a DHCP client that writes "+resolvConf+" removes this again: run it "+
				"once more then, or use systemd-resolved")
		}
	}
	if !o.Undo && len(p.Changes) > 0 && len(servers) >= resolverMaxNames &&
		!slices.Contains(servers, resolver) {
		p.Notes = append(p.Notes, fmt.Sprintf("the C library reads %d name servers: %s is no longer among them, but "+
			"nodenet still forwards to it", resolverMaxNames, servers[resolverMaxNames-1]))
	}
	return nil
}

// read returns the text of a file, which may be missing.
func (p *Plan) read(path string) (text string, missing bool, err error) {
	b, err := usertext.ResolvConf.RawFile(filepath.Join(p.root, path))
	if missing = errors.Is(err, fs.ErrNotExist); missing {
		err = nil
	}
	return string(b), missing, err
}

func (p *Plan) change(path, old, text string, missing bool) {
	if text != old {
		p.Changes = append(p.Changes, FileChange{Path: path, Before: old, After: text, Create: missing,
			Remove: path == resolvedDropIn && text == ""})
	}
}

// dropIn plans a file of systemd-resolved that routes the cluster's names, and only
// those, to the node's resolver.
func (p *Plan) dropIn(o Options, resolver netip.Addr, zone string) error {
	old, missing, err := p.read(resolvedDropIn)
	if err != nil {
		return err
	}
	domains := append(slices.Clone(o.Search), "~"+zone)
	ranges := []netip.Prefix{o.Config.ServiceRange.Prefix}
	for _, n := range o.Config.Networks {
		ranges = append(ranges, n.Prefix)
	}
	for _, r := range ranges {
		for _, z := range plugin.ReverseZones(r) {
			if d := "~" + strings.TrimSuffix(z, "."); !slices.Contains(domains, d) {
				domains = append(domains, d)
			}
		}
	}
	text := fmt.Sprintf("%s\n[Resolve]\nDNS=%s\nDomains=%s\n", begin, resolver, strings.Join(domains, " "))
	if !missing && !strings.HasPrefix(old, begin) {
		return fmt.Errorf("%s was not written by nodenet: move it away, or put this into it:\n%s", resolvedDropIn, text)
	}
	if o.Undo {
		text = ""
	}
	p.change(resolvedDropIn, old, text, missing)
	return nil
}

func marked(line string) string { return begin + "\n" + line + "\n" + end + "\n" }

// withoutMarked is a file without the lines of host-setup.
func withoutMarked(text string) string {
	var b strings.Builder
	ours := false
	for line := range strings.Lines(text) {
		switch mark := strings.TrimSpace(usertext.Trim(line)); {
		case mark == begin || mark == end:
			ours = mark == begin
		case !ours:
			b.WriteString(line)
		}
	}
	return b.String()
}

// searchOf returns the search domains of a resolv.conf.
func searchOf(text string) []string {
	c, _ := wire.ClientConfigFromReader(strings.NewReader(text)) // fails only if the reader does
	return c.Search
}

// Apply makes the changes, each file replaced as a whole. A file that has
// changed since it was planned is an error, and nothing after it is done.
func (p *Plan) Apply() error {
	for _, c := range p.Changes {
		if err := p.apply(c); err != nil {
			return fmt.Errorf("set up the host's DNS: %w", err)
		}
	}
	return nil
}

func (p *Plan) apply(c FileChange) error {
	path := filepath.Join(p.root, c.Path)
	text, missing, err := p.read(c.Path)
	switch {
	case err != nil:
		return err
	case text != c.Before || c.Create != missing:
		return fmt.Errorf("%s has changed in the meantime: run this again", c.Path)
	case c.Remove:
		return os.Remove(path)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if atomicfile.Write(path, []byte(c.After), 0o644) == nil {
		return nil
	}
	// A container runtime mounts a file here, which cannot be replaced.
	return os.WriteFile(path, []byte(c.After), 0o644)
}
