//go:build linux && !client

package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/hostchange"
	"nodenet/daemon/runtime/kubelet"
	"nodenet/daemon/runtime/kubernetes"
	"nodenet/daemon/runtime/setup"
	"nodenet/internal/base/atomicfile"
)

func (c *cli) kubernetesCmd() *cobra.Command {
	return group(&cobra.Command{Use: "kubernetes", Short: "Serve the Services, Ingresses and policies of Kubernetes"},
		c.kubernetesManifestCmd(), c.kubernetesSetupCmd())
}

func (c *cli) kubernetesManifestCmd() *cobra.Command {
	var pool []string
	cmd := localOnly(&cobra.Command{
		Use:   "manifest",
		Short: "Print the objects that nodenet needs in Kubernetes",
		Long: `Print nodenet's ServiceAccount with its rights, and its IngressClass. Apply them
with kubectl before 'nodectl kubernetes setup'. --pool adds a ConfigMap, which
replaces an earlier pool.`,
		Example: `  nodectl kubernetes manifest --pool 192.168.1.200-192.168.1.219`,
	})
	cmd.Flags().StringSliceVar(&pool, "pool", nil, "`ADDRESSES` for LoadBalancers: an address, a prefix or FIRST-LAST")
	cmd.RunE = func(*cobra.Command, []string) error {
		text, err := kubernetes.Manifest(pool)
		if err != nil {
			return usagef("--pool %v", err)
		}
		if c.output == "json" {
			return printJSON(c.out, map[string]string{"manifest": text})
		}
		_, err = io.WriteString(c.out, text)
		return err
	}
	return cmd
}

// kubernetesSetup has the flags of `kubernetes setup`.
type kubernetesSetup struct {
	kubeconfig, node, nodefile string
	undo                       bool
}

func (c *cli) kubernetesSetupCmd() *cobra.Command {
	var o kubernetesSetup
	cmd := localOnly(&cobra.Command{
		Use:   "setup",
		Short: "Make nodenet the network of Kubernetes on this node",
		Long: `Fetch nodenet's token with the kubelet's credentials, start watching the API server,
install the CNI plugin, and let pods through Docker's firewall if Docker runs. nodenet
then does the work of kube-proxy and CoreDNS. Run it on each node of Kubernetes,
after applying 'nodectl kubernetes manifest'.

With --undo, this node stops watching. On the last node, that also removes the
Services, Ingresses and policies of Kubernetes from nodenet. The CNI plugin stays.`,
		Example: `  nodectl kubernetes setup
  nodectl kubernetes setup --kubeconfig admin.kubeconfig --node-name worker-1
  nodectl kubernetes setup --undo`,
	})
	f := cmd.Flags()
	f.StringVar(&o.kubeconfig, "kubeconfig", "", "`FILE` with credentials that may read the token (default: the kubelet's)")
	f.StringVar(&o.node, "node-name", "", "`NAME` of this node in Kubernetes (default: the kubelet's)")
	f.BoolVar(&o.undo, "undo", false, "stop watching Kubernetes")
	f.StringVarP(&o.nodefile, "config", "c", config.DefaultFile, "the daemon's Nodefile, beside which the token is stored")
	_ = cmd.MarkFlagFilename("kubeconfig")
	_ = cmd.MarkFlagFilename("config")
	cmd.MarkFlagsMutuallyExclusive("undo", "kubeconfig")
	cmd.MarkFlagsMutuallyExclusive("undo", "node-name")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) ([]setup.Runtime, error) {
		if _, err := d.Status(ctx); err != nil { // before any file changes
			return nil, err
		}
		if o.undo {
			return o.stop(ctx, d)
		}
		return o.start(ctx, d, hostchange.NewRuntimes(ctx, d, c.socket))
	}, c.runtimeTable)
}

// start turns the watcher on before the plugin is installed, so that no pod starts without its policies.
func (o *kubernetesSetup) start(ctx context.Context, d *api.Client, system setup.Host) ([]setup.Runtime, error) {
	host := cmp.Or(kubelet.Find(), &kubelet.Host{NodeName: kubelet.HostName()})
	from := cmp.Or(o.kubeconfig, host.Kubeconfig)
	if from == "" {
		return nil, errors.New("found no running kubelet with a kubeconfig: start it, or name a file with --kubeconfig")
	}
	text, err := kubernetes.Credentials(ctx, from, cmp.Or(o.node, host.NodeName), from == host.Kubeconfig)
	if err != nil {
		return nil, err
	}
	path := kubelet.KubeconfigBeside(o.nodefile)
	old, readErr := os.ReadFile(path)
	r := setup.Runtime{Name: setup.NameKubernetes, Changes: []string{}}
	if string(old) != string(text) {
		if err := atomicfile.Write(path, text, 0o600); err != nil {
			return nil, err
		}
		r.Changes = append(r.Changes, "wrote "+path)
	}
	done, err := api.Post[api.Changes](ctx, d, api.PathKubernetes, api.KubernetesRequest{Watch: true})
	if err != nil && api.CodeOf(err) != api.CodeNotReady && errors.Is(readErr, fs.ErrNotExist) {
		return nil, errors.Join(err, os.Remove(path))
	} else if err != nil {
		return nil, err
	}
	plugin, err := setup.Setup(setup.Options{OnlyKubernetes: true, Host: system})
	for _, p := range plugin {
		r.Changes = append(r.Changes, p.Changes...)
		r.Notes = p.Notes
		r.Error = p.Error
	}
	r.Changes = append(r.Changes, done.Operations...)
	if status, err := d.Status(ctx); err == nil {
		for _, p := range status.Problems {
			if p.Part == "kubernetes" {
				r.Notes = append(r.Notes, kubelet.Clash{Text: p.Text, Fix: p.Fix}.String())
			}
		}
	}
	if err == nil && r.Error != "" {
		err = statusError(exitError)
	}
	return []setup.Runtime{r}, err
}

func (o *kubernetesSetup) stop(ctx context.Context, d *api.Client) ([]setup.Runtime, error) {
	r := setup.Runtime{Name: setup.NameKubernetes, Changes: []string{}}
	path := kubelet.KubeconfigBeside(o.nodefile)
	if err := os.Remove(path); err == nil {
		r.Changes = append(r.Changes, "removed "+path)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	done, err := api.Post[api.Changes](ctx, d, api.PathKubernetes, api.KubernetesRequest{Watch: false})
	if err != nil {
		return nil, err
	}
	r.Changes = append(r.Changes, done.Operations...)
	return []setup.Runtime{r}, nil
}
