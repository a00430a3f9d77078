package main

import (
	"github.com/spf13/cobra"

	"nodenet/api"
)

func (c *cli) nodeAcknowledgeCmd() *cobra.Command {
	return verb(c, &cobra.Command{
		Use:   "acknowledge",
		Short: "Acknowledge that files in this node's state directory were damaged",
		Long: `Acknowledge that files in this node's state directory were damaged. Until then,
'nodectl status' reports them, also after a restart. The damaged files stay in the
directory until you remove them.`,
	}, post[api.Changes](api.PathAcknowledge, &api.Empty{}), c.changes("nothing to acknowledge"))
}
