//go:build linux && !client

package main

import (
	"io"

	"github.com/spf13/cobra"

	"nodenet/daemon/kubernetes"
)

func (c *cli) kubernetesManifestCmd() *cobra.Command {
	var o kubernetes.ManifestOptions
	cmd := localOnly(&cobra.Command{
		Use:   "manifest",
		Short: "Print the objects that nodenet needs in Kubernetes",
		Long: `Print nodenet's ServiceAccount with its rights, and its IngressClass. Apply them
with kubectl before 'nodectl kubernetes setup'. --pool adds a ConfigMap, which
replaces an earlier pool.

--ingress-class and --private-ingress-class add classes, so that Ingresses keep
the class of their old controller. Delete the old IngressClass first: Kubernetes
cannot change its controller.`,
		Example: `  nodectl kubernetes manifest --pool 192.168.1.200-192.168.1.219
  nodectl kubernetes manifest --ingress-class nginx --private-ingress-class internal`,
	})
	f := cmd.Flags()
	f.StringSliceVar(&o.Pool, "pool", nil, "`ADDRESSES` for LoadBalancers: an address, a prefix or FIRST-LAST")
	f.StringSliceVar(&o.Classes, "ingress-class", nil, "`NAME` of a further IngressClass")
	f.StringSliceVar(&o.PrivateClasses, "private-ingress-class", nil, "`NAME` of an IngressClass for trusted clients only")
	cmd.RunE = func(*cobra.Command, []string) error {
		text, err := kubernetes.Manifest(o)
		if err != nil {
			return usagef("%v", err)
		}
		if c.output == "json" {
			return printJSON(c.out, map[string]string{"manifest": text})
		}
		_, err = io.WriteString(c.out, text)
		return err
	}
	return cmd
}
