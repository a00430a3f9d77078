package joined

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// contestedNames are those for which containers, a service and the LAN's name servers compete.
var contestedNames = []string{"db", "cache", "wiki"}

const (
	dottedAlias = "api.example.com"
	cacheVIP    = "10.96.9.9"
	webFlags    = "--label nodenet.io/service=front:80"
	healthFlags = " --health-cmd 'test ! -e /sick' --health-interval 1s --health-retries 1"
)

// queriedNames returns what every client looks up.
func queriedNames() []string {
	names := []string{"example.com", "none.example.com", "nas", "nas.shop", "wiki.office", dottedAlias, linkAlias,
		"example.com.pod.cluster.local", "shop-db-1", "shop-web-run-1", "pod", "pod.shop", "podman-app",
		"db.blog_default"}
	for _, name := range slices.Concat(contestedNames, []string{"app", "web", "queue"}) {
		names = append(names, name, name+".shop", name+".corp")
	}
	for _, name := range contestedNames {
		names = append(names, name+".default", name+".edge")
		names = append(names, name+".shop.svc.cluster.local", name+".shop.pod.cluster.local")
	}
	return names
}

// replicaOf names a container as Compose does. Each host has at most one replica.
func replicaOf(project, service string, host int, networks ...string) *workload {
	return &workload{
		name:     fmt.Sprintf("%s-%s-%d", project, service, host+1),
		aliases:  []string{service},
		project:  project,
		service:  service,
		runtime:  byDocker,
		host:     host,
		networks: networks,
		isClient: service == "app",
	}
}

// generateWaves returns workloads in the order of their creation. No wave has two owners of one name.
// The first has only replicas of one project.
func generateWaves(rng *rand.Rand) [][]*workload {
	waves := slices.Concat(reportedWaves(), standaloneWaves(rng))
	waves = append(waves, generateProject(rng, "alpha"), generateProject(rng, "beta"))
	later := waves[1:]
	rng.Shuffle(len(later), func(i, j int) { later[i], later[j] = later[j], later[i] })
	for i, wave := range waves {
		for _, w := range wave {
			w.wave = i
		}
	}
	return waves
}

// reportedWaves are the same for each seed, so that the public bug reports always have their cases.
func reportedWaves() [][]*workload {
	shopApp := replicaOf("shop", "app", 0, "shop")
	shopApp.search = "corp"
	first := []*workload{shopApp, replicaOf("shop", "app", 1, "shop")}
	for host := range 2 {
		web := replicaOf("shop", "web", host, "shop")
		web.flags = webFlags + healthFlags
		first = append(first, web)
	}
	run := replicaOf("shop", "web", 0, "shop") // compose run --use-aliases
	run.name = "shop-web-run-1"
	run.oneOff = true
	run.isClient = true
	run.flags = webFlags
	first = append(first, run)

	blogDB := replicaOf("blog", "db", 1)
	blogDB.bridge = "blog_default"
	blogApp := replicaOf("blog", "app", 1, "shop")
	blogApp.bridge = blogDB.bridge
	blogApp.link = blogDB

	stageApp := replicaOf("stage", "app", 0, "shop")
	stageApp.dns = officeResolver

	return [][]*workload{
		first,
		{
			replicaOf("shop", "db", 0, "shop"),
			{name: "example", runtime: byDocker, networks: []string{"com"}},
			{name: "queue", runtime: byDocker, networks: []string{"shop"}, host: 1},
			{name: "podman-app", runtime: byPodman, networks: []string{"shop"}, isClient: true},
			{name: "pod", runtime: byAttach, networks: []string{"shop"}, host: 1, isClient: true},
		},
		{blogDB, blogApp},
		{replicaOf("stage", "db", 1, "shop"), stageApp},
	}
}

func pickOne[T comparable](rng *rand.Rand, list ...T) T { return list[rng.IntN(len(list))] }

func pickNetworks(rng *rand.Rand) []string {
	return [][]string{{"shop"}, {"shop"}, {"pods"}, {"pods"}, {"pods", "shop"}}[rng.IntN(5)]
}

func configureClient(rng *rand.Rand, w *workload, bridges ...string) *workload {
	w.isClient = true
	w.networks = pickNetworks(rng)
	w.bridge = pickOne(rng, bridges...)
	w.dns = pickOne(rng, "", "", officeResolver)
	w.search = pickOne(rng, "", "corp")
	return w
}

func generateProject(rng *rand.Rand, project string) (wave []*workload) {
	bridge := pickOne(rng, project+"_default", "edge")
	for host := range 2 {
		wave = append(wave, configureClient(rng, replicaOf(project, "app", host), bridge, bridge, ""))
	}
	order := rng.Perm(len(contestedNames))
	for _, i := range order[:2] {
		template := workload{bridge: pickOne(rng, bridge, "")}
		if template.bridge == "" || rng.IntN(2) == 0 {
			template.networks = pickNetworks(rng)
		}
		for _, host := range rng.Perm(2)[:1+rng.IntN(2)] {
			w := replicaOf(project, contestedNames[i], host, template.networks...)
			w.bridge = template.bridge
			wave = append(wave, w)
		}
	}
	last := wave[len(wave)-1]
	last.hostname = pickOne(rng, "", contestedNames[order[2]])
	last.aliases = append(last.aliases, dottedAlias)
	return wave
}

// standaloneWaves have no project: one name on both hosts, and an alias that Docker and Podman share.
func standaloneWaves(rng *rand.Rand) (waves [][]*workload) {
	name := pickOne(rng, contestedNames...)
	networks := pickNetworks(rng)
	for host := range 2 {
		named := &workload{name: name, runtime: byDocker, host: host, networks: networks}
		named.bridge = pickOne(rng, "", "", "edge")
		client := &workload{name: fmt.Sprint("tool", host+1), runtime: byDocker, host: host}
		waves = append(waves, []*workload{named, configureClient(rng, client, "", "edge")})
	}
	aliases := []string{pickOne(rng, contestedNames...)}
	return append(waves, []*workload{
		{name: "podman-replica", runtime: byPodman, aliases: aliases, networks: []string{"shop"}},
		{name: "docker-replica", runtime: byDocker, aliases: aliases, networks: []string{"shop"}, host: 1},
	})
}
