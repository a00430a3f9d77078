package nodeadd

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/control/overssh"
	"nodenet/spec/word"
)

// joinWithNodefile takes the path and the new text of the Nodefile, which it replaces only if the join succeeds.
// The daemon is stopped meanwhile, so it never runs in one cluster with the ranges of the other.
const joinWithNodefile = `umask 022; mkdir -p "${1%/*}"; printf %s "$2" >"$1.new"
start=:; ! systemctl is-active --quiet nodenet || start="systemctl start nodenet"
trap 'rm -f "$1.new"; $start' EXIT
systemctl stop nodenet
nodectl join -c "$1.new" -
[ ! -e "$1" ] || cp -p "$1" "$1.orig"
mv "$1.new" "$1"`

// join joins a host to the member's cluster, unless it is in it.
func (r *run) join(ctx context.Context, h *host) (Outcome, error) {
	cluster, err := r.member.status()
	if err != nil {
		return Failed, fmt.Errorf("%s: %w", r.member.name, err)
	}
	st, down := h.status()
	if down == nil && st.ClusterID == cluster.ClusterID {
		return Member, nil
	}
	// `nodectl join` refuses such a host too, but stops its daemon to find out.
	if n := len(peers(&st)); n > 0 {
		return Failed, fmt.Errorf("the host belongs to another cluster, %s (%s) with %s: to move it, run "+
			"`nodectl leave --yes` there", st.Cluster, st.ClusterID, word.Count(n+1, "node"))
	}
	own, err := nodectl[nodefile](h, "check")
	if err != nil {
		return Failed, err
	}
	name := own.Node.Name
	if name == cluster.Node || slices.ContainsFunc(peers(&cluster), func(p api.Peer) bool { return p.Name == name }) {
		if down != nil && h.succeeds("grep", "-qFe", cluster.ClusterID, path.Join(own.Node.StateDir, "cluster.json")) {
			return Member, nil // it is that node, and its daemon is stopped
		}
		return Failed, fmt.Errorf("the cluster has a node named %s already: rename this host with `hostnamectl "+
			"set-hostname NAME`, or run `nodectl node forget %[1]s` if it replaces that node", name)
	}
	members, err := nodectl[nodefile](r.member, "check")
	if err != nil {
		return Failed, fmt.Errorf("%s: %w", cluster.Node, err)
	}
	text, err := h.nodefileFor(own, members, &cluster)
	if err == nil {
		err = r.check(h, text, &config.Choices{Ports: members.Cluster.ChosenPorts, Ranges: members.Cluster.ChosenRanges})
	}
	if err != nil {
		return Failed, err
	}
	if r.DryRun {
		if text != "" {
			h.report("would write the cluster's address ranges to " + config.DefaultFile)
		}
		h.report("would join the cluster of " + cluster.Node)
		return Planned, nil
	}
	script := "nodectl join -"
	if text != "" {
		script = withArgs(joinWithNodefile, config.DefaultFile, text)
	}
	h.report("joining the cluster of " + cluster.Node)
	err = r.redeem(h, script)
	if unreachable(err) && cluster.Encryption != "" { // only then can the member be behind NAT
		name := h.address.RealName(ctx)
		h.report(fmt.Sprintf("cannot reach %s, which may be behind NAT: waiting for it to connect to %s", cluster.Node, name))
		if err = r.redeem(h, script, "--for", name); err != nil {
			return Failed, fmt.Errorf("%w\n%s", err, openPorts(&cluster))
		}
	}
	switch {
	case unreachable(err):
		cause, _, _ := strings.Cut(err.Error(), "\n") // the advice after it is for those who create tokens themselves
		return Failed, fmt.Errorf("%s\n%s\nif %s is behind NAT, run `nodectl encryption on` first", cause,
			openPorts(&cluster), cluster.Node)
	case err != nil:
		return Failed, err
	case text != "":
		h.report("wrote the cluster's address ranges to " + config.DefaultFile)
	}
	return Joined, nil
}

// redeem runs a script with a new token on its input.
func (r *run) redeem(h *host, script string, tokenFlags ...string) error {
	t, err := nodectl[api.Token](r.member, append([]string{"token", "--ttl", "5m"}, tokenFlags...)...)
	if err != nil {
		return fmt.Errorf("create a token on %s: %w", r.member.name, err)
	}
	if _, err = h.shell.Run(overssh.Script{Text: script, Input: []byte(t.Token)}); err != nil {
		_, _ = nodectl[api.Empty](r.member, "token", "revoke", t.ID) // or else it expires
	}
	return nodectlError(err)
}

// unreachable reports whether a join failed for lack of a connection. Only then does its error suggest this flag.
func unreachable(err error) bool { return err != nil && strings.Contains(err.Error(), "--for HOST") }
