package surface

import (
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
	"nodenet/test/repo/surface/sample"
)

const (
	marker = "Zq7marker"
	// foreignMarker is in a label of another program. Only admins get it, and also in their tables.
	foreignMarker = "Zq7foreign"
	markedHash    = "$2y$05$" + marker + "jklmnopqrstuvABCDEFGHIJKLMNOPQRSTUVWXYZ01234"
	asNobody      = "setpriv --reuid 65534 --regid 65534 --clear-groups "
	webName       = "web.default.svc.cluster.local"
)

// marked plants the marker for each %, and a password hash with it for each HASH.
var marked = strings.NewReplacer("%", marker, "HASH", markedHash).Replace

// The first route has mistakes that a node starts with. The others differ between the nodes.
const secretNodefile = `network pods 10.244.0.0/16
ingress typos.example web {
	request_header X-Key %#1%
	replace_prefix /%*
}
ingress differs.example web {
	request_header X-Key %{$NODENET_INDEX}
}
traefik_labels {
	middleware auth@file {
		user ann:HASH
		request_header X-Key %
	}
}
service differs {
	port 80
	select app=web
	check exec /bin/check %{$NODENET_INDEX}
}
`

const secretObjects = `owner shop
service web {
	port 80
	select app=web
	check http /up?k=%
}
ingress a.example web {
	certificate acme
	user ann:HASH
	request_header Authorization "Bearer %"
	response_header Set-Cookie id=%
	replace_prefix /%/
	forward_auth web/auth?k=%
}
`

// A search looks for secrets in output.
type search struct {
	*scenario.Scenario
	secrets []string
}

func (s *search) in(what, out string) string {
	s.T().Helper()
	for _, secret := range s.secrets {
		if i := strings.Index(out, secret); i >= 0 {
			s.T().Errorf("%s shows a secret: %q", what, out[max(0, i-120):i+len(secret)])
		}
	}
	return out
}

// try searches the output of a command on node1, whether it succeeds or not.
func (s *search) try(command string) string {
	s.T().Helper()
	out, _ := s.Exec("node1", command)
	return s.in(command, out)
}

func (s *search) read(file string) string {
	b, err := os.ReadFile(file)
	must(s.T(), err)
	return strings.TrimSpace(string(b))
}

// TestSecrets plants a marker in each kind of secret, and searches all commands, routes, pages, logs, events and
// metrics for it. Only a peer can write invalid records: see TestInvalidRecordsShowNoSecrets in daemon/node.
func TestSecrets(t *testing.T) {
	s := &search{scenario.New(t), []string{marker, foreignMarker}}
	s.plant()
	s.mistakes()
	s.pages()
	s.routes()
	s.whatRootKeeps()
	s.commands()
	s.files()
	s.Want(s.try("nodectl events -o json"), `--request-header`)
	for _, n := range []*lab.Node{s.Lab.Node(1), s.Lab.Node(2)} {
		s.Want(s.in("the log of "+n.Name, s.read(n.Log())), `audit.*lost\.example`)
		s.in("the metrics of "+n.Name, s.Run(n.Name, "curl -sf http://127.0.0.1:9153/metrics"))
	}
}

