package explain

import (
	"cmp"
	"crypto/x509"
	"io"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	mdns "github.com/miekg/dns"
	"golang.org/x/net/http/httpproxy"

	"nodenet/spec"
)

// maxFile bounds what is read of a client's file, in bytes.
const maxFile = 4 << 20

// settings are the files and environment variables that a client's libraries read. The zero value is the host's.
type settings struct {
	process string // its directory in /proc; empty: none is known
	etc     string // a directory whose files replace those in /etc, see ip-netns(8); empty: none
}

// settingsIn returns the settings of the first process in a network namespace. Without a process they are those that
// `ip netns exec` would give to one.
func settingsIn(netns string) settings {
	if process, ok := strings.CutSuffix(netns, "/ns/net"); ok || netns == "" {
		return settings{process: process}
	}
	want, _ := os.Stat(netns)         // nil is the same as no file
	entries, _ := os.ReadDir("/proc") // an error leaves the fallback
	var pids []int
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || pid == os.Getpid() {
			continue
		}
		if ns, err := os.Stat("/proc/" + e.Name() + "/ns/net"); err == nil && os.SameFile(ns, want) &&
			readIn("/proc/"+e.Name(), "comm") != "pause\n" { // which only holds the namespace of a pod
			pids = append(pids, pid)
		}
	}
	if len(pids) == 0 {
		return settings{etc: filepath.Join("/etc/netns", filepath.Base(netns))}
	}
	return settings{process: "/proc/" + strconv.Itoa(slices.Min(pids))}
}

// file returns the text at an absolute path; empty: there is none.
func (s settings) file(path string) string {
	if s.process != "" {
		return readIn(s.process+"/root", path)
	}
	if name, ok := strings.CutPrefix(path, "/etc/"); ok && s.etc != "" {
		if _, err := os.Lstat(filepath.Join(s.etc, name)); err == nil {
			path = filepath.Join(s.etc, name)
		}
	}
	return readIn("/", path)
}

// readIn reads a file as a process with the root dir would. A container's file may be a link that points to the host,
// a pipe, or endless.
func readIn(dir, path string) string {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return ""
	}
	defer root.Close()
	for range 8 { // os.Root refuses absolute links, and the unit forbids openat2(2)
		target, err := root.Readlink("./" + path)
		if err != nil {
			break
		}
		if !filepath.IsAbs(target) {
			target = filepath.Dir(path) + "/" + target
		}
		path = target
	}
	if info, err := root.Stat("./" + path); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	f, err := root.OpenFile("./"+path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return ""
	}
	defer f.Close()
	_ = f.SetReadDeadline(time.Now().Add(time.Second)) // only a pipe takes one
	text, _ := io.ReadAll(io.LimitReader(f, maxFile))  // the client would get no more either
	return string(text)
}

func (s settings) getenv(name string) string {
	if s.process == "" {
		return ""
	}
	_, rest, _ := strings.Cut("\x00"+readIn(s.process, "environ"), "\x00"+name+"=")
	value, _, _ := strings.Cut(rest, "\x00")
	return value
}

func (s settings) resolvConf() *mdns.ClientConfig {
	conf, err := mdns.ClientConfigFromReader(strings.NewReader(s.file("/etc/resolv.conf")))
	if err != nil {
		return &mdns.ClientConfig{}
	}
	conf.Search = conf.Search[:min(len(conf.Search), 16)]
	return conf
}

// fields returns the words of a line before its comment.
func fields(line string) []string {
	line, _, _ = strings.Cut(line, "#")
	return strings.Fields(line)
}

// hosts returns the addresses of a name in /etc/hosts.
func (s settings) hosts(name string) (addrs []netip.Addr) {
	same := func(other string) bool { return spec.PlainName(other) == spec.PlainName(name) }
	for line := range strings.Lines(s.file("/etc/hosts")) {
		if f := fields(line); len(f) > 1 && slices.ContainsFunc(f[1:], same) {
			if a, err := netip.ParseAddr(f[0]); err == nil {
				addrs = append(addrs, a.Unmap())
			}
		}
	}
	return addrs
}

// nameSources returns where the client looks for host names, in order; see nsswitch.conf(5).
func (s settings) nameSources() []string {
	for line := range strings.Lines(s.file("/etc/nsswitch.conf")) {
		if sources, ok := strings.CutPrefix(strings.TrimSpace(line), "hosts:"); ok {
			return fields(sources)
		}
	}
	return []string{"files", "dns"}
}

// proxy returns the client's proxy for a URL, without its credentials; nil: none.
func (s settings) proxy(u *url.URL) *url.URL {
	get := func(name string) string { return cmp.Or(s.getenv(name), s.getenv(strings.ToUpper(name))) }
	conf := httpproxy.Config{HTTPProxy: get("http_proxy"), HTTPSProxy: get("https_proxy"), NoProxy: get("no_proxy")}
	p, err := conf.ProxyFunc()(u)
	if err != nil || p == nil {
		return nil
	}
	return &url.URL{Scheme: p.Scheme, Host: p.Host}
}

// roots returns the CAs that the client trusts, and the files that have them.
func (s settings) roots() (pool *x509.CertPool, files []string) {
	pool = x509.NewCertPool()
	add := func(path string) bool {
		found := path != "" && pool.AppendCertsFromPEM([]byte(s.file(path)))
		if found {
			files = append(files, path)
		}
		return found
	}
	bundles := []string{"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt",
		"/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem"}
	if own := cmp.Or(s.getenv("REQUESTS_CA_BUNDLE"), s.getenv("CURL_CA_BUNDLE"), s.getenv("SSL_CERT_FILE")); own != "" {
		bundles = []string{own}
	}
	for _, path := range bundles {
		if add(path) {
			break
		}
	}
	add(s.getenv("NODE_EXTRA_CA_CERTS"))
	return pool, files
}
