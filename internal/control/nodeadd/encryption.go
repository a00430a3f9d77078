package nodeadd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/base/backoff"
)

// EncryptionTime bounds the wait for a switch. A trial that fails takes a minute and a half at most.
const EncryptionTime = 3 * time.Minute

// Joiner is a node that has just joined.
type Joiner struct {
	Status     func() (api.Status, error)
	Encryption func() (api.Encryption, error)
	// SwitchOn is `encryption on` with a timeout of EncryptionTime.
	SwitchOn func() error
	Report   func(string)
}

// AwaitEncryption returns once the node's public paths are encrypted, or need not be. It reports whether they are.
// A node that gets no cluster state is no error here: it sends nothing, and its status has the reason.
func (j Joiner) AwaitEncryption(ctx context.Context) (encrypted bool, _ error) {
	announced := false
	for start := time.Now(); ; {
		st, err := j.Status()
		if err != nil {
			return false, err
		}
		late := time.Since(start) > verifyTime
		if st.Synced && len(peers(&st)) > 0 {
			e, err := j.Encryption()
			if err != nil {
				return false, err
			}
			if !e.Required {
				j.warn(e.Warning)
				return false, nil
			}
			if !announced {
				j.Report(fmt.Sprintf("a path between the nodes is public, so encryption is turned on: "+
					"it needs port %d/udp and %[1]d/tcp", e.Port))
				announced = true
			}
			if e.Phase == api.EncryptionOn {
				return true, nil
			}
			// The cluster begins the first trial. After a failure it would back off, so the command asks for another.
			alive := slices.ContainsFunc(st.Peers, func(p api.Peer) bool { return p.State == "alive" })
			if e.Wanted == api.EncryptionOn || e.Failure != "" && alive || late {
				return true, explainFailure(j.SwitchOn())
			}
		} else if late {
			return false, nil
		}
		if !backoff.Sleep(ctx, verifyPoll) {
			return false, ctx.Err()
		}
	}
}

func (j Joiner) warn(text string) {
	if text != "" {
		j.Report("warning: " + text)
	}
}

func explainFailure(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("the node has joined, but its public paths carry no workload traffic: %w\n"+
		"fix that and run `nodectl encryption on`, or accept unencrypted traffic with `nodectl encryption off`", err)
}

func (h *host) awaitEncryption(ctx context.Context) error {
	_, err := Joiner{
		Status:     h.status,
		Encryption: func() (api.Encryption, error) { return nodectl[api.Encryption](h, "encryption", "status") },
		SwitchOn: func() error {
			_, err := nodectl[api.Encryption](h, "encryption", "on", "--timeout", EncryptionTime.String())
			return err
		},
		Report: h.report,
	}.AwaitEncryption(ctx)
	return err
}
