// Package kubelet finds the parts of Kubernetes that run on this host, and where their settings clash with nodenet's.
// It reads command lines and files, and needs no access to the API.
package kubelet

import (
	"cmp"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"nodenet/spec"
	"nodenet/spec/word"
)

// Host is what runs on this host.
type Host struct {
	NodeName   string       // in Kubernetes
	Kubeconfig string       // of the kubelet; empty: it has none
	DNS        []netip.Addr // the resolvers of pods
	Domain     string       // of the cluster; empty: none is set
	Proxy      bool         // kube-proxy runs
	// AdminKubeconfig is that which kubeadm, k3s or RKE2 leaves on a control-plane node; empty: this is none.
	AdminKubeconfig string
	// ServiceRanges are known only where an API server runs.
	ServiceRanges []netip.Prefix
	NodePorts     spec.PortRange // elsewhere, the default
}

// KubeconfigBeside returns the path of the daemon's kubeconfig, which lies beside its Nodefile.
func KubeconfigBeside(nodefile string) string {
	return filepath.Join(filepath.Dir(nodefile), "nodenet.kubeconfig")
}

// Find returns nil if no kubelet runs in this network namespace. That costs one stat(2) where none ever ran.
func Find() *Host { return find("/") }

// EverRan reports whether Find may find a kubelet. It costs one stat(2).
func EverRan() bool { return everRan("/") }

func everRan(root string) bool {
	_, err := os.Stat(filepath.Join(root, "var/lib/kubelet")) // it has sockets there, whatever its --root-dir
	return err == nil
}

func find(root string) *Host {
	if !everRan(root) {
		return nil
	}
	h := &Host{NodeName: HostName(), NodePorts: spec.PortRange{First: 30000, Last: 32767}}
	found := false
	hasAPIServer := false
	for _, p := range processes(root, "kube", "k3s") {
		switch {
		case p.name == "kubelet":
			found = true
			h.readKubelet(root, p)
		case isK3s(p):
			found = true
			hasAPIServer = hasAPIServer || p.name == "k3s-server"
			h.readK3s(root)
		case p.name == "kube-proxy":
			h.Proxy = true
		case p.name == "kube-apiserver":
			hasAPIServer = true
			h.ServiceRanges = parseAll(p.flag("service-cluster-ip-range"), netip.ParsePrefix)
			if first, last, err := word.Ports(p.flag("service-node-port-range")); err == nil {
				h.NodePorts = spec.PortRange{First: first, Last: max(first, last)}
			}
		}
	}
	if !found {
		return nil
	}
	if hasAPIServer {
		h.AdminKubeconfig = adminKubeconfig(root)
	}
	return h
}

func adminKubeconfig(root string) string {
	for _, path := range []string{"/etc/kubernetes/admin.conf", "/etc/rancher/k3s/k3s.yaml", "/etc/rancher/rke2/rke2.yaml"} {
		if _, err := os.Stat(filepath.Join(root, path)); err == nil {
			return path
		}
	}
	return ""
}

// ResolversAtBoot returns the resolvers that kubeadm's kubelet is going to give to pods, for a host where it has yet to
// start, or is restarting.
func ResolversAtBoot() []netip.Addr {
	var h Host
	h.readKubelet("/", process{args: []string{"--config=/var/lib/kubelet/config.yaml"}})
	return h.DNS
}

// HostName returns the name that a kubelet gives its node by default.
func HostName() string {
	name, _ := os.Hostname()
	return strings.ToLower(name)
}

func (h *Host) readKubelet(root string, p process) {
	var config struct {
		ClusterDNS    []string `yaml:"clusterDNS"`
		ClusterDomain string   `yaml:"clusterDomain"`
	}
	files := []string{filepath.Join(root, p.flag("config"))}
	if dir := p.flag("config-dir"); dir != "" {
		more, _ := filepath.Glob(filepath.Join(root, dir, "*.conf"))
		files = append(files, more...)
	}
	for _, file := range files {
		readYAML(file, &config)
	}
	h.DNS = parseAll(cmp.Or(p.flag("cluster-dns"), strings.Join(config.ClusterDNS, ",")), netip.ParseAddr)
	h.Domain = strings.TrimSuffix(cmp.Or(p.flag("cluster-domain"), config.ClusterDomain), ".")
	h.NodeName = cmp.Or(strings.ToLower(p.flag("hostname-override")), h.NodeName)
	h.Kubeconfig = p.flag("kubeconfig")
}

// readYAML leaves its value unchanged if the file is missing or broken. The kubelet reports that.
func readYAML[T any](path string, into *T) {
	if text, err := os.ReadFile(path); err == nil {
		_ = yaml.Unmarshal(text, into)
	}
}

// parseAll returns the valid items of a list with commas.
func parseAll[T any](list string, parse func(string) (T, error)) (out []T) {
	for text := range strings.SplitSeq(list, ",") {
		if x, err := parse(strings.TrimSpace(text)); err == nil {
			out = append(out, x)
		}
	}
	return out
}

type process struct {
	name string
	dir  string // below /proc
	args []string
}

// processes returns those in this network namespace whose names start with one of the prefixes.
func processes(root string, prefixes ...string) (list []process) {
	own, _ := os.Readlink(filepath.Join(root, "proc/self/ns/net"))
	dirs, _ := filepath.Glob(filepath.Join(root, "proc/[0-9]*"))
	for _, dir := range dirs {
		name, _ := os.ReadFile(filepath.Join(dir, "comm"))
		if !slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(string(name), prefix) }) {
			continue
		}
		if netns, _ := os.Readlink(filepath.Join(dir, "ns/net")); netns != own {
			continue
		}
		args, _ := os.ReadFile(filepath.Join(dir, "cmdline"))
		list = append(list, process{strings.TrimSpace(string(name)), dir, strings.Split(string(args), "\x00")})
	}
	return list
}

// flag returns the last value of --NAME=VALUE or --NAME VALUE; empty: there is none.
func (p process) flag(name string) string { return p.value("--" + name) }

func (p process) value(option string) (value string) {
	for i, arg := range p.args {
		if rest, ok := strings.CutPrefix(arg, option+"="); ok {
			value = rest
		} else if arg == option && i+1 < len(p.args) {
			value = p.args[i+1]
		}
	}
	return value
}
