package main

import (
	"cmp"
	"context"
	"io"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
	"nodenet/spec"
)

// member is a row of `node ls`.
type member struct {
	Name    string     `json:"name"`
	ID      string     `json:"id"`
	Self    bool       `json:"self"`
	State   string     `json:"state"`
	Address netip.Addr `json:"address,omitzero"`
	Version string     `json:"version,omitempty"`
	Drained spec.Time  `json:"drainedSince,omitzero"`
}

func (c *cli) nodeListCmd() *cobra.Command {
	return verb(c, reader(&cobra.Command{Use: "ls", Short: "List all members of the cluster, including this node"}),
		func(ctx context.Context, d *api.Client, _ []string) (list []member, _ error) {
			st, err := d.Status(ctx)
			if err != nil {
				return nil, err
			}
			for i, p := range describe.Members(&st) {
				list = append(list, member{p.Name, p.ID, i == 0, p.State, p.Address, p.Version, p.Drained})
			}
			slices.SortStableFunc(list, func(a, b member) int { return cmp.Compare(a.Name, b.Name) })
			return list, nil
		}, memberTable)
}

func memberTable(w io.Writer, list []member) {
	row(w, "NODE", "STATE", "ADDRESS", "VERSION", "ID", "")
	for _, m := range list {
		var notes []string
		if m.Self {
			notes = append(notes, "this node")
		}
		if m.Drained != 0 {
			notes = append(notes, "drained")
		}
		row(w, m.Name, m.State, m.Address, m.Version, m.ID, strings.Join(notes, ", "))
	}
}
