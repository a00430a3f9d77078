package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/attach"
	"nodenet/daemon/controller/declare"
	"nodenet/daemon/controller/hostdns"
	"nodenet/daemon/controller/snapshot"
	"nodenet/daemon/diag/doctor"
	"nodenet/daemon/hostchange"
	"nodenet/daemon/runtime/setup"
	"nodenet/daemon/statedir"
	"nodenet/dns"
	"nodenet/gossip/identity"
	"nodenet/internal/base/hostaddr"
	"nodenet/internal/state"
	"nodenet/overlay"
)

// environment is what a Nodefile may ask of this host.
func (o Options) environment() config.Env {
	choices := func(dir string) config.Choices {
		if o.choices != nil {
			return *o.choices
		}
		return savedChoices(cmp.Or(o.StateDir, dir))
	}
	host, _ := os.Hostname()
	return config.Env{
		LookupEnv: os.LookupEnv, Hostname: host, CheckServers: dns.Validate, ServerTypos: dns.Typos,
		Ports:  func(dir string) config.Ports { return choices(dir).Ports },
		Ranges: func(dir string) config.Ranges { return choices(dir).Ranges },
	}
}

func loadConfig(o Options) (*config.Config, error) {
	cfg, _, err := loadWithInputs(o)
	return cfg, err
}

// loadWithInputs is loadConfig for a caller that loads the Nodefile again when it has changed.
func loadWithInputs(o Options) (*config.Config, *declare.Inputs, error) {
	cfg, inputs, err := declare.Load(cmp.Or(o.ConfigFile, config.DefaultFile), o.environment)
	if err != nil {
		return nil, inputs, err
	}
	if o.StateDir != "" {
		if cfg.Cluster.Secret == filepath.Join(cfg.Node.StateDir, "cluster.secret") {
			cfg.Cluster.Secret = filepath.Join(o.StateDir, "cluster.secret")
		}
		cfg.Node.StateDir = o.StateDir
	}
	if o.Socket != "" {
		cfg.Node.Socket = o.Socket
	}
	return cfg, inputs, nil
}

// serverBlocks reads the Nodefile for the DNS directive `reload`. It is not safe for concurrent use.
type serverBlocks struct {
	opts Options

	// The result of the last load.
	inputs  *declare.Inputs
	servers []config.Server
	err     error
}

// load parses the Nodefile only if it has changed.
func (b *serverBlocks) load() ([]config.Server, error) {
	if !b.inputs.Changed() {
		return b.servers, b.err
	}
	var cfg *config.Config
	cfg, b.inputs, b.err = loadWithInputs(b.opts)
	b.servers = nil
	if b.err == nil {
		b.servers = cfg.Servers
	}
	return b.servers, b.err
}

// Check validates a Nodefile as the daemon would, without starting anything.
// The notices are no errors: those of the Config, and remarks.
func Check(file string) (*config.Config, []string, error) {
	cfg, err := loadConfig(Options{ConfigFile: file})
	if err != nil {
		return nil, nil, err
	}
	ofDNS := append(dns.Notices(cfg.Servers), dns.Deviations(cfg.Servers)...)
	return cfg, slices.Concat(cfg.Notices, cfg.Notes(), ofDNS, hostNotices(cfg)), nil
}

