package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	wire "github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/lab"
	"nodenet/spec"
	"nodenet/test/harness/paired"
)

const (
	numBlocked  = 1_000_000
	refreshRate = 10_000 // queries a second during a refresh
	refreshTime = 6 * time.Second
)

func blockedName(i int) string { return fmt.Sprintf("ads%d.tracker-%d.com", i%10, i) }

// blockedLines has a line for each blocked name.
func blockedLines(format string) string {
	var text strings.Builder
	for i := range numBlocked {
		fmt.Fprintf(&text, format, blockedName(i))
	}
	return text.String()
}

// homeQuestions: a quarter is for blocked names from all over the list, and the rest for 5000 cached names.
func homeQuestions() workload {
	w := workload{name: "home", records: 100, blocked: 25}
	r := rand.New(rand.NewPCG(5, 6))
	for i := range 1 << 16 {
		if i%4 == 0 {
			w.add(r, blockedName(r.IntN(numBlocked))+".", wire.TypeA)
		} else {
			w.add(r, fmt.Sprintf("www.site-%d.com.", r.IntN(5000)), wire.TypeA)
		}
	}
	return w
}

// expressions are of the kinds that Pi-hole's users write. They match no query.
func expressions() (rules []spec.DNSRule) {
	for i := range 40 {
		for _, form := range []string{`(^|\.)site-%d\.com\.example$`, `^ad([sxv]?[0-9]*|system)%d[_.-]x`,
			`^(.+[_.-])?track(ing|er)?%d[_.-]`, `^[a-z]{7,}%d[0-9]{2}$`, `.*metrics%d.*`} {
			rules = append(rules, spec.DNSRule{Name: "/" + fmt.Sprintf(form, i) + "/"})
		}
	}
	return rules
}

func defaultCache() string {
	text := "cache {\n"
	for _, d := range config.DefaultCache().Block {
		text += d.Name + " " + strings.Join(d.Args, " ") + "\n"
	}
	return text + "}"
}

// blocking measures a whole daemon with a list of a million names. It runs in a lab, so that it changes nothing on
// the host. Packets there pass its nft rules and connection tracking, so Unbound is measured both outside and inside.
func (b *bench) blocking() (err error) {
	ctx, port, list := context.Background(), b.port(), filepath.Join(b.dir, "blocked.hosts")
	if err := conf(list, "%s", blockedLines("0.0.0.0 %s\n")); err != nil {
		return err
	}
	up, err := b.own("upstream", "upstream", clientCore, 0)
	if err != nil {
		return err
	}
	others := []*server{up}
	var daemons []*server
	var labs []*lab.Lab
	defer func() {
		stopAll(others)
		for _, l := range labs {
			err = errors.Join(err, l.Down(ctx))
		}
	}()
	builds := paired.Builds()
	for i, build := range append(builds, builds[0]) {
		cache := defaultCache()
		if build.Program("nodectl") != "" {
			cache = "cache 3600"
		}
		text := fmt.Sprintf(nodefile, port, "bind 127.0.0.1\nblocklist\n"+cache, up.port)
		l, d, err := daemonInLab(i, build, port, text)
		if err != nil {
			return err
		}
		labs = append(labs, l)
		daemons = append(daemons, d)
		var rules []spec.DNSRule
		if i == len(builds) {
			d.name = "nodenet with 200 regular expressions"
			rules = expressions()
		}
		if err := errors.Join(subscribe(l.Node(1), list, rules), d.moveTo(serverCore)); err != nil {
			return err
		}
	}
	ours := daemons[0]
	client := labs[0].Node(1).Client()
	defer client.Close()
	inLab := func(s, beside *server, name string, core int) (*server, error) { // starts a copy of a running server
		s, err := startIn(beside.netns, name, s.dir, s.port, core, s.cmd.Args...)
		if err == nil {
			others = append(others, s)
		}
		return s, err
	}
	for _, d := range daemons {
		if _, err := inLab(up, d, "upstream of "+d.name, clientCore); err != nil {
			return err
		}
	}
	for _, p := range blockingPeers(list) {
		s, err := p.launch(b.dir, b.port(), up.port)
		if s == nil {
			return errors.Join(err, fmt.Errorf("%s is needed: run .ci/deps-bench", p.name))
		}
		others = append(others, s)
	}
	unbound := others[len(others)-2]
	dnsmasq := others[len(others)-1]
	w := homeQuestions()
	inside, err := inLab(unbound, ours, "unbound behind the same nft rules", serverCore)
	if err != nil {
		return err
	}
	if err := b.blockingRate(w, append(daemons, unbound, inside)...); err != nil {
		return err
	}
	memory := func(when, field string) {
		mib, theirs := ours.statusMiB(field), dnsmasq.statusMiB(field)
		b.add("memory, a million blocked names, "+when+", beside dnsmasq", fmt.Sprintf("%.0f MiB", mib),
			fmt.Sprintf("%.0f MiB", theirs), mib/theirs)
	}
	memory("in use", "VmRSS:")
	if err := b.refreshLoss(ours, client, list, w); err != nil {
		return err
	}
	if err := errors.Join(dnsmasq.cmd.Process.Signal(syscall.SIGHUP), dnsmasq.wait()); err != nil {
		return err
	}
	memory("after a refresh", "VmRSS:")
	memory("peak", "VmHWM:")
	return nil
}

