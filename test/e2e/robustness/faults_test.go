package robustness

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/test/harness/scenario"
)

// fault disturbs the cluster, runs operations, and ends the disturbance.
type fault struct {
	name     string
	run      func(round)
	commands []string // that it runs and no generator has
	leaves   []aftermath
}

var faults = []fault{
	{name: "none", run: func(r round) { r.operate(2*pairs, conditions{}) }},
	{name: "crash", leaves: []aftermath{flapping}, run: round.crash},
	{name: "down", leaves: []aftermath{flapping}, run: round.down},
	{name: "freeze", leaves: []aftermath{flapping}, run: round.freeze},
	{name: "starvation", leaves: []aftermath{flapping}, run: round.starve},
	{name: "short partition", leaves: brokenPath, run: round.shortPartition},
	{name: "long partition", leaves: brokenPath, run: round.longPartition},
	{name: "one-way loss", leaves: brokenPath, run: round.oneWay},
	{name: "firewall flush", run: round.flush},
	{name: "full disk", leaves: []aftermath{flapping}, run: round.fullDisk},
	{name: "silent backend", run: round.silentBackend},
	{name: "snapshot", leaves: []aftermath{flapping}, run: round.restore,
		commands: []string{"snapshot save", "snapshot restore"}},
	{name: "leave", leaves: []aftermath{refusal}, run: round.leave,
		commands: []string{"leave", "cleanup", "token revoke", "join"}},
	{name: "lost node", leaves: []aftermath{refusal}, run: round.lose,
		commands: []string{"node forget"}},
	{name: "new secret", run: func(r round) { r.during("secret rotate") }, commands: []string{"secret rotate"}},
	{name: "encryption", run: round.switchEncryption, commands: []string{"encryption on", "encryption off"}},
}

// pairs is the usual number of pairs of operations in a round.
const pairs = 10

func (r round) kill() {
	r.note("kill -9 node%d", r.victim)
	r.must(r.Lab.Kill(r.t.Context(), nodeName(r.victim), unix.SIGKILL))
}

func (r round) start() {
	r.note("start node%d", r.victim)
	r.must(r.Lab.Start(r.t.Context(), nodeName(r.victim)))
}

// awaitDeath waits until all others take the victim for dead.
func (r round) awaitDeath() {
	for _, node := range r.nodes {
		if node != r.victim {
			r.eventually(patience, func() error { return r.sees(node, r.victim) })
			r.reports(node, "peer-down")
		}
	}
}

// beside runs operations while disturb runs.
func (r round) beside(under conditions, disturb func() error) {
	done := make(chan error, 1)
	go func() { done <- disturb(); close(done) }()
	defer func() { <-done }()
	r.operate(pairs, under)
	r.must(<-done)
}

// crash kills a daemon in the middle of operations.
func (r round) crash() {
	delay := time.Duration(r.IntN(500)) * time.Millisecond
	r.beside(conditions{crashing: r.victim}, func() error {
		time.Sleep(delay)
		r.note("kill -9 and start node%d", r.victim)
		ctx, name := r.t.Context(), nodeName(r.victim)
		return errors.Join(r.Lab.Kill(ctx, name, unix.SIGKILL), r.Lab.Start(ctx, name))
	})
}

// down demands that all operations work without any one node.
func (r round) down() {
	r.kill()
	r.awaitDeath()
	r.operate(pairs, conditions{down: r.victim})
	r.start()
}

func (r round) freeze() {
	pid := r.Lab.Node(r.victim).Proc.PID
	r.must(unix.Kill(pid, unix.SIGSTOP))
	r.operate(pairs, conditions{down: r.victim, split: true})
	r.must(unix.Kill(pid, unix.SIGCONT))
}

func (r round) starve() {
	defer scenario.Throttle(r.Lab.Node(r.victim).Proc.PID)()
	r.operate(pairs/2, conditions{split: true})
}

func (r round) cut(side []int, oneWay bool) {
	r.note("cut off nodes %v", side)
	for _, from := range side {
		for _, to := range r.nodes {
			if !slices.Contains(side, to) {
				r.must(r.Lab.Cut(nodeName(from), nodeName(to), oneWay))
			}
		}
	}
}

func (r round) heal() {
	r.note("heal")
	r.must(r.Lab.Heal("", ""))
}

// shortPartition writes before the nodes have noticed the partition.
func (r round) shortPartition() {
	side := []int{r.victim, r.other}
	r.cut(side, false)
	r.operate(pairs, conditions{cutOff: side, split: true})
	r.heal()
}

func (r round) longPartition() {
	side := []int{r.victim}
	r.cut(side, false)
	r.awaitDeath()
	r.reports(r.victim, "no-peers", "majority-lost")
	r.operate(pairs, conditions{cutOff: side, split: true})
	r.perform(conditions{}, operation{node: r.victim, cmdline: "nodectl wait --for majority --timeout 500ms",
		invalid: true, refusal: "exit status 1"})
	r.nodectl(r.other, "wait --for majority")
	r.heal()
}

func (r round) oneWay() {
	r.cut([]int{r.victim}, true)
	r.operate(pairs, conditions{split: true})
	r.heal()
}

func (r round) flush() {
	r.beside(conditions{}, func() error {
		_, err := r.try(r.victim, patience, "nft flush ruleset", "")
		return err
	})
}

