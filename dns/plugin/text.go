package plugin

import (
	"fmt"
	"net/netip"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/config/usertext"
	"nodenet/spec/word"
)

// Notice is an error for Env.Note about something that is in use all the same, such as a file with skipped lines.
// The status shows it, and stays green.
type Notice struct{ error }

// AsNotice returns err as a Notice, or nil for nil.
func AsNotice(err error) error {
	if err == nil {
		return nil
	}
	return Notice{err}
}

// Written is Canonical for a name that a person wrote. It may be international.
func Written(s string) (string, error) {
	name, err := word.Punycode(s)
	if err != nil {
		return "", err
	}
	name = Canonical(name)
	if _, ok := wire.IsDomainName(name); !ok {
		return "", fmt.Errorf("%s: not a domain name", s)
	}
	return name, nil
}

// ResolvConf is what a resolv.conf(5) says.
type ResolvConf struct {
	Servers []netip.Addr
	Search  []string // canonical
	Skipped usertext.Flaws
}

// ReadResolvConf reads a file.
func ReadResolvConf(path string) (ResolvConf, error) {
	t, err := usertext.ResolvConf.ReadFile(path)
	return ParseResolvConf(t.Bytes), err
}

// ParseResolvConf reads a text of the kind usertext.ResolvConf. As in libc, the last search path counts. It passes
// over keywords that it does not need, of which each libc has its own.
func ParseResolvConf(text []byte) (c ResolvConf) {
	no := 0
	for line := range strings.Lines(string(text)) {
		no++
		if i := strings.IndexAny(line, "#;"); i >= 0 {
			line = line[:i]
		}
		if f := strings.Fields(line); len(f) > 0 {
			if err := c.set(f[0], f[1:]); err != nil {
				c.Skipped.Add(no, "%v", err)
			}
		}
	}
	return c
}

func (c *ResolvConf) set(keyword string, args []string) (err error) {
	switch keyword {
	case "nameserver":
		first := strings.Join(args[:min(1, len(args))], "")
		a, err := netip.ParseAddr(first)
		if err != nil {
			return usertext.NotA("an address", first)
		}
		c.Servers = append(c.Servers, a.Unmap())
	case "domain", "search":
		if c.Search = nil; keyword == "domain" {
			args = args[:min(1, len(args))]
		}
		for _, s := range args {
			if name, bad := Written(s); bad != nil {
				err = usertext.NotA("a domain name", s)
			} else if name != "." {
				c.Search = append(c.Search, name)
			}
		}
	default:
		if !word.IsLabel(strings.ReplaceAll(keyword, "_", "-")) ||
			word.Nearest(keyword, []string{"nameserver", "search", "domain"}) != "" {
			return usertext.NotA("a keyword such as nameserver", keyword)
		}
	}
	return err
}
