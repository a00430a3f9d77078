package files

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"

	"nodenet/config"
	"nodenet/config/usertext"
	"nodenet/config/usertext/pemfile"
	"nodenet/config/usertext/tsigkey"
	"nodenet/daemon/runtime/cni"
	"nodenet/dns/plugin"
	zonefile "nodenet/dns/plugin/file"
	"nodenet/dns/plugin/hosts"
	"nodenet/dns/plugin/loadbalance"
	"nodenet/dns/plugin/plugintest"
	"nodenet/gossip/identity"
	"nodenet/gossip/jointoken"
)

// kind is a kind of file, with a sample whose first line matters.
type kind struct {
	name, text string
	comment    string // begins a comment; "": it has none
	word       string // of the text, outside of quotes; "": none that people type
	limit      int64
	// read returns what the product makes of the file, and its errors and notices.
	read func(t *testing.T, path string) (string, error)
	want string // a part of the result
}

const soa = "@ IN SOA ns admin 1 3600 600 86400 60\n"

func kinds(t *testing.T) []kind {
	cert, key := plugintest.Certificate(t, "a.example")
	secret := bytes.Repeat([]byte("k"), identity.SecretSize)
	token := jointoken.Token{Seeds: []string{"192.0.2.1:1"}, ClusterID: "c1", CA: make([]byte, 32), ID: make([]byte, 8),
		Code: make([]byte, 16)}
	const service = "service web {\n port 80\n}\n"
	return []kind{
		{"Nodefile", service, "#", "web", usertext.Nodefile.Limit, nodefile, "[web]"},
		{"imported Nodefile", service, "#", "web", usertext.Nodefile.Limit, func(t *testing.T, path string) (string, error) {
			return nodefile(t, write(t, "import "+path))
		}, "[web]"},
		{"policies", "policy db {\n deny ingress\n}\n", "#", "db", usertext.Nodefile.Limit, policies, "db closed"},
		{"hosts", "192.0.2.1 www.example\n192.0.2.2 b.example\n", "#", "b.example", usertext.Hosts.Limit,
			asking("hosts %s", hosts.Parse, "www.example A"), "192.0.2.1"},
		{"zone", "$TTL 300\n" + soa + "www A 192.0.2.3\ntxt TXT hello\n", ";", "hello", usertext.Zone.Limit,
			asking("file %s", zonefile.Parse, "www.example A"), "192.0.2.3"},
		{"included zone", "www A 192.0.2.3\ntxt TXT hello\n", ";", "hello", usertext.Zone.Limit,
			func(t *testing.T, path string) (string, error) {
				return asking("file %s", zonefile.Parse, "www.example A")(t, write(t, soa+"$INCLUDE "+path+"\n"))
			}, "192.0.2.3"},
		{"TSIG keys", "key xfer {\n secret \"c2VjcmV0\";\n};\n", "#", "xfer", usertext.TSIGKeys.Limit,
			func(_ *testing.T, path string) (string, error) {
				keys, err := tsigkey.ReadFile(path)
				return fmt.Sprint(keys), err
			}, "[xfer]"},
		{"weights", "www.example\n192.0.2.2 255\n", "#", "255", usertext.Weights.Limit, weights, "weighted"},
		{"resolv.conf", "nameserver 192.0.2.1\nsearch a.example\n", "#", "192.0.2.1", usertext.ResolvConf.Limit,
			resolvConf, "[192.0.2.1] [a.example.]"},
		{"chain", strings.Repeat(content(t, cert), 2), "#", "", usertext.PEM.Limit,
			func(_ *testing.T, path string) (string, error) { return chain(path, key) }, "2 certificates"},
		{"key", content(t, key), "#", "", usertext.PEM.Limit,
			func(_ *testing.T, path string) (string, error) { return chain(cert, path) }, "1 certificates"},
		{"authority", content(t, cert), "#", "", usertext.PEM.Limit, func(_ *testing.T, path string) (string, error) {
			p, err := pemfile.LoadPool(path)
			return fmt.Sprint(p.CertPool != nil), errors.Join(err, p.Skipped)
		}, "true"},
		{"secret", base64.StdEncoding.EncodeToString(secret) + "\n", "", "", usertext.Secret.Limit,
			func(_ *testing.T, path string) (string, error) {
				b, err := identity.ReadSecret(path)
				return string(b), err
			}, string(secret)},
		{"token", token.String() + "\n", "", "", usertext.Token.Limit, joinToken, "c1"},
		{"CNI", "{\n \"cniVersion\": \"9.9.9\", \"mtu\": 1400\n}\n", "", "1400", usertext.JSON.Limit, cniConf, "9.9.9"},
	}
}

