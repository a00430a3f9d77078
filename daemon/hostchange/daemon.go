package hostchange

import (
	"context"
	"errors"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/runtime/docker"
	"nodenet/internal/base/backoff"
)

// CheckNew looks at a host on which the daemon is about to create a cluster. An error says what would break, and the fix.
func CheckNew(ctx context.Context, cfg *config.Config) (notices []string, _ error) {
	_, notices = ChoosePorts(cfg)
	if err := checkResolverPort(cfg.ServiceRange.DNS); err != nil {
		notices = append(notices, err.Error())
	}
	clashes, err := checkKubernetes(ctx, cfg)
	shared, refusal := judgeRanges(ctx, cfg, false)
	return slices.Concat(notices, clashes, shared), errors.Join(err, refusal)
}

// CheckJoin is CheckNew for a host that is about to join a cluster, whose ports and ranges cfg has.
func CheckJoin(ctx context.Context, cfg *config.Config) (notices []string, _ error) {
	clashes, err := checkKubernetes(ctx, cfg)
	shared, refusal := judgeRanges(ctx, cfg, true)
	return slices.Concat(closedPorts(cfg), clashes, shared), errors.Join(err, checkPorts(cfg), refusal)
}

// Start is a start of the daemon in a cluster that is new to the host.
type Start struct {
	Config *config.Config
	Start  func(context.Context) error
	// Stop ends the daemon, and removes its objects from the kernel.
	Stop func(context.Context) error
}

// Prepare records what works on the host. The function that it returns starts the daemon and verifies that. If something
// is broken then, it stops the daemon, and returns an *UndoneError. A daemon that fails to start is only an error.
func (s Start) Prepare(ctx context.Context) func(context.Context) error {
	facts := hostFacts(ctx)
	if systemDockerd() != nil {
		e := docker.NewEngine(s.Config.Node.Socket)
		containers, _ := e.Running(ctx) // then only the host is verified
		facts = append(facts, nameFacts(e, witnesses(ctx, containers))...)
	}
	return func(ctx context.Context) error {
		if err := s.Start(ctx); err != nil {
			return err
		}
		return run(ctx, step{apply: s.awaitApplied, facts: facts, patience: daemonTime, undo: s.Stop})
	}
}

// settleTime bounds the wait for a daemon that is ready, but has yet to apply what it got from its peers.
const settleTime = 5 * time.Second

func (s Start) awaitApplied(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	daemon := api.NewClient(s.Config.Node.Socket)
	lags := func(part api.SubsystemStatus) bool { return part.Applied < part.Desired }
	for calm := 0; calm < 2 && backoff.Sleep(ctx, poll/5); { // the networks of the cluster follow the first sync
		st, err := daemon.Status(ctx)
		calm++
		if err == nil && slices.ContainsFunc(st.Subsystems, lags) {
			calm = 0
		}
	}
	return nil
}
