package nodeadd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"nodenet/internal/control/overssh"
)

// This file asks a host what its package manager would install. The scripts write only to a temporary directory.

// offer is the version that a source has for a host.
type offer struct {
	version string // as nodectl prints it
	order   order
}

// order compares an offer with the installed version.
type order string

const (
	older order = "older"
	same  order = "same"
	newer order = "newer"
)

// The scripts print the package's version and its order on descriptor 3.
const (
	compareDeb = `
has=$(dpkg-query -W -f '${Version}' nodenet); order=same
if dpkg --compare-versions "$offer" gt "$has"; then order=newer; fi
if dpkg --compare-versions "$offer" lt "$has"; then order=older; fi
echo "$offer $order" >&3`

	// debOffer takes the size of the package on its input.
	debOffer = "exec 3>&1\n" + inTempDir + `cat >nodenet.deb; [ $(wc -c <nodenet.deb) = $1 ]
offer=$(dpkg-deb -f nodenet.deb Version)` + compareDeb

	// rpmOffer is like debOffer.
	rpmOffer = "exec 3>&1\n" + inTempDir + `cat >nodenet.rpm; [ $(wc -c <nodenet.rpm) = $1 ]
offer=$(rpm -qp --qf '%{VERSION}' nodenet.rpm); order=newer
if [ "$(rpm -q nodenet)" = "$(rpm -qp nodenet.rpm)" ]; then order=same
elif ! LC_ALL=C rpm -U --test nodenet.rpm 2>refusal; then
	grep -q 'is newer than' refusal || { cat refusal; exit 1; }
	order=older
fi
echo "$offer $order" >&3`

	// aptLists downloads the lists of installFromRepository. The hooks of `apt-get update` would write elsewhere.
	aptLists = "exec 3>&1\n" + inTempDir + `mkdir -p lists/partial cache
for hook in Pre-Invoke Post-Invoke Post-Invoke-Success; do echo "#clear APT::Update::$hook;"; done >conf
echo "Dir::State::Lists \"$dir/lists\"; Dir::Cache \"$dir/cache\";" >>conf
[ ! -e ` + aptSource + ` ] || echo 'Dir::Etc::SourceList "` + aptSource + `"; Dir::Etc::SourceParts "/dev/null";' >>conf
apt-get -c conf update -q -o APT::Update::Error-Mode=any
`
	aptOffer = aptLists + `offer=$(LC_ALL=C apt-cache -c conf policy nodenet | sed -n 's/^ *Candidate: //p')` + compareDeb

	// dnfOffer imports the repository's key into its temporary cache. dnf never offers an older version.
	dnfOffer = "exec 3>&1\n" + inTempDir + `dnf -qy --setopt=cachedir="$dir" --setopt=system_cachedir="$dir" \
	--setopt=logdir="$dir" --setopt=persistdir="$dir" --setopt='nodenet*.skip_if_unavailable=0' \
	repoquery --upgrades --latest-limit 1 --qf '%{version}' nodenet >found
offer=$(grep -m 1 '^[0-9]' found) && order=newer || { offer=$(rpm -q --qf '%{VERSION}' nodenet); order=same; }
echo "$offer $order" >&3`
)

// offerFor returns what runSource would install, and notes the source and the method in the host's row.
func (u *upgrade) offerFor(t *target) (offer, error) {
	has := t.installed
	t.row.Method = map[string]string{"deb": "apt", "rpm": "dnf", "tarball": "tarball"}[has.format]
	switch {
	case u.Source.site != "":
		t.row.Source = u.Source.site
		if has.offered == has.version {
			return offer{has.offered, same}, nil
		}
		return offer{has.offered, newer}, nil
	case len(u.Source.files) > 0:
		return u.fileOffer(t)
	}
	t.row.Source = "repository"
	script := aptOffer
	if has.format == "rpm" {
		script = dnfOffer
	}
	out, err := t.run(script)
	if err != nil {
		return offer{}, fmt.Errorf("read its repository: %w", err)
	}
	return parseOffer(out)
}

// fileOffer lets the host read the package, because a file's name need not have the version.
func (u *upgrade) fileOffer(t *target) (offer, error) {
	file, err := u.Source.fileFor(t.installed.format, t.installed.arch)
	if err != nil {
		return offer{}, err
	}
	t.row.Source = file
	script := debOffer
	if t.installed.format == "rpm" {
		script = rpmOffer
		t.row.Method = "rpm"
	}
	content, err := os.ReadFile(file)
	if err != nil {
		return offer{}, err
	}
	out, err := t.shell.Run(overssh.Script{Text: withArgs(script, fmt.Sprint(len(content))), Input: content})
	if err != nil {
		return offer{}, fmt.Errorf("read %s: %w", filepath.Base(file), err)
	}
	return parseOffer(out)
}

func parseOffer(out string) (offer, error) {
	f := strings.Fields(out)
	if len(f) != 2 || f[1] != string(older) && f[1] != string(same) && f[1] != string(newer) {
		return offer{}, fmt.Errorf("find the new version: unexpected output %q", out)
	}
	return offer{withoutBuildTime(strings.Replace(f[0], "~", "-", 1)), order(f[1])}, nil
}

// checkHold refuses a package that apt would not replace.
func (t *target) checkHold() error {
	if t.installed.format != "deb" {
		return nil
	}
	want, err := t.run(`dpkg-query -W -f '${db:Status-Want}' nodenet`)
	if err == nil && want == "hold" {
		return errors.New("the package is held: run `apt-mark unhold nodenet` there")
	}
	return err
}
