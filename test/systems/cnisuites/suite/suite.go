// Package suite builds the test suites of the reference CNI plugins with nodectl in the plugins' place, and runs them.
package suite

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

const module = "github.com/containernetworking/plugins@v1.10.0"

// Suite is that of one plugin.
type Suite struct {
	Plugin string
	dir    string // of its package
	file   string // with the verbs
	// Where the suite looks at how the reference plugin does a thing, and not at what it does:
	// expressions, and what to write instead.
	adapt []string
}

// HostLocal and Bridge are the plugins that nodectl can take the place of.
var (
	HostLocal = Suite{"host-local", "plugins/ipam/host-local", "main.go", []string{
		// The contents of its files.
		`(?m)^\t+contents, err :?= os\.ReadFile\(.*\)\n\t+Expect\(err\).*\n\t+Expect\(string\(contents\)\).*\n`, ``,
		`(?m)^\t+lastFilePath\d := .*\n`, ``,
		`HavePrefix\("failed to allocate all requested IPs: 10.1.2."\)`, `ContainSubstring("address 10.1.2.")`, // the words
	}}
	Bridge = Suite{"bridge", "plugins/main/bridge", "bridge.go", []string{
		`HavePrefix\("veth"\)`, `HavePrefix("ve")`, // the name of the host's end
		`Expect\(addrs\)\.ToNot\(BeEmpty\(\)\)`, ``, // the link-local address of a bridge that only connects
		`Expect\(links\)\.To\(HaveLen\(3\)\)`, `Expect(links).To(HaveLen(4))`, // the bridge of network pods
		// The gateway of a VLAN: the reference plugin has it on a veth pair, whose other end is the bridge's port in
		// that VLAN, and nodenet on a VLAN link, for which the bridge itself is in it.
		`Expect\(vlanLink\)\.To\(BeAssignableToTypeOf\(&netlink\.Veth\{\}\)\)`, `Expect(vlanLink).To(BeAssignableToTypeOf(&netlink.Vlan{}))`,
		`netlink\.LinkByIndex\(vlanLink\.Attrs\(\)\.Index - 1\)`, `netlink.LinkByIndex(vlanLink.Attrs().ParentIndex)`,
	}}
)

//go:embed testdata/shim.go
var shim []byte

// Build compiles the suite into a directory, with a link to nodectl under the plugin's name. It needs the module, and src
// for its sources.
func (s *Suite) Build(src, to, nodectl string) error {
	cmd := exec.Command("go", "mod", "download", "-json", module)
	cmd.Dir = src
	var got struct{ Dir string }
	if out, err := cmd.Output(); err != nil || json.Unmarshal(out, &got) != nil {
		return fmt.Errorf("download %s: %w\n%s", module, err, out)
	}
	all := filepath.Join(src, s.Plugin)
	if err := run(src, "cp", "-r", "--no-preserve=mode", got.Dir, all); err != nil {
		return err
	}
	pkg := filepath.Join(all, s.dir)
	// The verbs of the plugin give way to ours.
	if err := rewrite(filepath.Join(pkg, s.file), `(?m)^func cmd(Add|Del|Check|GC)\(`, "func old$1("); err != nil {
		return err
	}
	tests, err := filepath.Glob(pkg + "/*_test.go")
	if err != nil {
		return err
	}
	for i := 0; i < len(s.adapt); i += 2 {
		for _, file := range tests {
			if err := rewrite(file, s.adapt[i], s.adapt[i+1]); err != nil {
				return err
			}
		}
	}
	if err := os.WriteFile(filepath.Join(pkg, "shim.go"), shim, 0o644); err != nil {
		return err
	}
	if err := run(pkg, "go", "test", "-vet=off", "-c", "-o", filepath.Join(to, s.Plugin+".test")); err != nil {
		return err
	}
	return os.Symlink(nodectl, filepath.Join(to, s.Plugin))
}

// Result is what a suite says at its end.
type Result struct {
	Passed, Failed int
	Output         string
}

// Failures are the names of the cases that failed.
func (r *Result) Failures() string {
	return strings.Join(regexp.MustCompile(`(?m)^ *\[FAIL\].*$`).FindAllString(r.Output, -1), "\n")
}

// Run runs a suite that Build has put into a directory. Leftovers of its cases end with its namespaces. With
// CNI_SUITES_LOG it writes its output to the file of that name with that of the plugin behind it.
func (s *Suite) Run(dir, tmp string, args ...string) (r Result, err error) {
	cmd := exec.Command("unshare", append([]string{"-n", "-m", "sh", "-c", "mkdir -p /run/netns && mount -t tmpfs none /run/netns && " +
		`exec "$@"`, "sh", filepath.Join(dir, s.Plugin+".test"), "-ginkgo.no-color"}, args...)...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "PLUGIN="+filepath.Join(dir, s.Plugin), "TMPDIR="+tmp)
	out, _ := cmd.CombinedOutput() // it fails as long as one case does
	r.Output = string(out)
	if file := os.Getenv("CNI_SUITES_LOG"); file != "" {
		_ = os.WriteFile(file+"."+s.Plugin, out, 0o644)
	}
	m := regexp.MustCompile(`(\d+) Passed \| (\d+) Failed`).FindStringSubmatch(r.Output)
	if m == nil {
		return r, fmt.Errorf("no result:\n%s", out)
	}
	r.Passed, _ = strconv.Atoi(m[1])
	r.Failed, _ = strconv.Atoi(m[2])
	fmt.Printf("%s: %d of %d cases of the reference suite pass\n", s.Plugin, r.Passed, r.Passed+r.Failed)
	return r, nil
}

func rewrite(file, old, now string) error {
	b, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return os.WriteFile(file, regexp.MustCompile(old).ReplaceAll(b, []byte(now)), 0o644)
}

func run(dir string, argv ...string) error {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", strings.Join(argv, " "), err, out)
	}
	return nil
}
