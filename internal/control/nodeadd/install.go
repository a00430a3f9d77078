package nodeadd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"nodenet/internal/control/overssh"
	"nodenet/spec/word"
)

// inspect prints "installed VERSION", or the package format and architecture that the host needs.
const inspect = `[ -d /run/systemd/system ] || { echo "the host does not run Linux with systemd" >&2; exit 1; }
if command -v nodectl >/dev/null && ! dpkg -s nodenet | grep -Eq '^Status:.*(half-|unpacked)'; then
	set -- $(nodectl version); echo installed $2
elif command -v apt-get >/dev/null && dpkg -s dpkg >/dev/null; then echo deb $(dpkg --print-architecture)
elif command -v rpm >/dev/null; then echo rpm $(uname -m)
else echo other; fi`

// installedFrom prints the release site in the files that install.sh writes.
const installedFrom = `cat /etc/apt/sources.list.d/nodenet.sources /etc/yum.repos.d/nodenet.repo |
	sed -n 's/^URIs: *//p; s/^baseurl *= *//p' | head -n 1`

// inTempDir begins the scripts that install. apt reads the package as the user _apt.
const inTempDir = `exec >&2; dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; umask 022; chmod 755 "$dir"; cd "$dir"
`

// installPackage takes the format, the size of the package on its input, and flags for apt. A new host often runs
// unattended-upgrades, which holds dpkg's lock.
const installPackage = inTempDir + `cat >nodenet.$1; [ $(wc -c <nodenet.$1) = $2 ]
if [ $1 = deb ]; then ` + aptInstall + ` $3 ./nodenet.deb
elif ! command -v nodectl >/dev/null || [ "$(rpm -q nodenet)" != "$(rpm -qp nodenet.rpm)" ]; then
	rpm -U --replacepkgs nodenet.rpm
fi`

// aptInstall asks nothing, and keeps edited files. Ubuntu's needrestart would restart other services unasked.
const aptInstall = `DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 apt-get install -q -y --no-remove \
	-o DPkg::Lock::Timeout=600 -o DPkg::Use-Pty=0 -o DPkg::Options::=--force-confold`

// download takes the URL of install.sh. A pipe into sh would hide a failed download.
const download = inTempDir + `if command -v curl >/dev/null; then curl -fsSL --connect-timeout 30 -o install.sh "$1"
elif command -v wget >/dev/null; then wget -nv -T 30 -t 1 -O install.sh "$1"
else echo "the host has neither curl nor wget: install one, or use --package"; exit 1; fi
`

// install installs nodenet, unless the host has any version of it.
func (r *run) install(h *host) error {
	found, err := h.run(inspect)
	if err != nil {
		return err
	}
	format, detail, _ := strings.Cut(found, " ")
	if format == "installed" {
		h.report("nodenet " + detail + " is installed already")
		h.hadNodenet = true
		return nil
	}
	if len(r.Source.files) > 0 {
		file, err := r.Source.fileFor(format, detail)
		if err != nil {
			return err
		}
		return h.installFile(file, format, "")
	}
	site, err := r.site()
	if err != nil {
		return err
	}
	return h.installFromSite(site)
}

func (h *host) installFile(file, format, aptFlags string) error {
	content, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	h.report("installing " + filepath.Base(file))
	return h.runInstaller(withArgs(installPackage, format, fmt.Sprint(len(content)), aptFlags), content)
}

func (h *host) installFromSite(site string) error {
	h.report("installing from " + site)
	return h.runInstaller(withArgs(download+"sh install.sh", site+"/install.sh"), nil)
}

// runInstaller runs a script that calls a package manager, and reports when that waits for a lock.
func (h *host) runInstaller(script string, input []byte) error {
	var once sync.Once
	_, err := h.shell.Run(overssh.Script{Text: script, Input: input, Stderr: func(line string) {
		if strings.HasPrefix(line, "Waiting for ") { // apt and dnf
			once.Do(func() { h.report(line) })
		}
	}})
	return err
}

// site returns the release site that the user named, or else that of the member.
func (r *run) site() (string, error) {
	if r.Source.site != "" {
		return r.Source.site, nil
	}
	address, err := r.member.run(installedFrom)
	if err != nil {
		return "", fmt.Errorf("%s: %w", r.member.name, err)
	}
	s, err := Site(strings.TrimSpace(address))
	if err != nil {
		return "", errors.New("no package source is known: add --package FILE|DIR or --from URL")
	}
	return s.site, nil
}

// withArgs sets $1, $2 and so on for a script.
func withArgs(script string, args ...string) string {
	return "set -- " + word.ShellLine(args...) + "\n" + script
}
