package main

import "github.com/spf13/cobra"

// trait is a property of a command, kept among its annotations.
type trait string

const (
	takesNode    trait = "takes-node"
	takesWait    trait = "takes-wait"
	takesDrop    trait = "takes-drop"
	refusesHost  trait = "refuses-host"
	showsSecrets trait = "shows-secrets"
)

var (
	// reader lets a command take --node. Its routes must be control.Forwarded.
	reader = takesNode.add
	// writer lets a command take --wait. Others, such as `encryption on`, wait for all nodes anyway.
	writer = takesWait.add
	// guarded lets a command take --drop. Its route must be control.Dropping.
	guarded = takesDrop.add
	// localOnly marks a command or a group that uses the files, processes or network namespaces of its machine.
	localOnly = refusesHost.add
	// revealing marks a command whose text has the secrets that the daemon gives to the user, as -o json has.
	revealing = showsSecrets.add
)

func (t trait) add(cmd *cobra.Command) *cobra.Command {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[string(t)] = "true"
	return cmd
}

func (t trait) of(cmd *cobra.Command) bool { return cmd.Annotations[string(t)] != "" }

// within reports whether a command or one of its groups has the trait.
func (t trait) within(cmd *cobra.Command) bool {
	return cmd != nil && (t.of(cmd) || t.within(cmd.Parent()))
}
