//go:build linux && !client

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/hostchange"
	"nodenet/daemon/kubernetes"
	"nodenet/daemon/runtime/kubelet"
	"nodenet/daemon/runtime/setup"
	"nodenet/internal/base/atomicfile"
)

func (c *cli) kubernetesCmd() *cobra.Command {
	return group(&cobra.Command{Use: "kubernetes", Short: "Serve the Services, Ingresses and policies of Kubernetes"},
		c.kubernetesManifestCmd(), c.kubernetesSetupCmd())
}

// kubernetesSetup has the flags of `kubernetes setup`.
type kubernetesSetup struct {
	kubeconfig, node, nodefile string
	manifest                   kubernetes.ManifestOptions // for a dry run
	undo, dryRun, force        bool
}

func (c *cli) kubernetesSetupCmd() *cobra.Command {
	var o kubernetesSetup
	cmd := localOnly(&cobra.Command{
		Use:   "setup",
		Short: "Make nodenet the network of Kubernetes on this node",
		Long: `Fetch nodenet's token with the kubelet's credentials, start watching the API server,
install the CNI plugin, and let pods through Docker's firewall if Docker runs. nodenet
then does the work of kube-proxy and CoreDNS. Run it on each node of Kubernetes,
after applying 'nodectl kubernetes manifest'. Begin with the control-plane nodes:
only there, or with an administrator's --kubeconfig, does it fetch the token that
reads the certificates of Ingresses, and with them all Secrets.

The first set-up refuses to change the address of a LoadBalancer, or to close a route
that works, unless you add --force. --dry-run lists these and all other differences:
addresses, routes, ingress classes, policies, and CoreDNS's Corefile. With an
administrator's --kubeconfig, it needs neither the manifest nor a running daemon.
Its exit status is 1 if the set-up would refuse.

With --undo, this node stops watching. On the last node, that also removes the
Services, Ingresses and policies of Kubernetes from nodenet. The CNI plugin stays.`,
		Example: `  nodectl kubernetes setup --dry-run --kubeconfig admin.kubeconfig --ingress-class nginx
  nodectl kubernetes setup
  nodectl kubernetes setup --kubeconfig admin.kubeconfig --node-name worker-1
  nodectl kubernetes setup --undo`,
	})
	f := cmd.Flags()
	f.StringVar(&o.kubeconfig, "kubeconfig", "", "`FILE` with credentials that may read the token (default: the kubelet's)")
	f.StringVar(&o.node, "node-name", "", "`NAME` of this node in Kubernetes (default: the kubelet's)")
	f.BoolVar(&o.dryRun, "dry-run", false, "only read the cluster, and print what would change")
	m := &o.manifest
	f.StringSliceVar(&m.Pool, "pool", nil, "with --dry-run, assume a manifest with these `ADDRESSES` for LoadBalancers")
	f.StringSliceVar(&m.Classes, "ingress-class", nil, "with --dry-run, assume a manifest with this class `NAME`")
	f.StringSliceVar(&m.PrivateClasses, "private-ingress-class", nil, "with --dry-run, assume a manifest with this private class `NAME`")
	f.BoolVar(&o.force, "force", false, "accept changed addresses and closed routes, and open the routes that wait for consent")
	f.BoolVar(&o.undo, "undo", false, "stop watching Kubernetes")
	f.StringVarP(&o.nodefile, "config", "c", config.DefaultFile, "the daemon's Nodefile, beside which the token is stored")
	_ = cmd.MarkFlagFilename("kubeconfig")
	_ = cmd.MarkFlagFilename("config")
	cmd.MarkFlagsMutuallyExclusive("undo", "kubeconfig")
	cmd.MarkFlagsMutuallyExclusive("undo", "node-name")
	cmd.MarkFlagsMutuallyExclusive("undo", "dry-run")
	cmd.MarkFlagsMutuallyExclusive("undo", "force")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) ([]kubernetes.SetupResult, error) {
		r, err := o.run(ctx, d, hostchange.NewRuntimes(ctx, d, c.socket))
		if err == nil && r.Error != "" {
			err = statusError(exitError)
		}
		return []kubernetes.SetupResult{r}, err
	}, c.kubernetesTable)
}

