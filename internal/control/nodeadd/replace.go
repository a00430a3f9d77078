package nodeadd

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"nodenet/config"
	"nodenet/internal/base/release"
	"nodenet/internal/control/overssh"
)

// This file finds out how nodenet was installed on a host, and replaces it by the same method.

// program is where the packages and the tarball put nodectl.
const program = "/usr/bin/nodectl"

// inspectInstallation prints the fields of an installation, one on each line. Without -p and -s, apt-cache would write
// its cache.
const inspectInstallation = `[ -d /run/systemd/system ] || { echo "the host does not run Linux with systemd" >&2; exit 1; }
found=$(command -v nodectl) || { echo 'nodenet is not installed: use "nodectl node add"' >&2; exit 1; }
[ "$found" -ef ` + program + ` ] || { echo "$found is not from a package or the tarball: upgrade it manually" >&2; exit 1; }
version=$(nodectl version); set -- $version; echo $2
state=$(dpkg-query -W -f '${db:Status-Status}' nodenet 2>/dev/null) || state=not-installed
if [ $state != not-installed ] && [ $state != config-files ]; then
	echo deb; dpkg --print-architecture; echo $state
	{ [ -e ` + aptSource + ` ] || apt-cache -p '' -s '' madison nodenet | grep -q .; } && echo repository || echo none
elif rpm -q --quiet nodenet 2>/dev/null; then
	echo rpm; uname -m; echo installed
	command -v dnf >/dev/null && grep -qs nodenet /etc/yum.repos.d/*.repo && echo repository || echo none
else
	echo tarball; uname -m; echo installed; echo none
fi
systemctl show -p MainPID --value nodenet`

const aptSource = "/etc/apt/sources.list.d/nodenet.sources"

// installation is how a host has nodenet.
type installation struct {
	version    string // of the file, which the daemon may not run yet
	format     string // deb, rpm or tarball
	arch       string
	state      string // "installed", or where dpkg was interrupted
	repository bool   // its package manager has one with nodenet
	daemon     string // the PID of nodenet.service; "0": it is stopped
	offered    string // the version of the release site; empty: unknown
}

func (h *host) installation() (installation, error) {
	out, err := h.run(inspectInstallation)
	if err != nil {
		return installation{}, err
	}
	f := strings.Fields(out)
	if len(f) != 6 {
		return installation{}, fmt.Errorf("inspect the installation: unexpected output %q", out)
	}
	return installation{version: f[0], format: f[1], arch: f[2], state: f[3], repository: f[4] == "repository",
		daemon: f[5]}, nil
}

// inspect refuses a host whose upgrade is certain to fail.
func (u *upgrade) inspect(t *target) (err error) {
	if t.installed, err = t.installation(); err != nil {
		return err
	}
	t.row.Before = t.installed.version
	t.row.Version = t.installed.version
	st, down := t.status()
	if _, ran := errors.AsType[overssh.ScriptError](down); down != nil && !ran && !t.isOutdated() { // its JSON may differ
		return down
	}
	if down == nil {
		t.latest = &st
		t.row.Node = st.Node
		t.row.Before = st.Version
	}
	switch {
	case down != nil: // the new version may be the fix
		t.report("warning: " + down.Error())
		return nil
	case t.installed.daemon == "0":
		return errors.New("its daemon was not started by nodenet.service: upgrade it manually")
	}
	if _, err := t.run("nodectl check " + config.DefaultFile); err != nil {
		return fmt.Errorf("the daemon would not start again: %w", nodectlError(err))
	}
	return nil
}

// offeredVersion takes the URL of install.sh, and prints the version in the name of its tarball.
const offeredVersion = "exec 3>&1\n" + download + `sed -n 's/.* nodenet-\(.*\)-linux-amd64.tar.gz$/\1/p' install.sh >&3`

