package nodeadd

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"

	"nodenet/api"
	"nodenet/internal/base/release"
	"nodenet/internal/control/overssh"
)

// The baseline admits more clients than later releases. The package's preinstall script lists those that are connected,
// so it is run here before any host is changed.

const (
	runPreinstall = "\n" + release.ListClientsVariable + "=1 sh preinst upgrade >&3"

	// These two take the package on their input.
	debClients = "exec 3>&1\n" + inTempDir + "cat >nodenet.deb; dpkg-deb -I nodenet.deb preinst >preinst" + runPreinstall
	rpmClients = "exec 3>&1\n" + inTempDir + "cat >nodenet.rpm; rpm -qp --qf '%{PREIN}' nodenet.rpm >preinst" + runPreinstall
	aptClients = aptLists + "apt-get -c conf download nodenet; dpkg-deb -I nodenet_*.deb preinst >preinst" + runPreinstall

	// mostClients bounds the printed ones of a host.
	mostClients = 50
)

// narrowsDefaults reports whether a host has an earlier release's defaults. They apply to upgraded hosts too.
func (u *upgrade) narrowsDefaults() bool {
	return slices.ContainsFunc(u.targets, func(t *target) bool { return !t.hasFailed() && !release.IsAfterBaseline(t.row.Before) })
}

// announceEncryption tells what the upgrade does to a host's public paths.
func (u *upgrade) announceEncryption(t *target) error {
	isPublicPath := func(p api.Problem) bool { return p.Code == "unencrypted" && p.Fix != "" }
	if u.narrowsDefaults() && t.latest != nil && slices.ContainsFunc(t.latest.Problems, isPublicPath) {
		t.report("a path between the nodes is public, so encryption turns itself on after the last upgrade, unless you " +
			"have turned it off: it needs the sync port for UDP too (7947 by default), and lowers the workloads' MTU")
	}
	return nil
}

// listLostClients prints and notes the clients that the upgrade would refuse.
func (u *upgrade) listLostClients(t *target) error {
	if !u.narrowsDefaults() {
		return nil
	}
	if err := u.readLostClients(t); err != nil {
		t.row.ClientsUnknown = err.Error()
		t.report("warning: cannot list the clients that would lose access: " + err.Error())
		return nil
	}
	for _, c := range t.row.LostClients[:min(len(t.row.LostClients), mostClients)] {
		t.report(c.String())
	}
	if more := len(t.row.LostClients) - mostClients; more > 0 {
		t.report(fmt.Sprintf("and %d more clients, which --dry-run -o json lists", more))
	}
	return nil
}

func (u *upgrade) readLostClients(t *target) error {
	script := overssh.Script{Text: aptClients}
	switch format := t.installed.format; {
	case len(u.Source.files) > 0:
		file, err := u.Source.fileFor(format, t.installed.arch)
		if err != nil {
			return err
		}
		if script.Input, err = os.ReadFile(file); err != nil {
			return err
		}
		script.Text = map[string]string{"deb": debClients, "rpm": rpmClients}[format]
	case u.Source.site != "" || format != "deb":
		return errors.New("that needs --package or an apt repository; the installation prints them")
	}
	out, err := t.shell.Run(script)
	if err != nil || out == "" { // the package of an earlier release lists nothing
		return err
	}
	return json.Unmarshal([]byte(out), &t.row.LostClients)
}

// confirmLostClients asks if any host may have such clients.
func (u *upgrade) confirmLostClients() error {
	mayLose := func(t *target) bool { return len(t.row.LostClients) > 0 || t.row.ClientsUnknown != "" }
	if !slices.ContainsFunc(u.targets, mayLose) || u.MayRefuse() {
		return nil
	}
	return errors.New("clients may lose access, and that was not confirmed: run the commands above, or add --yes")
}
