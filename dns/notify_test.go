package dns

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/internal/access"
	"nodenet/test/harness/knot"
	"nodenet/test/harness/needs"
)

func TestSecondaryOfKnot(t *testing.T) {
	t.Parallel()
	var records []string
	for i := range 2000 { // several messages
		records = append(records, fmt.Sprintf("host%d A 192.0.2.1", i))
	}
	port, dir := freePort(t), t.TempDir()
	primary := knot.StartNotifying(t, fmt.Sprint("127.0.0.1:", port), records...)
	options := func(key string) Options {
		return Options{StateDir: dir, Servers: servers(t, fmt.Sprintf("example.com:%d {\n tsig {\n %s\n require AXFR\n}\n"+
			"secondary {\n transfer from %s\n key acme\n}\n transfer {\n to *\n}\n}", port, key, primary.Addr))}
	}
	good := options("secrets " + primary.KeyFile)
	shows := func(t *testing.T, s *Server, code, text, response string) {
		t.Helper()
		if got := answers(ask(t, s, "new.example.com", "TXT")); got != response {
			t.Errorf("got %s, want %s", got, response)
		}
		waitFor(t, code, func() bool {
			all := fmt.Sprint(s.Status().Problems)
			return strings.Contains(all, code) && strings.Contains(all, text)
		})
	}
	t.Run("wrong secret", func(t *testing.T) {
		shows(t, running(t, options("secret acme d3Jvbmc="), nil), "dns-secondary-unserved", "BADSIG", "SERVFAIL")
	})
	t.Run("transfer, NOTIFY and reload", func(t *testing.T) {
		s := running(t, good, nil, addr("127.0.0.1"))
		waitFor(t, "the zone", func() bool { return answers(ask(t, s, "host1999.example.com", "A")) == "192.0.2.1" })
		update := new(wire.Msg).SetUpdate("example.com.")
		update.Insert([]wire.RR{rr("new.example.com. TXT hello")})
		c := wire.Client{Net: "tcp", Timeout: time.Minute, TsigSecret: map[string]string{"acme.": primary.Secret}}
		if _, _, err := c.Exchange(update.SetTsig("acme.", wire.HmacSHA256, 300, time.Now().Unix()), primary.Addr); err != nil {
			t.Fatal(err)
		}
		// The refresh interval is longer than this wait.
		waitFor(t, "the change", func() bool { return answers(ask(t, s, "new.example.com", "TXT")) == `"hello"` })

		signed := " -y hmac-sha256:acme:" + primary.Secret
		for args, want := range map[string]string{
			"example.com AXFR" + signed: "2005 records", "example.com AXFR": "REFUSED", "example.com IXFR=0": "REFUSED",
			"NEW.example.com TXT" + signed: "TSIG PSEUDOSECTION",
		} {
			out, _ := exec.Command(needs.Program(t, "kdig"),
				strings.Fields(fmt.Sprintf("@127.0.0.1 -p %d +timeout=30 %s", port, args))...).CombinedOutput()
			if !strings.Contains(string(out), want) || strings.Contains(string(out), "verif") {
				t.Errorf("kdig %s: want %s and no failed verification in\n%s", args, want, out[max(0, len(out)-600):])
			}
		}

		primary.Stop()
		s.Reload(options("secret acme " + primary.Secret).Servers)
		for range 2 { // during the reload and after it
			shows(t, s, "dns-secondary-stale", "refused", `"hello"`)
		}
	})
	t.Run("restart without the primary", func(t *testing.T) {
		shows(t, running(t, good, nil), "dns-secondary-stale", "refused", `"hello"`)
	})
}

