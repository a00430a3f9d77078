package setup

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestContainerdGetsTheDirectoriesThatItNames(t *testing.T) {
	const (
		link, conf = "created /opt/cni/bin/nodenet", "created /etc/cni/net.d/10-nodenet.conflist"
		v2         = "[plugins.\"io.containerd.grpc.v1.cri\".cni]\n"
	)
	named := []string{link, "created /srv/bin/nodenet", conf}
	for _, tt := range []struct {
		name, config, imported string
		want                   []string
	}{
		{name: "none", config: "disabled_plugins = [\"cri\"]\n# bin_dir = \"/srv/bin\"", want: []string{link, conf}},
		{name: "the usual ones", config: v2 + "bin_dir = '/opt/cni/bin/'\nconf_dir = '/etc/cni/net.d'", want: []string{link, conf}},
		{name: "version 1", config: "[plugins.cri.cni]\nbin_dir = '/srv/bin'", want: named},
		{
			name: "version 2", config: v2 + "bin_dir = '/srv/bin'\nconf_dir = '/srv/conf'",
			want: []string{link, "created /srv/bin/nodenet", conf, "created /srv/conf/10-nodenet.conflist"},
		},
		{
			name:   "version 3",
			config: "[plugins.'io.containerd.cri.v1.runtime'.cni]\nbin_dir = ''\nbin_dirs = [\n'/srv/bin',\n'/srv/more']",
			want:   named,
		},
		{
			name: "imports in a circle", config: "imports = ['conf.d/*.toml']\n" + v2 + "bin_dir = '/srv/old'",
			imported: "imports = ['/etc/containerd/config.toml']\n" + v2 + "bin_dir = '/srv/bin'", want: named,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			o := machine(t, map[string]string{"/usr/bin/containerd": "", "/opt/cni/bin/loopback": "",
				"/etc/nodenet/Nodefile": "", containerdConfig: tt.config, "/etc/containerd/conf.d/cni.toml": tt.imported})
			before := tree(t, o.Root)
			if diff := cmp.Diff(tt.want, results(t, Setup, o)["containerd"]); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			results(t, Undo, o)
			if diff := cmp.Diff(before, tree(t, o.Root)); diff != "" {
				t.Errorf("after undo (-want +got):\n%s", diff)
			}
		})
	}

	o := machine(t, map[string]string{"/usr/bin/containerd": "", containerdConfig: "[plugins"})
	if got := results(t, Setup, o)["containerd"]; len(got) != 1 || !strings.Contains(got[0], "in "+containerdConfig) {
		t.Errorf("with a broken file: %q", got)
	}
}
