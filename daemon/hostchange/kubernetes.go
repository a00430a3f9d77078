package hostchange

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"

	"nodenet/config"
	"nodenet/daemon/runtime/kubelet"
)

// checkKubernetes refuses to take the address of a cluster DNS that works. Other clashes are notices: a new
// Kubernetes has nothing to break, and may be about to get its Services from nodenet.
func checkKubernetes(ctx context.Context, cfg *config.Config) (notices []string, _ error) {
	host := kubelet.Find()
	if host == nil {
		return nil, nil
	}
	if a := workingDNS(ctx, cfg, host); a.IsValid() {
		return nil, fmt.Errorf("nodenet would take %s from the DNS of Kubernetes: write another range into the Nodefile of "+
			"all nodes, such as `services %s`, or remove kube-proxy first if nodenet is to replace it", a, host.FreeRange(cfg))
	}
	return host.Clashes(cfg), nil
}

// workingDNS returns the address in the service range at which kube-proxy serves a cluster DNS; invalid: none.
func workingDNS(ctx context.Context, cfg *config.Config, host *kubelet.Host) netip.Addr {
	_, noState := os.Stat(filepath.Join(cfg.Node.StateDir, "state.db")) // once the daemon has run, it responds itself
	own := cfg.ServiceRange
	for _, a := range host.DNS {
		taken := a == own.DNS || own.Prefix.Contains(a) || own.Prefix6.Contains(a)
		if taken && noState != nil && host.Proxy && responds(ctx, 0, a) {
			return a
		}
	}
	return netip.Addr{}
}

// kubernetesUses returns the service addresses of a Kubernetes that checkKubernetes would protect.
func kubernetesUses(ctx context.Context, cfg *config.Config) (uses []use) {
	host := kubelet.Find()
	if host == nil {
		return nil
	}
	a := workingDNS(ctx, cfg, host)
	if !a.IsValid() {
		return nil
	}
	for _, p := range append([]netip.Prefix{netip.PrefixFrom(a, a.BitLen())}, host.ServiceRanges...) {
		uses = append(uses, use{prefix: p, what: "the Services of Kubernetes"})
	}
	return uses
}