func TestNotify(t *testing.T) {
	const secret = "Z29vZA=="
	block := fmt.Sprintf("secondary {\n transfer from 127.0.0.1:%d\n key xfer\n}\n acl {\n block\n}\n"+
		"tsig {\n secret xfer %s\n secret other %[2]s\n", freePort(t), secret)
	s := running(t, Options{Servers: servers(t, "a.test {\n"+block+"}\n}\nb.test {\n"+block+"require_opcode NOTIFY\n}\n}")}, nil)
	for _, tc := range []struct {
		zone, from, key, secret string
		age                     int64
		want                    string
	}{
		{"A.test.", "127.0.0.1", "", "", 0, "NOERROR"},
		{"a.test.", "127.0.0.2", "", "", 0, "REFUSED"},
		{"a.test.", "127.0.0.2", "XFER.", secret, 0, "NOERROR NOERROR"},
		{"a.test.", "127.0.0.2", "other.", secret, 0, "REFUSED NOERROR"},
		{"a.test.", "127.0.0.1", "xfer.", "d3Jvbmc=", 0, "NOTAUTH BADSIG"},
		{"a.test.", "127.0.0.1", "unknown.", "", 0, "NOTAUTH BADKEY"},
		{"a.test.", "127.0.0.1", "xfer.", secret, 1000, "NOTAUTH BADTIME"},
		{"sub.a.test.", "127.0.0.1", "", "", 0, "NOTIMP"},
		{"b.test.", "127.0.0.1", "", "", 0, "REFUSED"},
		{"b.test.", "127.0.0.1", "xfer.", secret, 0, "NOERROR NOERROR"},
	} {
		m := new(wire.Msg).SetNotify(tc.zone)
		m.Answer = []wire.RR{rr(tc.zone + " SOA ns. root. 2 1 1 1 1")}
		b, _ := m.Pack()
		if tc.key != "" {
			b, _, _ = wire.TsigGenerate(m.SetTsig(tc.key, wire.HmacSHA512, 300, time.Now().Unix()-tc.age), tc.secret, "", false)
		}
		if err := m.Unpack(s.answerPacket(t.Context(), s.live.Load().main, b, netip.AddrPortFrom(addr(tc.from), 1), "udp")); err != nil {
			t.Fatal(tc, err)
		}
		got := wire.RcodeToString[m.Rcode]
		if sig := m.IsTsig(); sig != nil {
			got += " " + wire.RcodeToString[int(sig.Error)]
		}
		if got != tc.want || m.Opcode != wire.OpcodeNotify {
			t.Errorf("%v: got %s with opcode %d", tc, got, m.Opcode)
		}
	}
}

func TestSecondaryIsPrivate(t *testing.T) {
	const secret, served = "Z29vZA==", wire.RcodeServerFailure // nothing has been transferred
	port := freePort(t)
	block := fmt.Sprintf(":%d {\n secondary {\n transfer from 127.0.0.1:%d\n key xfer\n}\n tsig {\n secret xfer %s\n}\n",
		port, freePort(t), secret)
	s := running(t, Options{Servers: servers(t, "private.test"+block+"}\npublic.test"+block+"acl {\n allow\n}\n}"),
		Trust: &access.Tracker{Read: func() ([]access.Address, error) { return nil, nil }}}, testView(), addr("127.0.0.1"))
	tab, stranger := s.live.Load().main, netip.MustParseAddrPort("203.0.113.7:1")
	for _, tc := range []struct {
		from, guest string
		private     int
	}{{"10.244.2.5", "", served}, {"203.0.113.7", "", wire.RcodeRefused}, {"10.244.2.5", "guests", wire.RcodeRefused}} {
		for zone, want := range map[string]int{"private.test": tc.private, "public.test": served} {
			q := &query{table: tab, Query: plugin.Query{Msg: queryFor(zone), Ask: tab.ask,
				Client: netip.AddrPortFrom(addr(tc.from), 1)}}
			s.check(q)
			q.Guest = tc.guest // as admits does
			if got := s.runChain(t.Context(), q).Rcode; got != want {
				t.Errorf("%s for %v: rcode %d, want %d", zone, tc, got, want)
			}
		}
	}
	socket := netip.MustParseAddrPort(fmt.Sprint("127.0.0.1:", port))
	if zones, _ := s.Zones(stranger.Addr(), socket); fmt.Sprint(zones) != "[public.test.]" {
		t.Errorf("exposed: %v", zones)
	}
	m := new(wire.Msg).SetNotify("private.test.").SetTsig("xfer.", wire.HmacSHA256, 300, time.Now().Unix())
	b, _, _ := wire.TsigGenerate(m, secret, "", false)
	if err := m.Unpack(s.answerPacket(t.Context(), tab, b, stranger, "udp")); err != nil || m.Rcode != wire.RcodeSuccess {
		t.Errorf("NOTIFY from an untrusted primary: rcode %d, %v", m.Rcode, err)
	}
}

func TestCheckOfKeyFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(file, []byte(`key "other" { algorithm hmac-sha256; secret "Z29vZA=="; };`), 0o600); err != nil {
		t.Fatal(err)
	}
	srv := servers(t, "a.test {\n tsig {\n secrets "+file+"\n}\n secondary {\n transfer from 127.0.0.1\n key xfer\n}\n}")
	for mode, want := range map[os.FileMode]string{0o600: "has no key", 0o644: "chmod"} {
		if err := os.Chmod(file, mode); err != nil {
			t.Fatal(err)
		}
		var found []error
		CheckFiles(srv, func(err error) { found = append(found, err) })
		if len(found) != 1 || !strings.Contains(found[0].Error(), want) {
			t.Errorf("%s: %v, want only %q", mode, found, want)
		}
	}
}
