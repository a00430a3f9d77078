package docker

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"

	"nodenet/internal/base/atomicfile"
)

// Bridges are the interfaces of Docker's bridge networks, as its API names them. They are saved, because at boot
// containers run before the API responds. It is safe for concurrent use.
type Bridges struct {
	file string
	// Listed is called after each response of Docker, whose settings may have changed too. It must not block.
	Listed func()
	names  atomic.Pointer[[]string] // nil: Docker has never responded
}

// LoadBridges returns those that were saved in a state directory. Docker's next response replaces a damaged file.
func LoadBridges(stateDir string) *Bridges {
	b := &Bridges{file: filepath.Join(stateDir, "docker-bridges.json")}
	var names []string
	if text, err := os.ReadFile(b.file); err == nil && json.Unmarshal(text, &names) == nil {
		b.names.Store(&names)
	}
	return b
}

// defaultBridge matches Docker's default names, for a Docker that cannot be asked.
var defaultBridge = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(docker0|docker_gwbridge|br-[0-9a-f]{12})$`)
})

// Has reports whether an interface is one of them.
func (b *Bridges) Has(link string) bool {
	if names := b.names.Load(); names != nil {
		return slices.Contains(*names, link)
	}
	return defaultBridge().MatchString(link)
}

// MayBe is Has, but also counts a default name that Docker has yet to list. b may be nil.
func (b *Bridges) MayBe(link string) bool {
	return defaultBridge().MatchString(link) || b != nil && b.Has(link)
}

// set takes Docker's list of networks. b may be nil.
func (b *Bridges) set(networks []dockerNetwork) error {
	if b == nil {
		return nil
	}
	names := []string{}
	for _, n := range networks {
		if n.Driver == "bridge" {
			names = append(names, cmp.Or(n.Options["com.docker.network.bridge.name"], "br-"+short(n.ID)))
		}
	}
	slices.Sort(names)
	if b.Listed != nil {
		defer b.Listed()
	}
	if before := b.names.Swap(&names); before != nil && slices.Equal(*before, names) {
		return nil
	}
	text, err := json.Marshal(names)
	if err == nil {
		err = atomicfile.Write(b.file, append(text, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("save the names of Docker's bridges: %w", err)
	}
	return nil
}
