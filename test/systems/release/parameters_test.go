package release

import (
	"strings"
	"testing"
)

// TestSystemParameters: a bad address or key is an error before anything is built.
func TestSystemParameters(t *testing.T) {
	const both = "URL=" + url + " KEY="
	for name, c := range map[string]struct{ prepare, args, want string }{
		"no address":   {"", "KEY=k", "URL is missing"},
		"no key":       {"", "URL=" + url, "KEY is missing"},
		"no scheme":    {"", "URL=192.168.1.1 KEY=k", "not a web address"},
		"quote":        {"", `URL="` + url + `/it's" KEY=k`, "URL may contain only"},
		"unknown key":  {"", both + "k", "neither a file nor a secret key"},
		"another file": {"", both + "LICENSE", "not an OpenPGP key"},
		"public key":   {"gen k ed25519; gpg --export >$T/k", both + "$T/k", "has no secret key"},
		"two keys":     {"gen k1 ed25519; gen k2 ed25519", both + "k", "matches 2 keys"},
		"Ed25519":      {"gen k ed25519", both + "k", "not RSA"},
		"short":        {"gen k rsa1024", both + "k", "at least 2048 bits"},
		"expired":      {"gen --faked-system-time 20200101T000000 k rsa1024 sign 1d", both + "k", "has expired"},
		"revoked":      {"gen k rsa1024; sed s/^:// $T/openpgp-revocs.d/* | gpg --import", both + "k", "is revoked"},
		"passphrase":   {"gen --passphrase secret k rsa2048; gpgconf --kill all", both + "k", "PASSPHRASE_FILE"},
		// goreleaser/nfpm#938
		"SHA-1": {"gen --cert-digest-algo SHA1 k rsa2048", both + "k", "SHA-1"},
		// aaddrick/claude-desktop-debian#213
		"primary key only certifies": {"gen k rsa2048 cert", both + "k", "reject subkeys"},
	} {
		t.Run(name, func(t *testing.T) {
			sh := newShell(t)
			sh.run(c.prepare)
			refused(t, sh.try, "make release MAKE=false "+c.args, c.want) // a missed error must not rebuild dist
		})
	}
}

// TestSystemVersionOrder: dpkg and rpm sort the packages of successive commits in that order, across releases.
func TestSystemVersionOrder(t *testing.T) {
	sh := newShell(t)
	sh.run(`cp -r --parents Makefile packaging test/*.mk test/*/*.mk $T; mkdir -p $T/bin/root/usr; ln -s "$PWD/bin/nfpm" $T/bin
		install -D /dev/null $T/bin/amd64/preinstall
		dpkg-deb --fsys-tarfile dist/*_amd64.deb | tar -C $T/bin/root -x ./etc
		install -D packaging/Nodefile $T/bin/root/etc/nodenet/Nodefile`)
	out := sh.run(`cd $T; : >test/releases; export SOURCE_DATE_EPOCH=1800000000
		pack() {
			SOURCE_DATE_EPOCH=$((SOURCE_DATE_EPOCH + 60)); rm -rf dist
			packaging/pack amd64 $(make -s --eval 'version: ; @echo $(VERSION)' version "$@")
			echo $(dpkg-deb -f dist/*.deb Version) $(rpm --dbpath $T/db -qp --qf '%{VERSION}' dist/*.rpm)
		}
		pack VERSION=0.1.0+cfe2e613
		pack RELEASE=0.2.0 COMMIT=ffff-dirty
		pack RELEASE=0.2.0 COMMIT=0123
		pack VERSION=0.2.0
		echo 0123 2 0.2.0 >test/releases
		pack RELEASE=0.2.0 COMMIT=aaaa
		pack RELEASE=0.2.1 COMMIT=1111`)
	deb, rpm := "0", "0"
	for line := range strings.Lines(out) {
		next := strings.Fields(line)
		sh.run("dpkg --compare-versions " + deb + " lt " + next[0])
		sh.run(`[ $(rpm -E '%{lua:print(rpm.vercmp("` + rpm + `", "` + next[1] + `"))}') = -1 ]`)
		deb, rpm = next[0], next[1]
	}
	if !strings.Contains(out, "\n0.2.0 0.2.0\n") {
		t.Errorf("the release has no plain number:\n%s", out)
	}
}
