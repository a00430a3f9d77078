package config

import (
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec"
	"nodenet/spec/word"
)

// A blockKind is a block that begins with a word of its own. Any other block
// serves DNS zones, so a zone of such a name is written with its dot: `service.`.
type blockKind struct {
	word       string
	keys       string   // after the word, as messages show them; a `{` follows them, if there are directives
	directives []string // that the block may have
	parse      func(*parser, block)
	print      func(*Config, *printer)
}

// blockKinds lists the blocks in the order in which they are printed.
var blockKinds []blockKind

// reserved are the words that begin a block.
var reserved []string

func init() { // the functions in the table refer to it, which a declaration must not
	blockKinds = []blockKind{
		{"node", "", names(nodeSettings), (*parser).node,
			func(c *Config, w *printer) { w.block(spec.Print(&c.Node, nodeSettings), "node") }},
		{"cluster", "[NAME]", names(clusterSettings), (*parser).cluster,
			func(c *Config, w *printer) {
				w.block(spec.Print(&c.Cluster, clusterSettings), "cluster", c.Cluster.Name)
			}},
		{"link", "NAME", names(spec.LinkSettings), (*parser).link,
			func(c *Config, w *printer) {
				for i := range c.Links {
					w.block(spec.Print(&c.Links[i], spec.LinkSettings), "link", c.Links[i].Name)
				}
			}},
		{"network", "NAME RANGE [RANGE6]", names(spec.NetworkSettings), (*parser).network,
			func(c *Config, w *printer) {
				for i := range c.Networks {
					w.network(&c.Networks[i])
				}
			}},
		{"services", "RANGE [RANGE6]", names(rangeSettings), (*parser).services,
			func(c *Config, w *printer) {
				r := &c.ServiceRange
				w.block(spec.Print(r, rangeSettings), ranged(r.Prefix, r.Prefix6, "services")...)
			}},
		Services.inNodefile(func(c *Config) *[]spec.Service { return &c.Services }),
		{"publish", "PORT[-LAST][/PROTO] ADDR:PORT", nil, (*parser).publish,
			func(c *Config, w *printer) {
				for i := range c.Publishes {
					w.line(Directive{Name: "publish", Args: []string{c.Publishes[i].Key(), c.Publishes[i].To()}})
				}
			}},
		Policies.inNodefile(func(c *Config) *[]spec.Policy { return &c.Policies }),
		Ingress.inNodefile(func(c *Config) *[]spec.IngressRoute { return &c.Ingress }),
		{providerWord, "", names(providerSettings), (*parser).provider, printProvider},
		{traefikWord, "", traefikDirectives(), (*parser).traefik, func(c *Config, w *printer) { w.traefik(c.Traefik) }},
		{"bgp", "", names(bgpSettings), (*parser).bgp, func(c *Config, w *printer) { w.bgp(c.BGP) }},
	}
	for _, k := range blockKinds {
		reserved = append(reserved, k.word)
	}
}

// usage is the block as a person writes it.
func (k *blockKind) usage() string {
	s := strings.TrimSpace(k.word + " " + k.keys)
	if len(k.directives) > 0 {
		s += " { … }"
	}
	return s
}

// block reads a block by its kind.
func (p *parser) block(b block) {
	i := slices.IndexFunc(blockKinds, func(k blockKind) bool { return k.word == b.keys[0] })
	if i < 0 {
		p.server(b)
		return
	}
	k := &blockKinds[i]
	if k.word == "bgp" && len(b.body) > 0 && !slices.ContainsFunc(b.body, func(d Directive) bool { return b.takes(d.Name) }) {
		p.faults.add(b.pos, b.name(), "it has no directive of BGP: if this is a DNS zone, write `bgp.`")
		return
	}
	p.hasKeys(b, k)
	b.keys = append(b.keys, make([]string, len(strings.Fields(k.keys)))...) // missing ones are empty
	k.parse(p, b)
}

