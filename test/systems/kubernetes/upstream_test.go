package kubernetes

import (
	_ "embed"
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"nodenet/test/harness/kube"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

var (
	focus = flag.String("focus", `\[sig-network\]`, "the upstream tests to run, as a regular expression")
	peer  = flag.Bool("peer", false, "run them against kube-proxy and CoreDNS instead, with the exceptions")
	//go:embed exceptions.txt
	exceptions string
	//go:embed images.sh
	imagesScript string
)

// built has the programs of .ci/kubernetes-tests.
const built = "/var/cache/nodenet-test/kubernetes-tests"

// excepted returns the patterns of exceptions.txt.
func excepted() (patterns []string) {
	for line := range strings.Lines(exceptions) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			patterns = append(patterns, line)
		}
	}
	return patterns
}

// The network tests of Kubernetes run from another machine of the LAN.
func TestSystemUpstream(t *testing.T) {
	needs.System(t, built)
	s := scenario.New(t)
	c := kube.Boot(s, servers.Package(t), kube.Options{Nodes: 2, DualStack: true, OwnRanges: *peer, Proxy: "nftables"})
	images, err := exec.Command(filepath.Join(built, "e2e.test"), "-list-images").Output()
	if err != nil {
		t.Fatal(err)
	}
	c.Write("images", string(images))
	c.Put("image.tar", filepath.Join(built, "image.tar"))
	c.Each(kube.ImageScript + imagesScript)
	skip := strings.Join(excepted(), "|")
	if *peer {
		c.StartPeer()
		skip = `\[Disruptive\]`
	} else {
		c.SetUp("--pool 192.168.1.200-192.168.1.239")
	}
	kubeconfig := c.Write("kubeconfig", c.Control.Run("cat .kube/config"))
	// The tests take a client in the nodes' /16 for a node, and one of them makes 203.0.113.0/24 a range of Services.
	if out, err := c.Client("sh", "-ec", `ip addr add 198.51.100.1/32 dev br0; sysctl -qw net.ipv4.conf.br0.arp_announce=2
		ip route add 192.168.1.192/26 dev br0 src 198.51.100.1`).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	// The policy tests saturate two cores. A pod without a readiness probe is then ready for seconds before it listens,
	// which the tests of rolling updates count as errors.
	results := map[string]result{}
	for _, labels := range []string{"!/NetworkPolicy/", "/NetworkPolicy/"} {
		report := filepath.Join(t.TempDir(), "report.json")
		run := c.Client(filepath.Join(built, "ginkgo"), "--procs=8", "--no-color", "--silence-skips", "--timeout=1h",
			"--json-report="+report, "--focus="+*focus, "--skip="+skip, "--label-filter="+labels,
			filepath.Join(built, "e2e.test"), "--", "--kubeconfig="+kubeconfig, "--provider=skeleton", "--num-nodes=2",
			"--disable-log-dump", "--dump-logs-on-failure=false")
		run.Env = append(os.Environ(), "PATH="+kube.Programs+":"+os.Getenv("PATH"))
		run.Stdout = t.Output()
		run.Stderr = t.Output()
		if err := run.Run(); err != nil {
			t.Errorf("ginkgo: %v", err)
		}
		readReport(t, report, results)
	}
	checkResults(t, results, regexp.MustCompile(skip))
}

// result is that of one upstream test.
type result struct {
	State   string
	Failure struct{ Message string }
}

// readReport adds the results of a run, by the tests' names.
func readReport(t *testing.T, path string, results map[string]result) {
	var suites []struct {
		SpecReports []struct {
			ContainerHierarchyTexts []string
			LeafNodeText            string
			result
		}
	}
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &suites)
	}
	if err != nil || len(suites) != 1 {
		t.Fatalf("read ginkgo's report: %v", err)
	}
	for _, spec := range suites[0].SpecReports {
		name := strings.Join(append(spec.ContainerHierarchyTexts, spec.LeafNodeText), " ")
		if _, known := results[name]; !known || spec.State != "skipped" {
			results[name] = spec.result
		}
	}
}

// checkResults fails for each test in focus that has neither passed nor an exception. Tests skip themselves silently.
func checkResults(t *testing.T, results map[string]result, skip *regexp.Regexp) {
	var passed, left []string
	inFocus := regexp.MustCompile(*focus)
	for name, spec := range results {
		switch {
		case !inFocus.MatchString(name):
		case spec.State == "passed":
			passed = append(passed, name)
		case skip.MatchString(name) && !strings.Contains(name, "[Conformance]"):
			left = append(left, name)
		default:
			t.Errorf("%s: %s: %.200s", name, spec.State, spec.Failure.Message)
		}
	}
	with := func(tag string) int {
		return len(slices.DeleteFunc(slices.Clone(passed), func(name string) bool { return !strings.Contains(name, tag) }))
	}
	t.Logf("%d passed, among them %d of conformance and %d of NetworkPolicy; %d exceptions", len(passed),
		with("[Conformance]"), with("[Feature:NetworkPolicy]"), len(left))
	if len(passed) == 0 {
		t.Error("no test has passed")
	}
}
