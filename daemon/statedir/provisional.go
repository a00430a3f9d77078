package statedir

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"

	"nodenet/gossip/identity"
	"nodenet/internal/state"
)

// GiveWay makes room for another cluster on a node whose daemon has created one because
// there was none, as when a package is installed. Any other cluster, and one with other
// nodes, workloads or services made by commands, is an error. The caller holds the lock.
func GiveWay(dir string, c *identity.Cluster, log *slog.Logger) error {
	inUse := fmt.Errorf("this node already belongs to cluster %s (%s): to start over, run `nodectl leave` if it has other "+
		"nodes, stop the daemon, run `nodectl cleanup` and remove %s", c.Name, c.ID, dir)
	if !c.Provisional || len(c.Peers) > 0 {
		return inUse
	}
	id, err := identity.Load(dir)
	if err != nil {
		return err
	}
	db, err := OpenTables(dir, c.ID, id.ID, log)
	if err != nil {
		return err
	}
	records, _, err := db.Load()
	if err = errors.Join(err, db.Close()); err != nil {
		return err
	}
	byItself := []state.Kind{state.KindRing, state.KindVIP, state.KindHorizon, state.KindTrustMode,
		state.KindTrustDefaults, state.KindPublishMode}
	for _, r := range records {
		if !r.Deleted && r.ID.Owner != id.ID && !slices.Contains(byItself, r.ID.Kind) {
			return inUse
		}
	}
	if slices.ContainsFunc(records, func(r state.Record) bool { return !r.Deleted && r.ID.Kind == state.KindEndpoint }) {
		return fmt.Errorf("this node already belongs to cluster %s (%s), and has workloads in it: while the daemon runs, "+
			"remove those that `nodectl endpoints` lists", c.Name, c.ID)
	}
	files := slices.Concat(secretFiles, clusterFiles)
	secret, err1 := identity.ReadSecret(filepath.Join(dir, secretFile))
	if ring, err2 := identity.LoadKeyring(dir); err1 == nil && err2 == nil && !bytes.Equal(secret, ring.Primary) {
		// The operator has put the other cluster's secret there already.
		files = slices.DeleteFunc(files, func(f string) bool { return f == secretFile })
	}
	return putAway(dir, files)
}
