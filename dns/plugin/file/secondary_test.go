package file

import (
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/config/usertext/tsigkey"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/health"
)

var (
	goodKey, _  = tsigkey.New("xfer", "Z29vZA==", "")
	wrongKey, _ = tsigkey.New("xfer", "d3Jvbmc=", "")
)

type oneKey struct{ plugin.Plugin }

func (oneKey) Faulty() bool { return false }

func (oneKey) Key(string) (tsigkey.Key, bool) { return goodKey, true }

// script is what a primary sends. Each letter of records is a message: S the SOA, O another SOA, t a TXT record with
// the serial, c a CNAME beside it, x a record of another zone. Its letter in signs is g for the good key, w for the
// wrong one, - for none, or ! for a message that no signature covers.
type script struct {
	serial         uint32
	records, signs string
}

func whole(serial uint32) *script { return &script{serial, "StS", "ggg"} }

type fakePrimary struct {
	atomic.Pointer[script]
	addr, timers string
}

// covering signs earlier messages too.
type covering struct {
	tsigkey.Key
	earlier []byte
}

func (c covering) Generate(msg []byte, t *wire.TSIG) ([]byte, error) {
	return c.Key.Generate(slices.Insert(msg, 2+int(binary.BigEndian.Uint16(msg)), c.earlier...), t)
}

func (p *fakePrimary) ServeDNS(w wire.ResponseWriter, q *wire.Msg) {
	defer w.Close()
	s, mac, earlier := *p.Load(), "", []byte(nil)
	if q.Question[0].Qtype == wire.TypeSOA {
		s.records, s.signs = "S", "g"
	}
	if sig := q.IsTsig(); sig != nil {
		mac = sig.MAC
	}
	for i, letter := range s.records {
		m := new(wire.Msg).SetReply(q)
		m.Authoritative, m.Answer = true, []wire.RR{plugintest.RR(map[rune]string{
			'S': fmt.Sprintf("example. SOA ns. root. %d %s 1", s.serial, p.timers), 'O': "example. SOA ns. root. 0 1 1 1 1",
			't': fmt.Sprint("a.example. TXT ", s.serial), 'c': "a.example. CNAME b.", 'x': "other. A 192.0.2.1",
		}[letter])}
		b, _ := m.Pack()
		if key, ok := map[byte]tsigkey.Key{'g': goodKey, 'w': wrongKey}[s.signs[i]]; ok && mac != "" {
			b, mac, _ = wire.TsigGenerateWithProvider(key.Prepare(m), covering{key, earlier}, mac, i > 0)
			earlier = nil
		} else if s.signs[i] == '-' {
			earlier = append(earlier, b...)
		}
		_, _ = w.Write(b)
	}
}

func newPrimary(t *testing.T, serial uint32, timers string) *fakePrimary {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &fakePrimary{addr: ln.Addr().String(), timers: timers}
	p.Store(whole(serial))
	plugintest.Start(t, &wire.Server{Listener: ln, Handler: p})
	return p
}

const slowTimers = "3600 600 86400"

// newReplica returns one that does not run.
func newReplica(t *testing.T, dir, primaries string) *replica {
	s := plugintest.New(t, "example", "secondary {\n max_records 4\n transfer from "+primaries+"\n}", ParseSecondary).(*Secondary)
	s.keyName, s.env.StateDir, s.env.Plugins = goodKey.Name, dir, []plugin.Named{{Plugin: oneKey{}}}
	return s.replicas["example."]
}

