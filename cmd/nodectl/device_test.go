package main

import (
	"crypto/ecdh"
	"encoding/base64"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"rsc.io/qr"

	"nodenet/api"
)

func deviceDaemon(t *testing.T) *fakeDaemon {
	return newFakeDaemon(t, map[string]any{"POST /v1/devices": api.DeviceAccess{
		Device:  api.Device{Name: "laptop", Node: "vps", Addr: netip.MustParseAddr("10.95.0.7"), PublicKey: "OWN"},
		NodeKey: "NODE", Endpoint: netip.MustParseAddrPort("203.0.113.5:7947"),
		AllowedIPs: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16"), netip.MustParsePrefix("10.96.0.0/12")},
		DNS:        api.DNSConfig{Nameservers: []string{"10.96.0.10"}, Search: []string{"svc.cluster.local", "x\nPostUp = id"}},
	}})
}

// TestDeviceAdd: the output is the file alone, and the daemon gets only the public key of the pair.
func TestDeviceAdd(t *testing.T) {
	d := deviceDaemon(t)
	code, out, diag := d.call("device", "add", "laptop", "--qr")
	private := regexp.MustCompile(`PrivateKey = (\S+)`).FindStringSubmatch(out)
	if code != exitOK || private == nil {
		t.Fatalf("exit %d: %s%s", code, out, diag)
	}
	want := "[Interface]\n" + private[0] + `
Address = 10.95.0.7/32
MTU = 1280
DNS = 10.96.0.10, svc.cluster.local, x\nPostUp = id

[Peer]
PublicKey = NODE
Endpoint = 203.0.113.5:7947
AllowedIPs = 10.244.0.0/16, 10.96.0.0/12
PersistentKeepalive = 25
`
	if out != want {
		t.Errorf("got\n%s\nwant\n%s", out, want)
	}
	raw, _ := base64.StdEncoding.DecodeString(private[1])
	key, err := ecdh.X25519().NewPrivateKey(raw)
	if err != nil {
		t.Fatal(err)
	}
	public := base64.StdEncoding.EncodeToString(key.PublicKey().Bytes())
	if got := strings.Join(d.asked, "\n"); got != `POST /v1/devices {"name":"laptop","publicKey":"`+public+`"}` {
		t.Errorf("asked %s, want the key %s and nothing else", got, public)
	}

	symbol, err := qr.Encode(out, qr.L)
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile("\x1b\\[30;107m(.*)\x1b\\[0m").FindAllStringSubmatch(diag, -1)
	if side := symbol.Size + 2*qrMargin; len(rows) != (side+1)/2 || len([]rune(rows[0][1])) != side {
		t.Fatalf("want a code of %d modules:\n%s", side, diag)
	}
	for y := range 2 * len(rows) {
		for x, r := range []rune(rows[y/2][1]) {
			if black := r == '█' || r == []rune("▀▄")[y%2]; black != symbol.Black(x-qrMargin, y-qrMargin) {
				t.Fatalf("module %d, %d is wrong:\n%s", x, y, diag)
			}
		}
	}
}

func TestDeviceAddFlags(t *testing.T) {
	d := deviceDaemon(t)
	for flags, want := range map[string]string{
		"--public-key OWN":              "# PrivateKey = the one that belongs to OWN\n",
		"--no-dns":                      "MTU = 1280\n\n",
		"--endpoint vpn.example.com":    "Endpoint = vpn.example.com:7947\n",
		"--endpoint vpn.example.com:53": "Endpoint = vpn.example.com:53\n",
		"--endpoint 2001:db8::1":        "Endpoint = [2001:db8::1]:7947\n",
	} {
		code, out, diag := d.call(strings.Fields("device add laptop " + flags)...)
		if code != exitOK || !strings.Contains(out, want) || strings.Contains(diag, "\x1b") {
			t.Errorf("%s: exit %d, want %q and no QR code:\n%s%s", flags, code, want, out, diag)
		}
	}
	d.asked = nil
	for _, flags := range []string{"--qr --public-key OWN", "--public-key=", "--endpoint a/b", "--range 10.1.0.0", "--label a"} {
		if code, _, diag := d.call(strings.Fields("device add laptop " + flags)...); code != exitUsage || len(d.asked) > 0 {
			t.Errorf("%s: exit %d, asked %v: %s", flags, code, d.asked, diag)
		}
	}
}
