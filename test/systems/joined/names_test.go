package joined

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/test/harness/servers"
)

var (
	namesSeed     = flag.Uint64("seed", 1, "of the containers and changes in TestSystemNames")
	namesPatience = flag.Duration("settle", servers.Soon, "how long TestSystemNames waits for a change to apply")
)

// searchingHost has the search domain corp in its resolv.conf, which its workloads inherit.
const searchingHost = 1

// nameWalk takes generated containers through their states.
type nameWalk struct {
	nameJudge
	rng   *rand.Rand
	began time.Time
}

// TestSystemNames compares each client's names with a model, while containers change and daemons fail.
func TestSystemNames(t *testing.T) {
	w := &nameWalk{rng: rand.New(rand.NewPCG(*namesSeed, 0)), began: time.Now()}
	w.namesSite = newNamesSite(t, "[ $HOSTNAME != server2 ] || echo search corp >>/etc/resolv.conf")
	w.failedAt = map[string]time.Time{}
	t.Logf("-seed %d", *namesSeed)
	t.Cleanup(w.describe)
	w.populate()
	w.settle("the start")
	w.report("lookups", w.compareLookups())
	w.runningReports()
	w.lanGetsPublicName()

	shopDB := w.named("shop-db-1")
	blogDB := w.named("blog-db-2")
	web1 := w.named("shop-web-1")
	web2 := w.named("shop-web-2")
	w.change(shopDB, "stop", w.stop)
	w.change(blogDB, "stop", w.stop)
	w.change(web1, "make unhealthy", w.toggleHealth)
	w.degradedReports()
	w.wander(3)
	failing := w.rng.Perm(2)
	w.outages(w.hosts[failing[0]])

	w.change(web2, "pause", w.togglePause)
	w.change(web1, "make healthy", w.toggleHealth)
	w.change(shopDB, "start", w.resume)
	w.change(w.named("queue"), "start", w.resume)
	w.change(shopDB, "recreate", w.recreate)
	w.change(w.named("stage-db-2"), "recreate", w.recreate)
	w.wander(4)
	w.outages(w.hosts[failing[1]])

	w.remove(blogDB)
	for range 4 {
		w.remove(w.pickTarget())
	}
	w.remove(shopDB)
	w.report("lookups", w.compareLookups())
}

func (w *nameWalk) named(name string) *workload {
	return w.model.workloads[slices.IndexFunc(w.model.workloads, func(c *workload) bool { return c.name == name })]
}

// report lets the walk continue, since a fault in a transition or an outage leaves the model valid.
func (w *nameWalk) report(when string, err error) {
	w.T().Helper()
	w.T().Logf("%4.1f s: %s", time.Since(w.began).Seconds(), when)
	if err != nil {
		w.T().Errorf("%s: %v", when, err)
	}
}

// settle waits until the whole table holds.
func (w *nameWalk) settle(after string) {
	w.T().Helper()
	w.Eventually("the names after "+after, *namesPatience, w.compare)
}

func (w *nameWalk) describe() {
	if !w.T().Failed() {
		return
	}
	shorten := strings.NewReplacer("--label com.docker.compose.", "", "--network name=", "")
	for _, c := range w.model.workloads {
		command := shorten.Replace(c.createCommand(c.name))
		w.T().Logf("wave %d, server%d, %s, %v: %s", c.wave, c.host+1, c.state, c.addrs, command)
	}
}

func (w *nameWalk) populate() {
	w.addNetwork("com")
	w.lan.Each("for n in control edge blog_default alpha_default beta_default; do docker network create $n; done")
	w.controls = map[*workload]*workload{}
	for i, wave := range generateWaves(w.rng) {
		w.model.workloads = append(w.model.workloads, wave...)
		var started []*workload
		for _, c := range wave {
			if c.name == "queue" { // it owns its name before its first start
				w.hosts[c.host].Run(c.createCommand(c.name))
				c.state = stateCreated
				c.netns.on = w.hosts[c.host]
			} else {
				started = append(started, c)
			}
		}
		w.launch(started...)
		nextSecond := time.After(time.Second) // the age of a pod counts from the end of its second
		w.addControls(wave)
		if i == 0 {
			w.replicasAreNoProblem()
		}
		<-nextSecond
	}
	w.hosts[0].Run("nodectl service add cache.shop --port 80 --backend 10.244.9.8 --vip " + cacheVIP)
	w.model.services = map[string]string{"cache.shop": cacheVIP}
}

// addControls gives each client a container with the same DNS settings and bridge, but without nodenet's networks.
func (w *nameWalk) addControls(wave []*workload) {
	var fresh []*workload
	for _, client := range filterWorkloads(wave, func(c *workload) bool { return c.isClient }) {
		control := &workload{runtime: byDocker, host: client.host, dns: client.dns, search: client.search}
		control.bridge = cmp.Or(client.bridge, "control")
		control.name = fmt.Sprintf("control%d-%s-%s-%s", control.host+1, control.bridge, control.dns, control.search)
		for _, known := range w.controls {
			if known.name == control.name {
				w.controls[client] = known
			}
		}
		if w.controls[client] == nil {
			w.controls[client] = control
			fresh = append(fresh, control)
		}
	}
	w.launch(fresh...)
}

