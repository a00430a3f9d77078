package apps

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// apache serves the directory www, with the repository www/big.git and the files of www/files.
func (s *site) apache() {
	t := s.T()
	t.Helper()
	s.copy("httpd.conf")
	for _, dir := range []string{s.Dir(), filepath.Dir(s.Dir())} { // it does not run as root
		must(t, os.Chmod(dir, 0o755))
	}
	s.Shell(scenario.Machine, `mkdir -p www/files/home www/files/private
		git init -q --bare -b main www/big.git; git -C www/big.git config http.receivepack true
		git -C www/big.git config core.compression 0; chown -R nobody www`)
	// In a session of its own: it signals its process group.
	server := s.app.Start("env WWW=" + s.path("www") + " setsid " + needs.Program(t, "apache2") +
		" -DFOREGROUND -d " + s.Dir() + " -f httpd.conf")
	t.Cleanup(func() {
		if out := server.Stop(); t.Failed() {
			t.Log(out[max(0, len(out)-2000):])
		}
	})
}

// anna is the setting for a user with the password "secret".
func anna(t *testing.T) string {
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	must(t, err)
	return "user anna:" + string(hash)
}

// TestSystemGit: git pushes more than its buffer holds, so without a length, and clones it again. The route has a
// password and another path. A push over the route's limit is refused in words.
// The large pushes use HTTP/1.1. In HTTP/2, Debian 12's git (libcurl 7.88) sends some bytes twice under load.
func TestSystemGit(t *testing.T) {
	s := newSite(t, "ingress git.internal app {\nreplace_prefix /git\n"+anna(t)+"\n}\n"+
		"ingress small.internal app {\nreplace_prefix /git\nmax_upload 2\n}\n", "git.internal", "small.internal")
	s.apache()
	s.await("https://anna:secret@git.internal/big.git/HEAD", "200")
	out := s.shell(`export HOME=$PWD GIT_CONFIG_NOSYSTEM=1 GIT_TERMINAL_PROMPT=0 GIT_SSL_CAINFO=$PWD/ca.pem
		for pair in user.name=test user.email=test@example.com core.compression=0 credential.helper=store; do
			git config --global "${pair%=*}" "${pair#*=}"
		done
		echo https://anna:secret@git.internal >.git-credentials
		git init -q -b main work; cd work
		grow() { head -c "$2" /dev/urandom >"$1"; git add .; git commit -qm "$1"; }
		for version in 2 1.1; do
			git config --global http.version HTTP/$version
			grow "file-$version" 16M
			git -c http.version=HTTP/1.1 push -q https://git.internal/big.git main
			git clone -q http://git.internal/big.git "../clone-$version" # by the redirect to HTTPS
			cmp "file-$version" "../clone-$version/file-$version" && echo "HTTP/$version: the same"
		done
		grow more 8M
		git push -q https://anna:wrong@git.internal/big.git main || true
		for version in 2 1.1; do
			echo "HTTP/$version: $(git -c http.version=HTTP/$version push -q https://small.internal/big.git main 2>&1)"
		done`)
	s.Want(out, `^HTTP/2: the same$`, `^HTTP/1.1: the same$`, `Authentication failed`, `^HTTP/2: .*HTTP 413`, `^HTTP/1.1: .*HTTP 413`)
}

// TestSystemWebDAV: the suite litmus passes against Apache, with TLS in front and with another path. COPY and MOVE
// name a second URL, which must be translated as the first one is, and cannot leave the route.
func TestSystemWebDAV(t *testing.T) {
	s := newSite(t, "ingress dav.internal app\ningress dav.internal/private app {\n"+anna(t)+"\n}\n"+
		"ingress files.internal/my app {\nreplace_prefix /home\n}\n", "dav.internal", "files.internal")
	s.apache()
	s.await("-X OPTIONS https://dav.internal/", "200")
	litmus := needs.Program(t, "litmus")
	// The answers of PROPFIND have the service's paths, so properties and locks need a route that keeps them.
	out := s.pc.Run("env 'TESTS=basic copymove props locks' " + litmus + " -k https://dav.internal/")
	s.Want(out, "`basic': of 16 tests run: 16 passed", "`copymove': of 13 tests run: 13 passed",
		"`props': of 30 tests run: 30 passed", "`locks': of 41 tests run: 41 passed")
	out = s.pc.Run("env 'TESTS=basic copymove' " + litmus + " -k https://files.internal/my/")
	s.Want(out, "`basic': of 16 tests run: 16 passed", "`copymove': of 13 tests run: 13 passed")

	out = s.shell(`ask() { curl -sS --cacert ca.pem -o /dev/null -w '%{http_code} ' "$@"; }
		ask -T ca.pem https://files.internal/my/a
		ask -X MOVE -H 'Destination: https://files.internal/my/b%20%2Bc' https://files.internal/my/a
		ask -X COPY -H 'Destination: https://files.internal/private/a' https://files.internal/my/b%20%2Bc
		ask -X COPY -H 'Destination: https://dav.internal/private/a' https://dav.internal/home/b%20%2Bc
		ask -T ca.pem -u anna:secret https://dav.internal/private/c
		ask -X MOVE -H 'Destination: https://dav.internal/private/b' -u anna:secret https://dav.internal/private/c
		ls www/files/private www/files/home`)
	s.Want(out, `^201 201 502 403 201 201 `, `^b \+c$`, `^b$`)
	s.Reject(out, `^a$`)
}
