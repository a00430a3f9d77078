// Package chaos answers version.bind and the like in class CH.
package chaos

import (
	"context"
	"fmt"
	"os"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
)

type chaos struct {
	version string
	authors []string
	host    string
}

// Parse reads `chaos [VERSION] [AUTHOR...]`.
func Parse(s *plugin.Setup, d config.Directive) plugin.Plugin {
	c := &chaos{version: "nodenet", authors: []string{"nodenet"}, host: "localhost"}
	s.Read(d, plugin.Args("chaos [VERSION] [AUTHOR...]", func(args []string) error {
		for i, text := range args {
			if len(text) > 255 { // a TXT string, RFC 1035 section 3.3.14
				return fmt.Errorf("%.20s…: longer than 255 bytes, shorten it", text)
			}
			if i == 0 {
				c.version = text
			} else {
				c.authors = args[1:]
			}
		}
		return nil
	}))
	return c
}

// Attach implements plugin.Attacher.
func (c *chaos) Attach(plugin.Env) {
	if h, err := os.Hostname(); err == nil && h != "" && len(h) < 256 {
		c.host = h
	}
}

func (c *chaos) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	if q.Class != wire.ClassCHAOS || q.Type != wire.TypeTXT {
		return next(ctx, q)
	}
	var texts []string
	switch q.Name {
	case "version.bind.", "version.server.":
		texts = []string{c.version}
	case "authors.bind.":
		texts = c.authors
	case "hostname.bind.", "id.server.": // RFC 4892
		texts = []string{c.host}
	default:
		return next(ctx, q)
	}
	q.Own, q.Source = true, "chaos"
	m := new(wire.Msg)
	m.Authoritative = true
	for _, t := range texts {
		h := wire.RR_Header{Name: q.Name, Rrtype: wire.TypeTXT, Class: wire.ClassCHAOS}
		m.Answer = append(m.Answer, &wire.TXT{Hdr: h, Txt: []string{t}})
	}
	return m, nil
}

// Skips implements plugin.Bystander: it answers nothing in class IN.
func (*chaos) Skips(string, uint16) bool { return true }