func (s *search) plant() {
	t := s.T()
	key := filepath.Join(s.Dir(), "tsig")
	must(t, os.WriteFile(key, []byte(marked("hmac-sha256:acme:%AAA\n")), 0o600))
	token := filepath.Join(s.Dir(), "token") // no route is in its domain, so it is only read
	must(t, os.WriteFile(token, []byte(marked("%AAA\n")), 0o600))
	s.Up(lab.Options{Nodes: 2, Encrypt: true, Nodefile: marked(secretNodefile),
		Cluster: marked("acme https://ann:%@127.0.0.1:1/dir?token=%\n") +
			"acme_eab kid " + token + " ann@a.example\nacme_dns unused.test {\ncloudflare " + token + "\n}\n" +
			"acme_dns a.example {\nserver 127.0.0.1:1\nkey " + key + "\n}"})
	must(t, os.Chmod(s.Lab.Node(1).Dir, 0o755)) // as /run/nodenet is
	// Without Nomad this makes the status red, so the lab must be up first.
	t.Setenv("NOMAD_TOKEN", marker)
	t.Setenv("NOMAD_ADDR", marked("http://ann:%@127.0.0.1:1"))
	must(t, s.Lab.Kill(t.Context(), "node2", syscall.SIGTERM))
	must(t, s.Lab.Start(t.Context(), "node2"))
	s.Until("node1", "nodectl status --node node2", `query Nomad`)
	s.secrets = append(s.secrets, s.read(filepath.Join(s.Lab.Node(1).Dir, "state", "cluster.secret")),
		s.Match(s.Run("node1", "nodectl token -o json"), `"token": "(.+)"`),
		s.Match(s.Run("node1", "nodectl device add phone --network pods"), `^PrivateKey = (.+)`))

	s.File("objects", marked(secretObjects))
	s.in("apply", s.Run("node1", "nodectl apply -f objects -o json"))
	// A runtime passes on labels that nodectl refuses.
	_, err := s.Lab.Attach(t.Context(), 1, lab.WorkloadOptions{Name: "app", Labels: map[string]string{
		"app": "web", "nodenet.io/service": "shop:80", "nodenet.io/ingress": "shop.example",
		"nodenet.io/service-check":                   marked("http /?k=%"),
		"nodenet.io/ingress-user":                    marked("ann:HASH"),
		"nodenet.io/ingress-request-header":          marked("X-Key %"),
		"nodenet.io/ingress-replace-prefix":          marked("/%"),
		"nodenet.io/ingres-request-headers":          marked("X-Key %"),
		"nodenet.ingress.replace_prefix":             marked("/%"),
		marked("nodenet.io/user: ann:%"):             "",
		"traefik.http.middlewares.a.basicauth.users": marked("ann:{SHA}%"),
		"database":      marked("postgres://ann:%@db/shop"),
		"caddy.tls.dns": "cloudflare " + foreignMarker,
	}})
	must(t, err)

	must(t, s.Lab.Cut("node1", "node2", false))
	for _, node := range []string{"node1", "node2"} {
		s.Run(node, marked("nodectl ingress add lost.example web --user ann:HASH --request-header 'X-Key %"+node+"'"))
		s.Run(node, marked("nodectl dns upstream set https://127.0.0.1:1/%"+node+" --domain doh.example"))
		s.Run(node, marked("nodectl dns blocklist add http://%@127.0.0.1:1/list?id=%"+node+" --name paid"))
		s.Run(node, marked("nodectl service add lost --vip none --port 80 --check 'exec /bin/check %"+node+"'"))
	}
	must(t, s.Lab.Heal("node1", "node2"))
	s.Until("node1", "sh -c 'nodectl conflicts; nodectl conflicts --node node2'", `"lost\.example"`, `"lost"`, `service differs`)
	s.Until("node1", "nodectl service show web", `GET http`)
}

// mistakes searches the errors that quote their input.
func (s *search) mistakes() {
	for _, args := range []string{
		"ingress add b.example web --request-header X-Key:%", "ingress add b.example web --request-header X-Key %",
		"ingress add b.example web --request-header '“X-Key %”'", "ingress add b.example web --user 'ann %'",
		"ingress add b.example web --replace-prefix '/a %'", "ingress add b.example web --replace-prefix '/%;'",
		"ingress add b.example --redirect https://ann:%@c.example", "ingress add b.example web --forward-auth web?k=%",
		"service add b --port 80 --check 'http up?k=%'", "service add b --port 80 --check 'exec /bin/check' %",
		"dns upstream set quic://127.0.0.1/%", "dns blocklist add ftp://%@127.0.0.1/?id=%", "dns blocklist rm http://%@a/?b=%",
		"attach --mode host --label nodenet.io/ingress-user:%", "attach --mode host --label db.password='%;'",
	} {
		s.Want(s.try("nodectl "+marked(args)), `^nodectl: `)
	}
	for _, text := range []string{
		"ingress b.example web\nrequest_header X-Key %", "owner a\nuser ann:%", "ingress b.example web {\nuser ann:\nHASH\n}",
		"ingress b.example web {\nrequest_header X-Key=%\nrequest_heder X-Key %\n}", "cluster {\nsecret %\n}",
		"dns_blocklist a {\nsource ftp://%@a/?b=%\n}", "dns_upstream . {\nserver quic://a/%\n}",
		"ingress b.example web { request_header X-Key %#1% }", "service b {\ncheck exec \"check %\"\n}",
		". {\nforward . http://a.example/%\n}", ". {\nforward . https://a.example/%;\n}", ". {\nforward https://a.example/% ::1\n}",
		". {\ntsig {\nsecret %== a.\nsecret a %!\n}\n}", ". {\ntsig {\nsecret a\n%\n}\n}", "secret a %==", ". {\ntsig secret a %\n}",
	} {
		s.File("wrong", marked(text)+"\n")
		s.Want(s.try("nodectl diff -f wrong")+s.try("nodectl check --strict wrong"), `^nodectl: `)
	}
}

func (s *search) pages() {
	base := openPage(s.Scenario)
	all := s.in("the page", allPages(s.Scenario, base))
	s.Want(all, `nodenet.io/ingress-user=`, `"explain":"route/a.example"`)
	for _, guess := range []string{marker, foreignMarker} {
		s.Reject(s.Run("node1", "curl -sSf "+base+"page?view=search&q="+guess), `"ref":`)
	}
}