func wantRefresh(t *testing.T, r *replica, serial uint32, code *health.Code, text string) {
	t.Helper()
	err := r.problem(r.refresh(t.Context()))
	if p, _ := err.(plugin.Problem); p.Code != code || (err == nil) != (text == "") || !strings.Contains(fmt.Sprint(err), text) {
		t.Errorf("problem %v with code %v, want %q with %v", err, p.Code, text, code)
	}
	got := plugintest.Serve(t, r.of, plugintest.Query(t, "a.example TXT"), nil)
	if want := fmt.Sprintf("NOERROR aa\na.example. 3600 IN TXT \"%d\"\n", serial); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSecondaryTransfers(t *testing.T) {
	const first = 1<<32 - 2 // 5 is newer
	for name, tc := range map[string]struct {
		script
		fault string
	}{
		"serial wraps":      {*whole(5), ""},
		"partly signed":     {script{5, "SttS", "g--g"}, ""},
		"foreign record":    {script{5, "StxS", "gggg"}, ""},
		"same serial":       {script{first, "", ""}, ""},
		"older serial":      {*whole(first - 1), "is older"},
		"cut off":           {script{5, "St", "gg"}, "cut off"},
		"unsigned":          {script{5, "StS", "---"}, "response is not signed"},
		"unsigned end":      {script{5, "StS", "g--"}, "end of the transfer is not signed"},
		"wrong key":         {script{5, "StS", "www"}, "not valid"},
		"wrong key later":   {script{5, "StS", "gwg"}, "not valid"},
		"inserted message":  {script{5, "StS", "g!g"}, "not valid"},
		"no SOA first":      {script{5, "tSS", "ggg"}, "same SOA"},
		"changed meanwhile": {script{5, "StO", "ggg"}, "same SOA"},
		"too large":         {script{5, "SttttS", "gggggg"}, "max_records"},
		"invalid zone":      {script{5, "StcS", "gggg"}, "CNAME"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPrimary(t, first, slowTimers)
			r := newReplica(t, "", p.addr)
			wantRefresh(t, r, first, nil, "")
			if p.Store(&tc.script); tc.fault == "" {
				wantRefresh(t, r, tc.serial, nil, "")
			} else {
				wantRefresh(t, r, first, zoneStale, tc.fault)
			}
		})
	}
}

func TestSeveralPrimaries(t *testing.T) {
	a, b := newPrimary(t, 1, slowTimers), newPrimary(t, 2, slowTimers)
	r := newReplica(t, "", a.addr+" "+b.addr)
	wantRefresh(t, r, 2, nil, "")
	a.Store(&script{serial: 3})
	b.Store(whole(3))
	wantRefresh(t, r, 3, nil, "another primary is used")
}

func TestSavedZone(t *testing.T) {
	dir, p := t.TempDir(), newPrimary(t, 7, slowTimers)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	r := newReplica(t, dir, p.addr)
	wantRefresh(t, r, 7, nil, "")
	must(r.save())

	p.Store(whole(1))
	r = newReplica(t, dir, p.addr)
	must(r.restore())
	wantRefresh(t, r, 7, zoneStale, "is older")
	r = newReplica(t, dir, newPrimary(t, 2, slowTimers).addr)
	must(r.restore())
	wantRefresh(t, r, 2, nil, "") // another primary has serials of its own

	must(os.Chtimes(r.path(), time.Time{}, time.Now().Add(-25*time.Hour)))
	r = newReplica(t, dir, p.addr)
	if must(r.restore()); r.current() != nil {
		t.Error("a restart has renewed an expired zone")
	}
	data, err := os.ReadFile(r.path())
	must(err)
	for n := range data {
		must(os.WriteFile(r.path(), data[:n], 0o600))
		ofEarlierRelease := n == len(data)-4 // which wrote no checksum
		if err := newReplica(t, dir, p.addr).restore(); (err == nil) != ofEarlierRelease {
			t.Errorf("%d of %d bytes: %v", n, len(data), err)
		}
		data[n] ^= 1
		must(os.WriteFile(r.path(), data, 0o600))
		data[n] ^= 1
		if newReplica(t, dir, p.addr).restore() == nil {
			t.Errorf("byte %d is flipped, and the zone is used", n)
		}
	}
}

func TestSecondaryTimers(t *testing.T) {
	t.Parallel()
	p := newPrimary(t, 0, "1 1 2")
	p.Store(new(script))
	b := plugintest.Run(t, "secondary example {\n transfer from "+p.addr+"\n}", plugin.Env{},
		map[string]plugintest.ParseFunc{"secondary": ParseSecondary})
	for _, step := range []struct {
		*script
		want, problem string
	}{
		{new(script), "SERVFAIL", "not transferred yet"}, {whole(1), `"1"`, ""}, {whole(2), `"2"`, ""},
		{&script{serial: 3}, "SERVFAIL", "serial 2 has expired"}, {whole(1), `"1"`, ""},
	} {
		p.Store(step.script)
		plugintest.WaitFor(t, step.want+" "+step.problem, func() bool {
			problem, _, _ := strings.Cut(b.Problems(), ":")
			return plugintest.Data(b.Ask(t, "a.example TXT")) == step.want && problem == step.problem
		})
	}
}