// hasKeys reports whether a block has as many keys as its kind takes, and adds a fault if not.
func (p *parser) hasKeys(b block, k *blockKind) bool {
	least, most := (&spec.Setting[any]{Args: k.keys}).Arity()
	if n := len(b.keys) - 1; n < least || most >= 0 && n > most {
		p.faults.add(b.pos, b.name(), "%s after %s, write `%s`", word.Count(n, "word"), k.word, k.usage())
		return false
	}
	return true
}

func (p *parser) node(b block) {
	if p.once(b.pos, "node", "node", "already at %s, merge the two") {
		settings(p, "node", &p.cfg.Node, b.body, nodeSettings)
	}
}

func (p *parser) cluster(b block) {
	if !p.once(b.pos, "cluster", "cluster", "already at %s, a node is in one cluster") {
		return
	}
	p.cfg.Cluster.Name = p.label(b, "cluster", "cluster name", b.keys[1])
	settings(p, "cluster", &p.cfg.Cluster, p.acmeDNSBlocks(b.body), clusterSettings)
	p.checkACMEEAB(b)
}

// label reads a name in the keys of a block; empty: it is missing or wrong.
func (p *parser) label(b block, title, what, key string) string {
	if key == "" {
		return ""
	}
	name, err := word.Label(what, 63)(key)
	if err != nil {
		p.faults.add(b.pos, title, "%v", err)
	}
	return name
}

// rangesOf reads an IPv4 range and perhaps an IPv6 range.
func (p *parser) rangesOf(b block, title, key, key6 string) (v4, v6 netip.Prefix) {
	var err, err6 error
	if key != "" {
		v4, err = word.Range(key)
	}
	if key6 != "" {
		v6, err6 = word.Range6(key6, v4)
	}
	for _, err := range []error{err, err6} {
		if err != nil {
			p.faults.add(b.pos, title, "%v", err)
		}
	}
	return v4, v6
}

func (p *parser) services(b block) {
	if !p.once(b.pos, "services", "services", "already at %s, one range serves the whole cluster") {
		return
	}
	r := &p.cfg.ServiceRange
	r.Prefix, r.Prefix6 = p.rangesOf(b, "services", b.keys[1], b.keys[2])
	settings(p, "services", r, b.body, rangeSettings)
}

func (p *parser) link(b block) {
	l := spec.Link{Name: b.keys[1]}
	title := "link " + l.Name
	if l.Name == "" || !p.once(b.pos, title, title, "a link of this name is at %s, rename one") {
		return
	}
	settings(p, title, &l, b.body, spec.LinkSettings)
	l.Complete()
	p.place(title, l.Faults())
	p.cfg.Links = append(p.cfg.Links, l)
}

func (p *parser) network(b block) {
	n := spec.Network{Name: p.label(b, b.name(), "network name", b.keys[1])}
	title := b.name()
	if n.Name != "" {
		title = "network " + n.Name
	}
	n.Prefix, n.Prefix6 = p.rangesOf(b, title, b.keys[2], b.keys[3])
	if n.Name != "" && !p.once(b.pos, title, title, "a network of this name is at %s, rename one") {
		return
	}
	settings(p, title, &n, b.body, spec.NetworkSettings)
	n.Complete()
	if n.Name != "" && n.Prefix.IsValid() {
		p.place(title, n.Faults())
	}
	p.cfg.Networks = append(p.cfg.Networks, n)
}

func (p *parser) publish(b block) {
	settings[spec.Publish](p, b.name(), nil, b.body, nil)
	if b.keys[1] == "" || b.keys[2] == "" {
		return
	}
	pub, err := spec.ParsePublish(b.keys[1], b.keys[2])
	if err == nil {
		err = pub.Validate()
	}
	if err != nil {
		p.faults.add(b.pos, b.name(), "%v", err)
		return
	}
	p.cfg.Publishes = append(p.cfg.Publishes, pub)
	p.published = append(p.published, b.pos)
}