// openCluster loads the node's cluster. Without a saved one, a node with a join list
// gets the cluster from its peers, and any other creates a new one, which is replaced
// when the node gets a join list before the cluster is used.
func openCluster(cfg *config.Config, log *slog.Logger) (*identity.Cluster, error) {
	c, err := identity.LoadCluster(cfg.Node.StateDir)
	others := othersOf(cfg.Cluster.Join)
	if err == nil && (len(others) == 0 || statedir.GiveWay(cfg.Node.StateDir, c, log) != nil) {
		return c, nil
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	if len(others) > 0 {
		if _, err := os.Stat(cfg.Cluster.Secret); err != nil {
			return nil, errNoSecret(cfg, others[0])
		}
		return &identity.Cluster{Name: cfg.Cluster.Name, Seeds: others}, nil
	}
	c, notices, err := newCluster(cfg, func(c *identity.Cluster) { c.Provisional = true })
	if err == nil {
		log.Info("created a new cluster", "cluster", c.Name, "id", c.ID)
	}
	for _, notice := range notices {
		log.Info("default port or range is taken", "notice", notice)
	}
	return c, err
}

func errNoSecret(cfg *config.Config, peer string) error {
	return fmt.Errorf("cluster { join %s } needs the cluster's secret in %s: copy it from a member, or "+
		"use `nodectl join TOKEN`", peer, cfg.Cluster.Secret)
}

// reachedBefore returns the address of this host at which a peer was connected last.
func reachedBefore(dir string) []netip.Addr {
	if c, err := identity.LoadCluster(dir); err == nil && c.Addr.IsValid() {
		return []netip.Addr{c.Addr}
	}
	return nil
}

// newCluster makes a cluster of one, whose ring this node owns. It is saved after adjust. The notices are about its ports
// and ranges.
func newCluster(cfg *config.Config, adjust func(*identity.Cluster)) (_ *identity.Cluster, notices []string, _ error) {
	ports, notices := hostchange.ChoosePorts(cfg)
	if _, err := os.Stat(cfg.Cluster.Secret); errors.Is(err, os.ErrNotExist) {
		if err := identity.WriteSecret(cfg.Cluster.Secret, identity.NewSecret()); err != nil {
			return nil, nil, err
		}
	} else if err != nil {
		return nil, nil, fmt.Errorf("read cluster secret: %w", err)
	}
	c := identity.NewCluster(cfg.Cluster.Name)
	c.Closed, c.Ports = true, ports
	adjust(c)
	if c.Ranges == (config.Ranges{}) {
		ranges, more := hostchange.ChooseRanges(context.Background(), cfg)
		c.Ranges = ranges
		notices = append(notices, more...)
	}
	return c, notices, c.Save(cfg.Node.StateDir)
}

// othersOf leaves this host's own addresses out of a join list, so that all
// nodes can share one Nodefile.
func othersOf(join []string) []string {
	own := hostaddr.IPs()
	return slices.DeleteFunc(slices.Clone(join), func(j string) bool {
		host, _, err := net.SplitHostPort(j)
		if err != nil {
			host = j
		}
		a, err := netip.ParseAddr(host)
		return err == nil && slices.Contains(own, a)
	})
}

// Membership is the cluster that a node was made a member of.
type Membership struct {
	Cluster    string   `json:"cluster"`
	ClusterID  string   `json:"clusterId"`
	NodeID     string   `json:"nodeId,omitempty"`
	SecretFile string   `json:"secretFile"`
	Seeds      []string `json:"seeds,omitempty"`
	Endpoint   string   `json:"endpoint,omitempty"`  // at which the token's issuer reached this node
	Encrypted  bool     `json:"encrypted,omitempty"` // by init, or for a public path
	Notices    []string `json:"notices,omitempty"`   // problems of this host; see hostNotices
	DryRun     bool     `json:"dryRun,omitempty"`    // the node has not joined

	Runtimes []setup.Runtime `json:"runtimes,omitempty"` // that were set up afterwards

	Running    bool `json:"-"` // Join has restarted the daemon
	publicPath bool // the join's connection had a public address at either end
}

// Init makes a cluster of one in the state directory: secret, ID and ring. An
// empty name is the Nodefile's. It refuses where a cluster exists.
func Init(o Options, name string, encrypt bool) (*Membership, error) {
	o.choices = &config.Choices{} // those of a cluster that gives way do not count
	cfg, err := prepare(o)
	if err != nil {
		return nil, err
	}
	for _, r := range rangesOf(cfg) {
		if encrypt && r.Prefix.Overlaps(state.DefaultTunnelRange) {
			return nil, fmt.Errorf("%s %s overlaps %s, the range of the tunnel addresses: leave out --encrypt, and run "+
				"`nodectl encryption on --range PREFIX` afterwards", r.Title, r.Prefix, state.DefaultTunnelRange)
		}
	}
	dir := cfg.Node.StateDir
	ranges := cfg.Cluster.AutoRanges.Of(savedChoices(dir).Ranges) // runtimes and firewalls may have the resolver's address
	if c, err := identity.LoadCluster(dir); err == nil {
		if err := giveWay(dir, c, o.log()); err != nil {
			return nil, err
		}
	}
	cfg.Cluster.Name = cmp.Or(name, cfg.Cluster.Name)
	id, err := identity.Load(dir)
	if err != nil {
		return nil, err
	}
	c, notices, err := newCluster(cfg, func(c *identity.Cluster) {
		c.Encrypt = encrypt
		c.Ranges = ranges
	})
	if err != nil {
		return nil, err
	}
	o.choices = nil
	if cfg, err = loadConfig(o); err != nil {
		return nil, err
	}
	m := membership(cfg, c)
	m.NodeID, m.Encrypted = string(id.ID), encrypt
	m.Notices = append(m.Notices, notices...)
	return m, errors.Join(statedir.ForgetLeaving(dir), statedir.Release(dir))
}

// rangesOf returns the IPv4 ranges of a Nodefile.
func rangesOf(cfg *config.Config) []overlay.Range {
	ranges := overlay.RangesOf("services", cfg.ServiceRange.Prefix)
	for _, n := range cfg.Networks {
		ranges = append(ranges, overlay.RangesOf("network "+n.Name, n.Prefix)...)
	}
	return ranges
}

// giveWay is statedir.GiveWay while no daemon runs.
func giveWay(dir string, c *identity.Cluster, log *slog.Logger) error {
	lock, err := statedir.Open(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	return statedir.GiveWay(dir, c, log)
}

// prepare makes the state directory ready for a new membership.
func prepare(o Options) (*config.Config, error) {
	cfg, err := loadConfig(o)
	if err != nil {
		return nil, err
	}
	if err := statedir.CheckFormat(cfg.Node.StateDir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(cfg.Node.StateDir, 0o700); err != nil {
		return nil, fmt.Errorf("create state directory: %w", err)
	}
	return cfg, errors.Join(putAway(cfg), statedir.ForgetFormerCluster(cfg.Node.StateDir))
}

// putAway clears the state directory of clusters that the node has left.
func putAway(cfg *config.Config) error {
	return statedir.PutAway(cfg.Node.StateDir, cfg.Cluster.OwnSecret())
}

func membership(cfg *config.Config, c *identity.Cluster) *Membership {
	return &Membership{Cluster: c.Name, ClusterID: c.ID, SecretFile: cfg.Cluster.Secret, Seeds: c.Seeds,
		Notices: hostNotices(cfg)}
}

// HostDNSPlan are the changes of PlanHostDNS.
type HostDNSPlan = hostdns.Plan

// PlanHostDNS plans how the host's own programs resolve cluster names, with further
// search domains, or with undo how to restore the earlier setup. It changes nothing.
func PlanHostDNS(o Options, search []string, undo bool) (*HostDNSPlan, error) {
	cfg, err := loadConfig(o)
	if err != nil {
		return nil, err
	}
	return hostdns.New(hostdns.Options{Config: cfg, Search: search, Undo: undo})
}

// Restored is a snapshot that was put in place.
type Restored = snapshot.Restored

// Restore puts a snapshot into the state directory of a daemon that does not run;
// see snapshot.Restore.
func Restore(o Options, file string, alone bool, passphrase func() ([]string, error)) (*Restored, error) {
	cfg, err := loadConfig(o)
	if err != nil {
		return nil, err
	}
	boot, err := attach.ThisBoot()
	if err != nil {
		return nil, err
	}
	return snapshot.Restore(snapshot.RestoreOptions{
		Dir: cfg.Node.StateDir, Secret: cfg.Cluster.Secret, File: file, Alone: alone, Logger: o.log(),
		Passphrase: passphrase, Boot: boot,
	})
}

// DoctorOffline makes the checks that need no running daemon.
func DoctorOffline() []api.Check { return doctor.Offline() }
