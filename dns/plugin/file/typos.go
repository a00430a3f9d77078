package file

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	wire "github.com/miekg/dns"

	"nodenet/config/usertext"
	"nodenet/dns/plugin"
	"nodenet/spec/word"
)

// The functions of this file find records that are valid but not what their writer means. They are served as written.

var (
	// unquotedText is a line with a TXT record that has no quotes before the comment. Its groups are data and comment.
	unquotedText = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[^\s;]*\s+(?i:(?:(?:\d\w*|IN)\s+){0,2}(?:TXT|SPF))\s+([^";\\]+)(;.*)?\n?$`)
	})
	// nextTag continues a list of tags, as DMARC and DKIM have it (RFC 6376 section 3.2).
	nextTag = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^;\s*\w+=`) })
)

// textTypos finds TXT records that need quotes. The parser does not tell whether a record had them.
func textTypos(text []byte) error {
	var found usertext.Flaws
	no := 0
	for line := range bytes.Lines(text) {
		if no++; !bytes.Contains(line, []byte("=")) {
			continue
		}
		switch m := unquotedText().FindSubmatch(line); {
		case m == nil:
		case nextTag().Match(m[2]):
			found.Add(no, "the TXT record ends at the semicolon, which begins a comment: put its text in double quotes")
		case bytes.HasPrefix(m[1], []byte("v=spf1 ")) && len(bytes.Fields(m[1])) > 1:
			found.Add(no, "the words of the TXT record are joined without blanks: put its text in double quotes")
		}
	}
	return found.Err()
}

// dotTypos finds names that got the origin appended because their final dot is missing.
func (z *zone) dotTypos() error {
	found := map[string]bool{}
	for _, n := range z.names {
		for _, set := range n.sets {
			for _, rr := range set {
				for _, name := range namesOf(rr) {
					if z.lacksDot(strings.ToLower(*name), rr.Header().Rrtype) {
						found[*name] = true
					}
				}
			}
		}
	}
	if len(found) == 0 {
		return nil
	}
	first := slices.Min(slices.Collect(maps.Keys(found)))
	return fmt.Errorf("%s without a final dot got the zone's name appended: for %s write %s",
		word.Count(len(found), "name"), first, first[:len(first)-len(z.origin)])
}

// lacksDot reports whether a name in a record of some type was complete before the origin was appended.
func (z *zone) lacksDot(name string, rrtype uint16) bool {
	if z.origin == "." || name == z.origin || !plugin.InZone(z.origin, name) {
		return false
	}
	written := name[:len(name)-len(z.origin)]
	last := written[strings.LastIndexByte(written[:len(written)-1], '.')+1:]
	switch {
	case written == last: // one label, such as the host lan in the zone lan
		return false
	case plugin.InZone(z.origin, written):
		return true
	case z.names[last+z.origin] != nil: // the zone has such a subdomain
		return false
	}
	return last == "com." || last == "net." || last == "org." || rrtype == wire.TypePTR && plugin.IsReverse(z.origin)
}