// checkSource refuses a host for which the source has no package, or only an older one.
func (u *upgrade) checkSource(t *target) error {
	has, offered := &t.installed, ""
	switch {
	case u.Source.site != "":
		out, err := t.run(withArgs(offeredVersion, u.Source.site+"/install.sh"))
		if err != nil {
			return fmt.Errorf("download %s/install.sh: %w", u.Source.site, err)
		}
		has.offered = withoutBuildTime(out)
		offered = has.offered
	case has.format == "tarball":
		return errors.New("nodenet was not installed from a package: use --from URL")
	case len(u.Source.files) > 0:
		file, err := u.Source.fileFor(has.format, has.arch)
		if err != nil {
			return err
		}
		offered = filepath.Base(file)
	case !has.repository:
		return errors.New("it has no repository with nodenet: add --package FILE|DIR or --from URL")
	}
	if release.IsOlder(offered, has.version) {
		return fmt.Errorf("%s is older than the installed %s: %s", offered, has.version, seeGoBack)
	}
	return nil
}

const seeGoBack = `to downgrade, see "Go back" in upgrade.md`

// finishDpkg continues where dpkg was interrupted: until then apt refuses to run. It fails while dpkg still runs, or if
// the package is only partly unpacked. apt handles both.
const finishDpkg = `exec >&2; DEBIAN_FRONTEND=noninteractive dpkg --force-confold --configure nodenet || true`

// installFromRepository takes the format, and flags for apt. It runs no install.sh, so only the key that the host has is
// trusted. Errors of other repositories do not stop it, if install.sh wrote the source.
const installFromRepository = `exec >&2
if [ $1 = rpm ]; then dnf -y --refresh --setopt='nodenet*.skip_if_unavailable=0' upgrade nodenet; exit; fi
only=; [ ! -e ` + aptSource + ` ] ||
	only="-o Dir::Etc::SourceList=` + aptSource + ` -o Dir::Etc::SourceParts=/dev/null -o APT::Get::List-Cleanup=0"
apt-get update -q -o APT::Update::Error-Mode=any $only
` + aptInstall + ` $2 nodenet`

// replace installs the source's version. Package managers do nothing if the host has it.
func (u *upgrade) replace(t *target) error {
	if t.installed.state != "installed" {
		t.report("finishing an interrupted installation")
		if _, err := t.run(finishDpkg); err != nil {
			return err
		}
	}
	t.row.Version = "" // unknown, if the connection is lost
	failed := u.runSource(t)
	now, err := t.installation()
	if err != nil {
		return cmp.Or(failed, err)
	}
	t.row.Version = now.version
	if failed != nil && !t.resumed && now.version == t.installed.version && now.daemon == t.installed.daemon {
		failed = errors.Join(failed, t.removeBaseline()) // nothing has changed
	}
	switch {
	case refusedAsOlder(failed):
		return fmt.Errorf("the package is older than the installed %s: %s", now.version, seeGoBack)
	case failed != nil:
		return failed
	case now.state != "installed":
		return fmt.Errorf("dpkg left the package %s: install it again there with `apt install --reinstall`", now.state)
	case now.version != cmp.Or(t.installed.offered, now.version):
		return fmt.Errorf("the site has %s, but the package manager kept %s: check for a pin or a hold",
			t.installed.offered, now.version)
	}
	return nil
}

// refusedAsOlder recognizes the errors of apt and rpm.
func refusedAsOlder(err error) bool {
	return err != nil && (strings.Contains(err.Error(), "--allow-downgrades") || strings.Contains(err.Error(), "is newer than"))
}

func (u *upgrade) runSource(t *target) error {
	has := t.installed
	aptFlags := ""
	if has.state == "half-installed" { // apt would take the same version for complete
		aptFlags = "--reinstall"
	}
	switch {
	case has.format == "tarball" && has.offered == has.version && !t.resumed: // install.sh would restart the daemon
		return nil
	case u.Source.site != "":
		return t.installFromSite(u.Source.site)
	case len(u.Source.files) > 0:
		file, err := u.Source.fileFor(has.format, has.arch)
		if err != nil {
			return err
		}
		return t.installFile(file, has.format, aptFlags)
	}
	t.report("installing from its repository")
	return t.runInstaller(withArgs(installFromRepository, has.format, aptFlags), nil)
}
