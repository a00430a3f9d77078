package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/spec"
)

// addDrop lets a command remove the protections that the user names.
func addDrop(cmd *cobra.Command) {
	drops := cmd.Flags().StringSlice("drop", nil, "confirm the loss of the protection with this `SETTING`")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		cmd.SetContext(api.WithDrop(cmd.Context(), *drops...))
		return run(cmd, args)
	}
}

// editFlags makes a flag of each setting, and --drop. It returns the function that reads them.
func editFlags[T any](cmd *cobra.Command, settings []spec.Setting[T]) func() spec.Edit {
	defineFlags(cmd.Flags(), settings, "") // the daemon reads their texts, since it has the other settings
	drops := cmd.Flags().StringSlice("drop", nil, "remove this `SETTING`, also if it is a protection")
	return func() spec.Edit {
		e := spec.Edit{Set: map[string]string{}}
		for label, s := range spec.Labels("", settings) {
			name := strings.TrimPrefix(label, "-")
			if lines := givenLines(cmd.Flags(), name, s); len(lines) > 0 {
				e.Set[name] = strings.Join(lines, "\n")
			}
		}
		for _, name := range *drops {
			e.Drop = append(e.Drop, spec.FlagName(name))
		}
		return e
	}
}

var errNoSetting = usagef("no setting is given: write its flag, or --drop SETTING")

func (c *cli) ingressSetCmd() *cobra.Command {
	cmd := writer(&cobra.Command{
		Use:   "set ROUTE [SERVICE[:PORT]]",
		Short: "Change settings of an ingress route, and keep the others",
		Long: `Change settings of a route that a command or a file has added, and keep the others.
A flag replaces all values of its setting: --user names all users. --drop removes a
setting.`,
		Example: `  nodectl ingress set photos.example.com --compress
  nodectl ingress set photos.example.com --client 192.168.1.0/24 --drop user`,
	})
	read := editFlags(cmd, spec.IngressSettings)
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (api.IngressRoute, error) {
		q := api.IngressEdit{Name: args[0], Edit: read()}
		if len(args) > 1 {
			q.Service = args[1]
		}
		if len(q.Names()) == 0 && q.Service == "" {
			return api.IngressRoute{}, errNoSetting
		}
		out, err := api.Post[api.IngressRoute](ctx, d, api.PathIngressSet, q)
		c.warnOfPrivateClients(&out)
		return out, err
	}, one(ingressTable))
}

func (c *cli) serviceSetCmd() *cobra.Command {
	cmd := writer(&cobra.Command{
		Use:   "set SERVICE",
		Short: "Change settings of a service, and keep the others",
		Long: `Change settings of a service that a command or a file has added, and keep the others.
A flag replaces all values of its setting: --port names all ports, and --check the whole
check. --drop removes a setting.`,
		Example: `  nodectl service set web.apps --check tcp
  nodectl service set web.apps --affinity 10m --drop check`,
	})
	read := editFlags(cmd, spec.ServiceSettings)
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (api.Service, error) {
		q := api.ServiceEdit{Name: fullName(args[0]), Edit: read()}
		if len(q.Names()) == 0 {
			return api.Service{}, errNoSetting
		}
		return api.Post[api.Service](ctx, d, api.PathServiceSet, q)
	}, one(serviceTable))
}