// fullDisk ends with a crash, which loses what was acknowledged but not saved.
func (r round) fullDisk() {
	makeRoom := r.FillDisk(r.disks[r.victim])
	// The state file has free pages, which these names use up.
	ballast := operation{node: r.other, cmdline: "nodectl apply -f ballast --prune --force"}
	text := "owner ballast\n"
	for i := range 300 {
		text += fmt.Sprintf("name ballast%d.example.com 192.0.2.1\n", i)
	}
	r.File("ballast", text)
	r.perform(conditions{}, ballast)
	r.operate(pairs, conditions{diskFull: r.victim})
	r.reports(r.victim, "disk-failed")
	r.kill()
	makeRoom()
	r.start()
	r.File("ballast", "owner ballast\n")
	r.perform(conditions{}, ballast)
}

// hanging is when a connection counts as hung. By then Linux has repeated its SYN at least four times.
const hanging = 25 * time.Second

// silentBackend removes a backend that has not responded to some SYNs. Those connections must not hang.
func (r round) silentBackend() {
	r.perform(conditions{}, r.attach(r.victim, "silent", serviceLabels(probe)))
	r.verify()
	backend, client := r.find(r.victim, "silent"), r.find(r.other, probe)
	r.Run(scenario.Machine, fmt.Sprintf("ip -n %s route add blackhole %s", backend.name, client.addrs[0]))
	var service api.Service
	r.must(r.query(r.other, "service show "+probe, &service))
	results := make(chan error, 30)
	for range cap(results) {
		go func() { _, err := fetch(client.netns(), at(service.VIP, port), "", hanging); results <- err }()
	}
	for i := range cap(results) {
		if err := <-results; os.IsTimeout(err) {
			r.must(violated(backend.name, "a connection hangs on the removed backend %s: %v", backend.name, err))
		}
		if i == 0 {
			r.perform(conditions{}, r.detach(backend))
		}
	}
}

// files returns the flags of commands that work without the victim's daemon.
func (r round) files() string {
	return fmt.Sprintf(" --config %s/Nodefile --state %s", r.Lab.Node(r.victim).Dir, r.disks[r.victim])
}

func (r round) restore() {
	file := fmt.Sprintf("snapshot%d", r.step)
	r.nodectl(r.victim, "snapshot save "+file)
	r.operate(pairs, conditions{})
	r.converge() // a write that only the victim has would be lost with its state
	r.kill()
	r.nodectl(r.victim, "snapshot restore "+file+r.files())
	r.start()
}

// retire notes the victim as a former member.
func (r round) retire() {
	var status api.Status
	r.must(r.query(r.victim, "status", &status))
	r.former = append(r.former, status.NodeID)
}

func (r round) leave() {
	r.retire()
	r.perform(conditions{}, r.lease(r.victim))
	r.vacate(r.victim, machine)
	r.perform(conditions{}, operation{node: r.victim, cmdline: "nodectl leave --yes",
		invalid: true, refusal: machine})
	for _, w := range r.workloads {
		if w.node == r.victim {
			r.perform(conditions{}, r.detach(w))
		}
	}
	undo := r.entrustVault()
	r.nodectl(r.victim, "leave --yes")
	r.eventually(patience, func() error {
		if r.Lab.Node(r.victim).Proc.Alive() {
			return errors.New("the daemon still runs after `leave`")
		}
		return nil
	})
	undo()
	r.replace()
}

// lose replaces a node that fails for good, with its workloads. Its last write must outlive it.
func (r round) lose() {
	r.retire()
	undo := r.entrustVault()
	last := put(object{"name", fmt.Sprintf("last%d.example.com", r.step)}, "A 192.0.2.1")
	r.nodectl(r.victim, "name add --wait majority "+last.name+" 192.0.2.1", last)
	r.kill()
	r.awaitDeath()
	var gone []write
	var devices []object
	for _, o := range r.agreed.sorted() {
		here := slices.Contains(r.agreed[o], nodeName(r.victim))
		if o.kind == "device" && here {
			devices = append(devices, o)
		} else if here || o.kind == "publish" && strings.HasPrefix(o.name, nodeName(r.victim)) {
			gone = append(gone, remove(o))
		}
	}
	r.nodectl(r.other, "node forget --quarantine 1s "+nodeName(r.victim), gone...)
	for _, o := range devices { // before that, the command fails because the dead node does not confirm it
		r.nodectl(r.other, "device rm "+o.name, remove(o))
	}
	undo()
	r.replace()
}

// replace lets a new node join in the victim's place.
func (r round) replace() {
	for _, w := range r.workloads {
		if w.node == r.victim {
			r.destroy(w)
		}
	}
	r.nodectl(r.victim, "cleanup"+r.files(), remove(object{"drain", nodeName(r.victim)}))
	r.Run(scenario.Machine, "find "+r.disks[r.victim]+" -mindepth 1 -delete")
	var revoked, valid api.Token
	r.must(errors.Join(r.query(r.other, "token", &revoked), r.query(r.other, "token", &valid)))
	r.nodectl(r.other, "token revoke "+revoked.ID)
	join := operation{node: r.victim, cmdline: "nodectl join -" + r.files()}
	refused := join.reading(revoked.Token).unless("token")
	refused.invalid = true
	r.perform(conditions{}, refused)
	r.perform(conditions{}, join.reading(valid.Token))
	r.start()
	r.converge()
	r.populate(r.victim)
	r.operate(pairs, conditions{})
}

// during runs operations beside a command that changes all nodes.
func (r round) during(command string) {
	r.beside(conditions{}, func() error {
		_, err := r.try(r.victim, 2*patience, "nodectl "+command, "")
		return err
	})
}

func (r round) switchEncryption() {
	if !r.encrypted {
		r.during("encryption on")
		r.during("encryption off")
		return
	}
	r.removeAll("device") // they need encryption
	r.converge()
	r.encrypted = false
	r.during("encryption off")
	r.during("encryption on")
	r.encrypted = true
}
