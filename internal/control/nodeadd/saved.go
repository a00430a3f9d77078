package nodeadd

import (
	"encoding/json"
	"fmt"
	"net/url"

	"nodenet/internal/base/release"
	"nodenet/internal/control/overssh"
)

// This file has what an upgrade stores on a host.

const (
	// upgradeDir is as private as the cluster state beside it, and a purge removes both.
	upgradeDir = "/var/lib/nodenet/upgrade"
	// baselineFile exists from before the installation until the node is healthy. Without it, a second run would take
	// the failures that stopped the first one for old ones, and carry them to the next node.
	baselineFile = upgradeDir + "/baseline.json"

	inUpgradeDir = "umask 077; mkdir -p " + upgradeDir + "; cd " + upgradeDir + "\n"
)

// saveSnapshot takes the socket and the file. It keeps the newest three.
const saveSnapshot = inUpgradeDir + `rm -f new; nodectl --socket "$1" snapshot save new; mv new "$2"
ls -t ./*.snapshot | tail -n +4 | while read -r old; do rm "$old"; done`

// saveSnapshot names the file by the daemon's version, so that a second run keeps the snapshot from before the first.
func (t *target) saveSnapshot() error {
	if t.latest == nil {
		t.report("warning: no snapshot, because its daemon does not respond")
		return nil
	}
	file := upgradeDir + "/" + url.PathEscape(t.latest.Version) + ".snapshot"
	if _, err := t.run(withArgs(saveSnapshot, t.socket(), file)); err != nil {
		return fmt.Errorf("save a snapshot: %w", nodectlError(err))
	}
	t.row.Snapshot = file
	t.report("saved " + file)
	return nil
}

// loadBaseline reads the baseline of an unfinished upgrade, if there is one. A refused package leaves one behind
// although it has replaced nothing.
func (t *target) loadBaseline() error {
	if release.IsOutdated(t.installed.version) && t.installed.state == "installed" {
		return nil
	}
	text, err := t.run("[ ! -e " + baselineFile + " ] || { cat " + baselineFile + "; echo ' '; }")
	if err != nil || text == "" {
		return err
	}
	if err := json.Unmarshal([]byte(text), &t.before); err != nil {
		return fmt.Errorf("read %s: %w: remove it, to accept the failures that the node has now", baselineFile, err)
	}
	t.resumed = true
	return nil
}

func (t *target) saveBaseline() error {
	text, err := json.Marshal(t.before)
	if err == nil {
		_, err = t.shell.Run(overssh.Script{Text: inUpgradeDir + "cat >new; [ -s new ]; sync new; mv new " + baselineFile,
			Input: text})
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", baselineFile, err)
	}
	return nil
}

func (t *target) removeBaseline() error {
	_, err := t.run("rm -f " + baselineFile)
	return err
}
