// Preinstall refuses an upgrade that would split the cluster, and lists the clients that it would refuse. Package
// managers run a script before they unpack any file, so packaging/pack embeds this program in packaging/scripts/preinstall.
package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/gossip"
	"nodenet/internal/base/release"
	"nodenet/spec/word"
)

func main() {
	if os.Getenv(release.ListClientsVariable) != "" {
		if err := listClients(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	outdated, err := liveOutdated(context.Background())
	switch {
	case err != nil:
		fmt.Fprintf(os.Stderr, "nodenet: cannot check the releases of the other nodes: %v\n", err)
	case len(outdated) > 0:
		fmt.Fprintf(os.Stderr, "nodenet: this upgrade would split the cluster, because a release before %s runs on %s.\n"+
			"Run `systemctl stop nodenet` on all such nodes first; their workloads keep running. "+
			"The new `nodectl node upgrade` does that for you.\n", release.Baseline, word.List(outdated, 10))
	default:
		warnOfClients()
		return
	}
	fmt.Fprintln(os.Stderr, "Nothing was replaced.")
	os.Exit(1)
}

// liveOutdated returns the names of the other members that this version would refuse. A connected daemon knows them
// all, also those behind NAT. Otherwise the members are asked directly.
func liveOutdated(ctx context.Context) (names []string, _ error) {
	cfg := nodefile()
	asking, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	peers, _ := api.Get[[]release.Peer](asking, api.NewClient(cfg.Node.Socket), api.PathPeers) // it may be stopped
	outdated, known := release.LiveOutdated(peers)
	if !known {
		return gossip.FindOutdated(ctx, cfg.Node.StateDir, cfg.Cluster.Secret)
	}
	for _, p := range outdated {
		names = append(names, p.Name)
	}
	return names, nil
}

// nodefile has the default paths if the file cannot be loaded here, as without the variables of the daemon's unit.
func nodefile() *config.Config {
	host, _ := os.Hostname()
	cfg, err := config.Load(config.DefaultFile, config.Env{LookupEnv: os.LookupEnv, Hostname: host})
	if err != nil {
		cfg = new(config.Config)
		cfg.Node.Socket = config.DefaultSocket
		cfg.Node.StateDir = config.DefaultStateDir
		cfg.Cluster.Secret = filepath.Join(config.DefaultStateDir, "cluster.secret")
	}
	return cfg
}