// daemonInLab starts the i-th lab, with one node that serves DNS on a port. The caller takes the lab down.
func daemonInLab(i int, build paired.Build, port int, nodefile string) (*lab.Lab, *server, error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, nil, err
	}
	l, err := lab.Up(context.Background(), lab.Options{Name: fmt.Sprint("benchdns", i), Nodes: 1, Nodefile: nodefile,
		Binary: cmp.Or(build.Program("nodectl"), filepath.Join(filepath.Dir(exe), "nodectl"))})
	if err != nil {
		return nil, nil, err
	}
	return l, &server{name: build.Name, port: port, pid: l.Node(1).Proc.PID, netns: l.Node(1).Netns}, nil
}

// subscribe gives a node the list and the rules, and waits until it blocks its names.
func subscribe(node *lab.Node, list string, rules []spec.DNSRule) error {
	client := node.Client()
	defer client.Close()
	change := api.DNSChange{Put: spec.DNSSettings{Blocklists: []spec.Blocklist{{Source: list}}, Rules: rules}}
	if _, err := client.ChangeDNS(context.Background(), change); err != nil {
		return err
	}
	return refresh(client, numBlocked)
}

func blockingPeers(list string) []peer {
	unbound, dnsmasq := peers()[2], peers()[3]
	unbound.write = func(dir string, port, up int) error {
		return unboundConf(dir, port, up, blockedLines("  local-zone: \"%s.\" always_null\n"))
	}
	dnsmasq.write = func(dir string, _, _ int) error {
		os.Remove(dir + "/hosts") // of an earlier measurement
		return os.Symlink(list, dir+"/hosts")
	}
	return []peer{unbound, dnsmasq}
}

func (b *bench) blockingRate(w workload, servers ...*server) error {
	for _, s := range servers { // fill the caches, however long that takes
		err := s.beside(func() error {
			_, err := saturate(s.port, w, new(int), time.Minute, len(w.packets))
			return err
		})
		if err != nil {
			return err
		}
	}
	got, err := b.compete(servers, func(*server) (workload, int) { return w, 0 })
	for _, s := range servers[1:] {
		b.addRates("a million blocked names and statistics, beside "+s.name, got["nodenet"], got[s.name])
	}
	return err
}

// refreshLoss replaces the list under a steady load.
func (b *bench) refreshLoss(ours *server, client *api.Client, list string, w workload) error {
	if err := conf(list+".new", "0.0.0.0 one.more.com\n%s", blockedLines("0.0.0.0 %s\n")); err != nil {
		return err
	}
	done := make(chan error, 1)
	time.AfterFunc(refreshTime/12, func() { done <- errors.Join(os.Rename(list+".new", list), refresh(client, numBlocked+1)) })
	return ours.beside(func() error {
		p, err := paced(ours.port, w, refreshRate, refreshTime)
		if len(done) == 0 {
			err = errors.Join(err, errors.New("the refresh outlasted the load"))
		}
		b.rows = append(b.rows, row{figure: "queries lost during a refresh",
			ours: fmt.Sprintf("%d of %d, the slowest in %.0f ms", p.lost+p.failed, p.lost+p.answers, at(p.took, 1)/1000)})
		return errors.Join(err, <-done, p.check(w))
	})
}

func refresh(client *api.Client, entries int) error {
	got, err := api.Post[[]api.NodeBlocklists](context.Background(), client, api.PathBlocklistRefresh,
		api.BlocklistRefresh{})
	if err == nil && (len(got) != 1 || len(got[0].Lists) != 1 || got[0].Lists[0].Entries != entries) {
		return fmt.Errorf("refresh: %+v, want %d entries", got, entries)
	}
	return err
}

// moveTo binds all threads of a running server to a core.
func (s *server) moveTo(core int) error {
	var set unix.CPUSet
	set.Set(core)
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", s.pid))
	for _, t := range threads {
		id, _ := strconv.Atoi(t.Name())
		if e := unix.SchedSetaffinity(id, &set); !errors.Is(e, unix.ESRCH) {
			err = errors.Join(err, e)
		}
	}
	return err
}
