package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync"
	"time"

	"nodenet/config"
	"nodenet/daemon/controller/provider"
	"nodenet/dns"
	"nodenet/gossip/identity"
	"nodenet/ingress"
	"nodenet/ingress/certs"
	"nodenet/ingress/certs/dns01"
)

// checkTime bounds CheckFiles. The unit runs it before the daemon, which starts without waiting for a huge file or
// for a network file system that hangs.
const checkTime = 20 * time.Second

// FileFindings is the result of CheckFiles, with one line for each file.
type FileFindings struct {
	Faults    []string
	Unchecked []string // files that this user may not read
}

// CheckFiles reads the files that a configuration names, with the daemon's loaders. It changes nothing.
// If the time runs out, that is a fault, and the reading goes on in the background.
func CheckFiles(ctx context.Context, cfg *config.Config) FileFindings {
	var (
		mu    sync.Mutex
		found FileFindings
		seen  = map[string]bool{}
	)
	add := func(err error) {
		if err == nil {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		line := strings.ReplaceAll(err.Error(), "\n", "; ")
		switch {
		case seen[line]:
		case errors.Is(err, fs.ErrPermission) && os.Geteuid() != 0:
			found.Unchecked = append(found.Unchecked, "not checked, run as root: "+line)
		default:
			found.Faults = append(found.Faults, line)
		}
		seen[line] = true
	}
	ctx, cancel := context.WithTimeoutCause(ctx, checkTime, fmt.Errorf("it takes more than %s", checkTime))
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		readFiles(cfg, add)
	}()
	select {
	case <-done:
	case <-ctx.Done():
		add(fmt.Errorf("%s: not all files that it names were read: %w", cfg.File, context.Cause(ctx)))
	}
	mu.Lock()
	defer mu.Unlock()
	return found
}

// readFiles calls report with the result of each file.
func readFiles(cfg *config.Config, report func(error)) {
	if err := checkSecret(cfg); err != nil {
		report(fmt.Errorf("%w; the daemon does not start without it", err))
	}
	for i := range cfg.Ingress {
		r := &cfg.Ingress[i]
		if err := cmp.Or(certs.CheckFiles(r, time.Now()), ingress.CheckCAFile(r)); err != nil && !cfg.Node.Ingress.Off {
			report(fmt.Errorf("%s: ingress %s: %w", cfg.File, r.Key(), err))
		}
	}
	if err := provider.CheckFiles(cfg.Provider); err != nil {
		report(fmt.Errorf("%s: cloud_provider: %w", cfg.File, err))
	}
	for _, d := range dns01.New(cfg.Cluster.ACMEDNS, cfg.Node.StateDir) {
		if err := d.CheckFiles(); err != nil {
			report(fmt.Errorf("%s: %w", cfg.File, err))
		}
	}
	if err := certs.CheckEAB(cfg.Cluster.ACMEEAB); err != nil {
		report(fmt.Errorf("%s: %w", cfg.File, err))
	}
	dns.CheckFiles(cfg.Servers, report)
}

// checkSecret reads the secret. A node that will make a cluster of its own needs none yet; see openCluster.
func checkSecret(cfg *config.Config) error {
	_, err := identity.ReadSecret(cfg.Cluster.Secret)
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if others := othersOf(cfg.Cluster.Join); len(others) > 0 {
		return errNoSecret(cfg, others[0])
	}
	if _, noCluster := identity.LoadCluster(cfg.Node.StateDir); errors.Is(noCluster, fs.ErrNotExist) {
		return nil
	}
	return err
}