// routes reads each route as another user, and as another node.
func (s *search) routes() {
	socket, all := s.Lab.Node(1).Socket, ""
	for _, path := range after("route GET ", routes(s.Scenario, nil)) {
		path += "?name=web.default&to=a.example&url=https://a.example/x"
		all += s.try(asNobody + "curl -sS --unix-socket " + strings.TrimSuffix(socket, ".sock") + "-ro.sock http://nodenet" + path)
		_, out, err := call(s.T().Context(), s.Scenario, "GET /v1/forward?node=node2&method=GET&path="+url.QueryEscape(path), "")
		must(s.T(), err)
		s.in("forwarded "+path, out)
	}
	s.Want(all, `"users":\["ann"\]`, `"name":"Authorization","value":"\(hidden\)"`)
}

func (s *search) whatRootKeeps() {
	for _, args := range []string{"export", "ingress show a.example", "ingress trace a.example", "ingress ls -o json",
		"endpoints -o json", "service show web -o json", "conflicts -o json"} {
		out, _ := s.Exec("node1", "nodectl "+args) // the route has no ready backend
		s.Want(out, marker)
	}
	s.Until("node2", "nodectl endpoints", `caddy.tls.dns=cloudflare `+foreignMarker)
	s.Want(s.try(asNobody+"nodectl endpoints"), `app=web,caddy.tls.dns=\(hidden\),`)
	s.Shell("node1", "nodectl export >exported; nodectl diff -f exported")

	s.File("changed", strings.ReplaceAll(marked(strings.ReplaceAll(secretObjects, "%", "%2")), "01234", "43210"))
	s.try("nodectl diff -f changed -o json")
	s.Want(s.try("nodectl diff -f changed"), `^\+ +path`, `^\+ +user`, `^\+ +request_header`, `^\+ +response_header`,
		`^\+ +replace_prefix`, `^\+ +forward_auth`)
	s.File("masked", s.Run("node1", asNobody+"nodectl ingress show differs.example"))
	s.Want(s.try("nodectl diff -f masked"), `is a placeholder`)
}

var (
	// notRun work on the machine's files and processes, or do not end.
	notRun = regexp.MustCompile(`^(run|init|join|cleanup|cni|lab|exec|capture|ui|runtime|dns host-setup|snapshot restore)\b`)
	// notAsRoot are meant to show secrets to root, or would take away what was planted.
	notAsRoot = regexp.MustCompile(`^(export|leave|ingress (show|trace|add|rm)|service (add|rm)|node (forget|drain)|` +
		`secret rotate|encryption o|firewall integrate)`)
	listsLabels = regexp.MustCompile(`^(endpoints|network show)$`)
)

// commands runs each command of the help: as another user, and as root.
func (s *search) commands() {
	arguments := sample.Commands("snapshot", "objects")
	maps.Copy(arguments, map[string]string{"check": filepath.Join(s.Lab.Node(1).Dir, "Nodefile"),
		"dns query": webName, "dns trace": webName, "dns wait": webName + " --timeout 1s"})
	for _, name := range after("command nodectl ", help(s.Scenario, "nodectl")) {
		if strings.Contains(name, ":") || notRun.MatchString(name) {
			continue
		}
		command := "nodectl " + name + " " + arguments[name]
		s.try(asNobody + command)
		if name != "check" { // it prints the caller's own file
			s.try(asNobody + command + " -o json")
		}
		if !notAsRoot.MatchString(name) {
			out, _ := s.Exec("node1", command)
			if listsLabels.MatchString(name) {
				out = strings.ReplaceAll(out, foreignMarker, "")
			}
			s.in(command, out)
		}
	}
	for _, args := range []string{"status --all", "doctor --all", "explain a.example", "conflicts --node node2 -o json"} {
		s.try("nodectl " + args)
	}
}

// files checks that only root can read what the daemons store.
func (s *search) files() {
	for _, n := range []*lab.Node{s.Lab.Node(1), s.Lab.Node(2)} {
		seen := 0
		must(s.T(), filepath.WalkDir(filepath.Join(n.Dir, "state"), func(path string, d fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			info, err := d.Info()
			if os.IsNotExist(err) {
				return nil // a temporary file
			}
			if err == nil && info.Mode().Perm()&0o077 != 0 {
				s.T().Errorf("%s has mode %v", path, info.Mode())
			}
			seen++
			return err
		}))
		if seen < 5 {
			s.T().Errorf("the state directory of %s has only %d files", n.Name, seen)
		}
	}
}