// transition changes a container and the model. It calls passed for each state in between.
type transition func(c *workload, passed func())

func (w *nameWalk) change(target *workload, verb string, apply transition) {
	w.T().Helper()
	what := fmt.Sprintf("%s %s on server%d", verb, target.name, target.host+1)
	watch := w.watch(target)
	defer watch.cancel()
	apply(target, watch.allowCurrent)
	w.Eventually("the names after "+what, *namesPatience, watch.hasSettled)
	w.report(what, watch.stop())
	w.settle(what)
}

func (w *nameWalk) do(c *workload, args string) { w.hosts[c.host].Run(c.command(args + " " + c.name)) }

func (w *nameWalk) stop(c *workload, _ func()) {
	w.do(c, "stop -t 0")
	c.state = stateStopped
}

func (w *nameWalk) resume(c *workload, _ func()) {
	w.do(c, "start")
	w.inspect(c)
}

// recreate takes the steps of Compose.
func (w *nameWalk) recreate(c *workload, passed func()) {
	successor := "0123456789ab_" + c.name
	w.hosts[c.host].Run(c.createCommand(successor))
	w.stop(c, passed)
	passed()
	w.do(c, "rm")
	w.do(c, "rename "+successor)
	w.resume(c, passed)
}

func (w *nameWalk) togglePause(c *workload, _ func()) {
	if c.paused {
		w.do(c, "unpause")
	} else {
		w.do(c, "pause")
	}
	c.paused = !c.paused
}

func (w *nameWalk) toggleHealth(c *workload, _ func()) {
	command := "touch"
	status := "unhealthy"
	if c.unhealthy {
		command = "rm"
		status = "healthy"
	}
	w.hosts[c.host].Run("docker exec " + c.name + " " + command + " /sick")
	w.hosts[c.host].Until("docker inspect -f {{.State.Health.Status}} " + c.name + " | grep -x " + status)
	c.unhealthy = !c.unhealthy
}

// remove is not watched, because the name passes on.
func (w *nameWalk) remove(c *workload) {
	if c.state == stateRunning && c.runtime == byPodman {
		w.stop(c, nil) // rm would wait ten seconds
	}
	w.do(c, "rm -f")
	c.state = stateRemoved
	what := fmt.Sprintf("remove %s on server%d", c.name, c.host+1)
	w.settle(what)
	w.report(what, nil)
}

// pickTarget returns a generated container that has a contested name.
func (w *nameWalk) pickTarget() *workload {
	return pickOne(w.rng, filterWorkloads(w.model.workloads, func(c *workload) bool {
		isGenerated := !slices.Contains([]string{"shop", "blog", "stage"}, c.project)
		return isGenerated && c.state != stateRemoved && slices.ContainsFunc(contestedNames, c.has)
	})...)
}

func (w *nameWalk) wander(steps int) {
	for range steps {
		c := w.pickTarget()
		dice := w.rng.IntN(4)
		switch {
		case c.paused:
			w.change(c, "unpause", w.togglePause)
		case c.project != "" && dice == 0:
			w.change(c, "recreate", w.recreate)
		case c.state != stateRunning:
			w.change(c, "start", w.resume)
		case c.runtime == byDocker && dice == 1:
			w.change(c, "pause", w.togglePause)
		default:
			w.change(c, "stop", w.stop)
		}
	}
}

const daemonPID = "$(systemctl show -P MainPID nodenet)"

// outages repeats no query. The peer is live, so all responses must stay the same.
func (w *nameWalk) outages(on *servers.Server) {
	on.Until("systemctl is-active nodenet-dns-standby")
	w.compareDuring(on, "systemctl restart nodenet")

	on.Run("pid=" + daemonPID + "; kill -KILL $pid; while kill -0 $pid; do sleep 0.01; done")
	w.report(on.Name+" has crashed", w.compare())
	on.Until("systemctl is-active nodenet")
	w.report(on.Name+" has recovered", w.compare())

	frozen := on.Run("echo " + daemonPID)
	on.Run("kill -STOP " + frozen)
	w.report(on.Name+" is frozen", w.compare())
	on.Run("kill -CONT " + frozen + " || true") // on a busy machine, the watchdog comes first
	on.Until("nodectl status")

	w.compareDuring(on, "systemctl stop nodenet")
	w.report(on.Name+" is stopped", w.compare())
	w.report("lookups", w.compareLookups())
	on.Run(crashStandby)
	w.report("its standby has crashed", w.compare())
	w.compareDuring(on, "systemctl start nodenet")
	w.report(on.Name+" is back", w.compare())
}

// compareDuring repeats the whole table until a script has ended.
func (w *nameWalk) compareDuring(on *servers.Server, script string) {
	ended := make(chan error, 1)
	go func() {
		_, err := on.Try(script)
		ended <- err
	}()
	err := w.compare()
	for err == nil && len(ended) == 0 {
		err = w.compare()
	}
	w.check(<-ended)
	w.report(on.Name+"# "+script, err)
}
