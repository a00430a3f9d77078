//go:build linux && !client

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"

	"nodenet/api"
	"nodenet/daemon/kubernetes"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/preview"
	"nodenet/daemon/node"
	"nodenet/daemon/runtime/kubelet"
	"nodenet/daemon/runtime/setup"
)

func needsForce(f preview.Finding) bool { return f.NeedsForce }

const forceNeeded = "the set-up would change an address, or close a route that works: correct that, or accept it with --force"

// preview lists what the set-up would change. It needs neither the manifest nor a daemon.
func (o *kubernetesSetup) preview(ctx context.Context, d *api.Client, system setup.Host) (kubernetes.SetupResult, error) {
	r := newKubernetesResult()
	if err := o.manifest.Validate(); err != nil {
		return r, usagef("%v", err)
	}
	scratch, err := o.scratch(ctx, d)
	if err != nil {
		return r, err
	}
	defer scratch.Store.Close()
	if r.Findings, err = o.find(ctx, scratch); err != nil {
		return r, err
	}
	if scratch.Upgraded {
		r.Notes = append(r.Notes, "the daemon is older than this program: the findings apply once all nodes are upgraded")
	}
	if scratch.Alone {
		r.Notes = append(r.Notes, "no daemon runs: the findings assume a new nodenet cluster with this host's Nodefile")
		system = nil
	}
	path := kubelet.KubeconfigBeside(o.nodefile)
	if _, err := os.Stat(path); err != nil {
		r.Changes = append(r.Changes, "would write "+path)
	}
	if err := installPlugin(&r, setup.Options{Host: system, DryRun: true}); err != nil {
		return r, err
	}
	if slices.ContainsFunc(r.Findings, needsForce) && !o.force {
		r.Error = cmp.Or(r.Error, forceNeeded)
	}
	return r, nil
}

func (o *kubernetesSetup) scratch(ctx context.Context, d *api.Client) (*node.Scratch, error) {
	cfg, _, err := node.Check(o.nodefile)
	if err != nil {
		return nil, err
	}
	return node.NewScratch(ctx, d, cfg)
}

// find reads the objects with --kubeconfig, or with nodenet's token if that is missing or may not.
func (o *kubernetesSetup) find(ctx context.Context, scratch *node.Scratch) (_ []preview.Finding, err error) {
	options := kubernetes.PreviewOptions{Env: scratch.Env, Manifest: o.manifest, Force: o.force}
	var denied error
	if o.kubeconfig != "" {
		if options.Kubeconfig, err = kubeapi.Load(o.kubeconfig); err != nil {
			return nil, err
		}
		findings, err := kubernetes.Preview(ctx, options)
		if !kubeapi.HasCode(err, http.StatusForbidden) {
			return findings, err
		}
		denied = err
	}
	text, err := o.credentials(ctx)
	if err != nil {
		const hint = "before the manifest is applied, a dry run needs an administrator's --kubeconfig, such as /etc/kubernetes/admin.conf"
		return nil, errors.Join(cmp.Or(denied, err), errors.New(hint))
	}
	if options.Kubeconfig, err = kubeapi.Parse(text); err != nil {
		return nil, err
	}
	return kubernetes.Preview(ctx, options)
}

// refusals returns the findings that need --force. kubeconfig is the text of the daemon's.
func (o *kubernetesSetup) refusals(ctx context.Context, d *api.Client, kubeconfig []byte) ([]preview.Finding, error) {
	scratch, err := o.scratch(ctx, d)
	if err != nil {
		return nil, err
	}
	defer scratch.Store.Close()
	options := kubernetes.PreviewOptions{Env: scratch.Env, OnlyRefusals: true}
	if options.Kubeconfig, err = kubeapi.Parse(kubeconfig); err != nil {
		return nil, err
	}
	return kubernetes.Preview(ctx, options)
}

// kubernetesTable prints the findings, and then the changes of this host.
func (c *cli) kubernetesTable(w io.Writer, results []kubernetes.SetupResult) {
	var runtimes []setup.Runtime
	for _, r := range results {
		runtimes = append(runtimes, r.Runtime)
		if len(r.Findings) == 0 {
			continue
		}
		row(w, "TOPIC", "FINDING")
		for _, f := range r.Findings {
			text := f.Object + " " + f.Text
			if f.NeedsForce {
				text += " (needs --force)"
			}
			row(w, f.Topic, text)
			if f.Fix != "" {
				row(w, " ", "  fix: "+f.Fix)
			}
			for _, line := range f.Nodefile {
				row(w, " ", "       "+line)
			}
		}
		fmt.Fprintln(w)
	}
	c.runtimeTable(w, runtimes)
}
