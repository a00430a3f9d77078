package kubelet

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/config"
)

// hostWith returns a root directory with files, and with a process for each command.
func hostWith(t *testing.T, files map[string]string, commands ...string) string {
	root := t.TempDir()
	files["var/lib/kubelet/x"] = ""
	for i, command := range commands {
		args := strings.Fields(command)
		files[fmt.Sprintf("proc/%d/comm", i+1)] = args[0] + "\n"
		files[fmt.Sprintf("proc/%d/cmdline", i+1)] = strings.Join(args, "\x00")
	}
	for name, text := range files {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestClashes(t *testing.T) {
	const kubeadm = "kubelet --config=/k.yaml --kubeconfig /etc/kubelet.conf"
	for name, c := range map[string]struct {
		commands []string
		nodefile string
		want     []string
	}{
		"defaults":     {[]string{kubeadm}, "", []string{"resolver has 10.96.0.10", "node ports 30000-32767 overlap"}},
		"both changed": {[]string{kubeadm}, "services 10.112.0.0/16 {\n nodeports 20000-22767\n}", nil},
		"resolver changed": {[]string{kubeadm}, "services 10.96.0.0/12 {\n dns 10.96.0.53\n nodeports 20000-22767\n}",
			[]string{"range contains 10.96.0.10"}},
		"flag before file": {[]string{kubeadm + " --cluster-dns=10.43.0.10"}, "", []string{"node ports"}},
		"control plane": {[]string{kubeadm + " --cluster-dns=169.254.20.10",
			"kube-apiserver --service-cluster-ip-range=10.100.0.0/16,10.244.0.0/24 --service-node-port-range=80-1000"}, "",
			[]string{"overlaps 10.100.0.0/16", "network pods overlaps 10.244.0.0/24"}},
		"k3s": {[]string{"k3s-agent"}, "services 10.43.0.0/16", []string{"resolver has 10.43.0.10", "node ports"}},
	} {
		cfg, err := config.Parse("", strings.NewReader(c.nodefile), config.Env{Hostname: "n"})
		if err != nil {
			t.Fatal(err)
		}
		cfg.File = filepath.Join(t.TempDir(), "Nodefile")
		got := find(hostWith(t, map[string]string{"k.yaml": "clusterDNS:\n- 10.96.0.10\n",
			"var/lib/rancher/k3s/agent/etc/kubelet.conf.d/00.conf": "clusterDNS: [10.43.0.10]"}, c.commands...)).Clashes(cfg)
		if len(got) != len(c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
			continue
		}
		for i, want := range c.want {
			if !strings.Contains(got[i], want) {
				t.Errorf("%s: got %q, want %q", name, got[i], want)
			}
		}
	}
}

func TestOnlyAKubeletOfThisHostCounts(t *testing.T) {
	root := hostWith(t, map[string]string{"proc/1/ns/x": ""}, "kubelet", "kubectl")
	if err := os.Symlink("net:[2]", filepath.Join(root, "proc/1/ns/net")); err != nil { // in a container, as with kind
		t.Fatal(err)
	}
	if h := find(root); h != nil {
		t.Errorf("found %+v", h)
	}
}

func TestOnlyAControlPlaneHasAnAdministrator(t *testing.T) {
	for commands, want := range map[string]string{"kubelet": "", "kubelet kube-apiserver": "/etc/kubernetes/admin.conf"} {
		root := hostWith(t, map[string]string{"etc/kubernetes/admin.conf": ""}, strings.Fields(commands)...)
		if got := find(root).AdminKubeconfig; got != want {
			t.Errorf("with %s: got %q, want %q", commands, got, want)
		}
	}
}