func content(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func nodefile(_ *testing.T, path string) (string, error) {
	c, err := config.Load(path, config.Env{Hostname: "node1"})
	if err != nil {
		return "", err
	}
	var names []string
	for _, s := range c.Services {
		names = append(names, s.Name)
	}
	if len(c.Notices) > 0 {
		err = errors.New(strings.Join(c.Notices, "\n"))
	}
	return fmt.Sprint(names), err
}

func policies(t *testing.T, path string) (string, error) {
	list, err := config.ParsePolicies(path, strings.NewReader(content(t, path)), config.Env{})
	if len(list) != 1 || !list[0].DenyIngress {
		return "", err
	}
	return list[0].Name + " closed", err
}

// attach starts a directive in the zone "example". notes returns what it has shown in the status.
func attach(t *testing.T, directive string, parse plugintest.ParseFunc) (p plugin.Plugin, notes func() error) {
	t.Helper()
	name, _, _ := strings.Cut(directive, " ")
	ps, s := plugintest.Setup(t, "example", directive, map[string]plugintest.ParseFunc{name: parse})
	if err := s.Err(); err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var all error
	ps[0].Plugin.(plugin.Attacher).Attach(plugin.Env{Zones: s.Zones, Note: func(_ string, err error, _ string) {
		mu.Lock()
		defer mu.Unlock()
		all = errors.Join(all, err)
	}}.Filled())
	return ps[0].Plugin, func() error {
		mu.Lock()
		defer mu.Unlock()
		return all
	}
}

func asking(directive string, parse plugintest.ParseFunc, question string) func(*testing.T, string) (string, error) {
	return func(t *testing.T, path string) (string, error) {
		p, notes := attach(t, fmt.Sprintf(directive, path), parse)
		return plugintest.Serve(t, p, plugintest.Query(t, question), plugintest.Records(t, "")), notes()
	}
}

// weights reports whether 192.0.2.2 comes first far more often than by chance.
func weights(t *testing.T, path string) (string, error) {
	p, notes := attach(t, "loadbalance weighted "+path+" {\n reload 0s\n}", loadbalance.Parse)
	p.(plugin.Runner).Run(t.Context()) // ends when the file is read
	next, first := plugintest.Records(t, "www.example. A 192.0.2.1\nwww.example. A 192.0.2.2"), 0
	for range 100 {
		m, err := p.Serve(t.Context(), plugintest.Query(t, "www.example A"), next)
		if err != nil {
			t.Fatal(err)
		}
		if plugin.AddressOf(m.Answer[0]).String() == "192.0.2.2" {
			first++
		}
	}
	if first < 80 {
		return "by chance", notes()
	}
	return "weighted", notes()
}

func resolvConf(_ *testing.T, path string) (string, error) {
	c, err := plugin.ReadResolvConf(path)
	return fmt.Sprint(c.Servers, c.Search), errors.Join(err, c.Skipped.Skipped())
}

func chain(cert, key string) (string, error) {
	p, err := pemfile.LoadPair(cert, key)
	return fmt.Sprint(len(p.Certificate.Certificate), " certificates"), errors.Join(err, p.Skipped)
}

func joinToken(_ *testing.T, path string) (string, error) {
	text, err := usertext.Token.ReadFile(path)
	if err != nil {
		return "", err
	}
	token, err := jointoken.Parse(string(text.Bytes))
	if err != nil {
		return "", text.Flaws.Explain(err)
	}
	return token.ClusterID, nil
}

// cniConf returns the plugin's answer if it got as far as the version in the configuration.
func cniConf(t *testing.T, path string) (string, error) {
	var out strings.Builder
	env := map[string]string{"CNI_COMMAND": "STATUS", "CNI_PATH": t.TempDir()}
	cni.Run("nodenet", func(k string) string { return env[k] }, strings.NewReader(content(t, path)), &out, &out, nil, "1")
	if !strings.Contains(out.String(), "is not supported") {
		return "", errors.New(out.String())
	}
	return out.String(), nil
}
