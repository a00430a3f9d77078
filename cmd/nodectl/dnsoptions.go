package main

import (
	"context"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/spec"
)

func (c *cli) optionCmd() *cobra.Command {
	return group(&cobra.Command{Use: "option", Short: "A floating DNS address, bypass and rebinding protection"},
		c.optionSetCmd(), c.optionRmCmd(), c.optionLsCmd())
}

func (c *cli) optionSetCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set",
		Short: "Set DNS options of the cluster",
		Long: `Set DNS options of the cluster. Each flag replaces that option, and the others stay.
--address replaces only the addresses of the IP versions that it names.`,
		Example: `  nodectl dns option set --rebind-protection --rebind-allow plex.direct
  nodectl dns option set --allow-bypass`,
	}
	read := settingFlags(cmd.Flags(), spec.DNSOptionsSettings, "")
	force := cmd.Flags().Bool("force", false, "accept an address that another machine has, and take it once that is off")
	return c.dnsChange(cmd, func(q *api.DNSChange, now *api.DNSSettings, _ []string) error {
		q.Force = *force
		given := slices.DeleteFunc(optionNames(), func(name string) bool { return !cmd.Flags().Changed(name) })
		if len(given) == 0 {
			return usagef("no option is given: write one of --%s", strings.Join(optionNames(), ", --"))
		}
		cmd.SetContext(api.WithDrop(cmd.Context(), given...))
		options := optionsWithout(now, given)
		if err := read(&options); err != nil {
			return err
		}
		present := optionsWithout(now, nil)
		if len(options.Addresses) == 0 {
			options.Addresses = present.Addresses
		}
		if len(options.Addresses6) == 0 {
			options.Addresses6 = present.Addresses6
		}
		return putOptions(q, now, options)
	})
}

func (c *cli) optionRmCmd() *cobra.Command {
	const onlyIPv6 = "address6"
	valid := append(optionNames(), onlyIPv6)
	cmd := &cobra.Command{Use: "rm OPTION...", Short: "Reset DNS options to their defaults", ValidArgs: valid,
		Long: "Reset DNS options to their defaults. 'address' removes all addresses, and 'address6' those of IPv6."}
	return c.dnsChange(cmd, func(q *api.DNSChange, now *api.DNSSettings, args []string) error {
		var names []string
		for _, arg := range args {
			name := strings.ReplaceAll(arg, "_", "-")
			if !slices.Contains(valid, name) {
				return usagef("no option %s: write one of %s", arg, strings.Join(valid, ", "))
			}
			names = append(names, name)
		}
		if slices.Contains(names, "rebind-protection") {
			names = append(names, "rebind-allow")
		}
		cmd.SetContext(api.WithDrop(cmd.Context(), names...))
		options := optionsWithout(now, names)
		if slices.Contains(names, onlyIPv6) {
			options.Addresses6 = nil
		}
		return putOptions(q, now, options)
	})
}

func (c *cli) optionLsCmd() *cobra.Command {
	cmd := reader(&cobra.Command{Use: "ls", Short: "List the DNS options"})
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (spec.DNSOptions, error) {
		now, err := d.DNSSettings(ctx)
		return optionsWithout(&now, nil), err
	}, func(w io.Writer, options spec.DNSOptions) {
		row(w, "OPTION", "VALUE")
		for _, s := range spec.DNSOptionsSettings {
			switch lines := s.Lines(&options); {
			case s.Args == "":
				row(w, s.Flag(), len(lines) > 0)
			case len(lines) > 0:
				row(w, s.Flag(), strings.Join(lines[0].Args, " "))
			default:
				row(w, s.Flag(), "")
			}
		}
	})
}

func optionNames() (names []string) {
	for _, s := range spec.DNSOptionsSettings {
		names = append(names, s.Flag())
	}
	return names
}

// optionsWithout returns the present options, with the defaults for some.
func optionsWithout(now *api.DNSSettings, names []string) (kept spec.DNSOptions) {
	for _, present := range now.Options {
		for _, s := range spec.DNSOptionsSettings {
			for _, line := range s.Lines(&present) {
				if !slices.Contains(names, s.Flag()) {
					_ = s.Set(&kept, line.Args) // the daemon has validated them
				}
			}
		}
	}
	return kept
}

// putOptions stores options. The defaults need no record.
func putOptions(q *api.DNSChange, now *api.DNSSettings, options spec.DNSOptions) error {
	if len(spec.Print(&options, spec.DNSOptionsSettings)) > 0 {
		return putDNS(&q.Put.Options, options)
	}
	for _, present := range now.Options {
		removeDNS(q, config.DNSOptions, present)
	}
	return nil
}
