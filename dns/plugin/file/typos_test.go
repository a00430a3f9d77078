package file

import (
	"strings"
	"testing"

	"nodenet/dns/plugin"
)

func TestTypos(t *testing.T) {
	const corp, reverse = "corp.test.", "2.0.192.in-addr.arpa."
	for _, c := range []struct{ origin, records, want string }{
		{corp, "_dmarc TXT v=DMARC1; p=reject", "line 2: the TXT record ends at the semicolon"},
		{corp, "k._domainkey 1h IN txt v=DKIM1 ;k=rsa", "ends at the semicolon"},
		{corp, "@ TXT v=spf1 mx -all", "joined without blanks"},
		{corp, "@ MX 10 mail.corp.test", "for mail.corp.test.corp.test. write mail.corp.test."},
		{corp, "www.corp.test A 192.0.2.1", "write www.corp.test."},
		{corp, "www CNAME Shop.Example.COM", "write Shop.Example.COM."},
		{reverse, "1 PTR www.corp.test", "write www.corp.test."},

		{corp, `_dmarc TXT "v=DMARC1; p=reject" ; was=none`, ""},
		{corp, "@ TXT token=abc ; for the shop", ""},
		{corp, "txt A 192.0.2.1 ; rack=2", ""},
		{corp, "@ MX 10 mail\n@ MX 20 mail.corp.test.", ""},
		{corp, "sw1.net A 192.0.2.1\ncore CNAME sw1.net", ""},
		{reverse, "1 PTR www.corp.test.\n2 CNAME 2.0/25", ""},
	} {
		z, err := parse([]byte("@ SOA ns admin 1 3600 600 86400 60\n"+c.records+"\n"), c.origin, "db",
			plugin.Stamps{})
		if err != nil {
			t.Errorf("%q: %v", c.records, err)
		} else if (z.flaws == nil) != (c.want == "") || z.flaws != nil && !strings.Contains(z.flaws.Error(), c.want) {
			t.Errorf("%q: notice %v, want %q", c.records, z.flaws, c.want)
		}
	}
}