func newKubernetesResult() kubernetes.SetupResult {
	return kubernetes.SetupResult{Runtime: setup.Runtime{Name: setup.NameKubernetes, Changes: []string{}}}
}

func (o *kubernetesSetup) run(ctx context.Context, d *api.Client, system setup.Host) (r kubernetes.SetupResult, _ error) {
	if o.dryRun {
		return o.preview(ctx, d, system)
	}
	if m := o.manifest; len(m.Pool)+len(m.Classes)+len(m.PrivateClasses) > 0 {
		return r, usagef("the pool and the classes are only for --dry-run: set them with `nodectl kubernetes manifest`")
	}
	if _, err := d.Status(ctx); err != nil { // before any file changes
		return r, err
	}
	if !o.undo {
		return o.start(ctx, d, system)
	}
	done, err := o.stop(ctx, d)
	if err != nil {
		return r, err
	}
	return kubernetes.SetupResult{Runtime: done[0]}, nil
}

// credentials returns the text of the daemon's kubeconfig.
func (o *kubernetesSetup) credentials(ctx context.Context) ([]byte, error) {
	host := cmp.Or(kubelet.Find(), &kubelet.Host{NodeName: kubelet.HostName()})
	from := cmp.Or(o.kubeconfig, host.Kubeconfig)
	if from == "" {
		return nil, errors.New("found no running kubelet with a kubeconfig: start it, or name a file with --kubeconfig")
	}
	return kubernetes.Credentials(ctx, kubernetes.CredentialsOptions{Node: cmp.Or(o.node, host.NodeName), Kubeconfig: from,
		OfKubelet: from == host.Kubeconfig, Admin: cmp.Or(o.kubeconfig, host.AdminKubeconfig)})
}

// start turns the watcher on before the plugin is installed, so that no pod starts without its policies.
func (o *kubernetesSetup) start(ctx context.Context, d *api.Client, system setup.Host) (kubernetes.SetupResult, error) {
	r := newKubernetesResult()
	text, err := o.credentials(ctx)
	if err != nil {
		return r, err
	}
	if !o.force {
		if r.Findings, err = o.refusals(ctx, d, text); err != nil {
			return r, fmt.Errorf("check what would change: %w: correct that, or skip the check with --force", err)
		}
	}
	if len(r.Findings) > 0 {
		r.Error = forceNeeded
		r.Notes = []string{"nothing was changed; --dry-run lists all differences"}
		return r, nil
	}
	path := kubelet.KubeconfigBeside(o.nodefile)
	old, readErr := os.ReadFile(path)
	if string(old) != string(text) {
		if err := atomicfile.Write(path, text, 0o600); err != nil {
			return r, err
		}
		r.Changes = append(r.Changes, "wrote "+path)
	}
	done, err := api.Post[api.Changes](ctx, d, api.PathKubernetes, api.KubernetesRequest{Watch: true, Force: o.force})
	if err != nil && api.CodeOf(err) != api.CodeNotReady && errors.Is(readErr, fs.ErrNotExist) {
		return r, errors.Join(err, os.Remove(path))
	} else if err != nil {
		return r, err
	}
	err = installPlugin(&r, setup.Options{Host: system})
	r.Changes = append(r.Changes, done.Operations...)
	if status, err := d.Status(ctx); err == nil {
		for _, p := range status.Problems {
			if p.Part == "kubernetes" {
				r.Notes = append(r.Notes, kubelet.Clash{Text: p.Text, Fix: p.Fix}.String())
			}
		}
	}
	return r, err
}

// installPlugin installs the CNI plugin, and adds the outcome to a result.
func installPlugin(r *kubernetes.SetupResult, o setup.Options) error {
	o.OnlyKubernetes = true
	plugin, err := setup.Setup(o)
	for _, p := range plugin {
		r.Changes = append(r.Changes, p.Changes...)
		r.Notes = append(r.Notes, p.Notes...)
		r.Error = p.Error
	}
	return err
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
