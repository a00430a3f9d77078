package declare

import (
	"reflect"

	"nodenet/config"
	"nodenet/internal/health"
)

var (
	nodefileNotice = health.Warning("nodefile-notice")
	restartNeeded  = health.Warning("restart-needed")
)

// Status shows the faults of the Nodefile on disk, or else the notices of the one in use.
// Notices are not red, because an upgrade must not turn a working node into a failed one.
func (d *Declarer) Status() (r health.Report) {
	r.AddEach(nodefileNotice, d.newest.Load().Notices, "`nodectl check` lists all notices")
	for _, block := range d.needRestart() {
		r.Add(restartNeeded, block, "the changed block `"+block+"` is not in force: a reload does not apply it",
			"run `systemctl restart nodenet`")
	}
	d.lookNow()
	d.faults.Load().mark(&r)
	return r
}

// needRestart returns the blocks that only a start reads, and that differed at the last reload.
func (d *Declarer) needRestart() (blocks []string) {
	was, now := d.Config, d.newest.Load()
	if !reflect.DeepEqual(was.Node, now.Node) {
		blocks = append(blocks, "node")
	}
	if !reflect.DeepEqual(was.Provider, now.Provider) {
		blocks = append(blocks, "cloud_provider")
	}
	cluster := now.Cluster // without what follows from other blocks
	cluster.AutoRanges = was.Cluster.AutoRanges
	cluster.ChosenRanges = was.Cluster.ChosenRanges
	if !reflect.DeepEqual(was.Cluster, cluster) {
		blocks = append(blocks, "cluster")
	}
	if was.ServiceRange != now.ServiceRange {
		blocks = append(blocks, "services")
	}
	if !reflect.DeepEqual(was.BGP, now.BGP) {
		blocks = append(blocks, "bgp")
	}
	return blocks
}

func (d *Declarer) logNotices(cfg *config.Config) {
	for _, n := range cfg.Notices {
		d.Log.Warn("error in the Nodefile", "notice", n)
	}
}
