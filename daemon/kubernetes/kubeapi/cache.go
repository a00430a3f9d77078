package kubeapi

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/client-go/tools/cache"

	"nodenet/internal/base/backoff"
)

// Cache has the objects of a resource. Run receives changes in the background, and Update applies them, so one
// goroutine can read the exported fields without a lock.
type Cache[T any] struct {
	Objects map[string]*T // by Meta.Key
	Version uint64        // the resource version that Objects show
	Ready   bool          // the last list has succeeded
	Err     error         // why it has not; nil: it has, or is not over

	resource Resource[T]
	wake     func()

	mu       sync.Mutex
	incoming incoming[T]
}

// incoming is what has arrived since the last Update.
type incoming[T any] struct {
	objects map[string]*T // nil for a deleted one
	whole   bool          // all others are deleted
	version uint64
	ready   bool
	err     error
}

// Change is a change of one object. Old or New may be nil.
type Change[T any] struct{ Old, New *T }

// NewCache returns an empty cache. It calls wake, which must not block, when Update has something to apply.
func NewCache[T any](r Resource[T], wake func()) *Cache[T] {
	return &Cache[T]{Objects: map[string]*T{}, resource: r, wake: wake, incoming: incoming[T]{objects: map[string]*T{}}}
}

// Update applies what has arrived, and returns the changes.
func (c *Cache[T]) Update() (changes []Change[T]) {
	c.mu.Lock()
	in := c.incoming
	c.incoming.objects = map[string]*T{}
	c.incoming.whole = false
	c.mu.Unlock()

	if in.whole {
		for key := range c.Objects {
			if in.objects[key] == nil {
				in.objects[key] = nil
			}
		}
	}
	for key, now := range in.objects {
		old := c.Objects[key]
		if now == nil {
			delete(c.Objects, key)
		} else {
			c.Objects[key] = now
		}
		if old != nil || now != nil {
			changes = append(changes, Change[T]{old, now})
		}
	}
	c.Version = in.version
	c.Ready = in.ready
	c.Err = in.err
	return changes
}

// Guard runs before each list. It returns the check of that list's resource version, which may refuse it.
type Guard func(context.Context) (check func(version uint64) error, _ error)

// relists are the intervals between two lists. The reflector's own would grow to 30 seconds.
var relists = backoff.Policy{First: 200 * time.Millisecond, Most: 3 * time.Second}

// Run lists and watches until ctx ends. guard may be nil.
func (c *Cache[T]) Run(ctx context.Context, client *Client, guard Guard) {
	quiet := logr.Discard() // Err has what matters
	ctx = logr.NewContext(ctx, quiet)
	source := &source[T]{client: client, resource: c.resource, guard: guard}
	reflector := cache.NewReflectorWithOptions(source, nil, store[T]{c},
		cache.ReflectorOptions{Name: c.resource.Kind, TypeDescription: c.resource.plural, Logger: &quiet})
	var pause time.Duration
	for {
		began := time.Now()
		err := reflector.ListAndWatchWithContext(ctx)
		if time.Since(began) > 2*relists.Most {
			pause = 0
		}
		pause = relists.Next(pause)
		switch {
		case c.resource.optional && HasCode(err, http.StatusNotFound):
			_ = store[T]{c}.Replace(nil, "0")
			pause = time.Minute
		case err != nil && ctx.Err() == nil:
			c.receive(func(in *incoming[T]) {
				in.ready = false
				in.err = err
			})
		}
		if !backoff.Sleep(ctx, pause) {
			return
		}
	}
}

func (c *Cache[T]) receive(change func(*incoming[T])) {
	c.mu.Lock()
	change(&c.incoming)
	c.mu.Unlock()
	c.wake()
}

// parseVersion reads a resource version. Those of one resource are ordered numbers (KEP-5504).
func parseVersion(text string) (uint64, error) {
	version, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("resource version %q is not a number", text)
	}
	return version, nil
}

// store implements cache.ReflectorStore, whose objects are of the type *item.
type store[T any] struct{ *Cache[T] }

func (s store[T]) put(x *item[T], value *T) error {
	version, err := parseVersion(x.meta.ResourceVersion)
	s.receive(func(in *incoming[T]) {
		in.objects[x.meta.Key()] = value
		in.version = max(in.version, version)
	})
	return err
}

func (s store[T]) Add(x any) error    { return s.Update(x) }
func (s store[T]) Update(x any) error { return s.put(x.(*item[T]), x.(*item[T]).value) }
func (s store[T]) Delete(x any) error { return s.put(x.(*item[T]), nil) }
func (s store[T]) Resync() error      { return nil }

func (s store[T]) Replace(list []any, resourceVersion string) error {
	version, err := parseVersion(resourceVersion)
	if err != nil {
		return err
	}
	objects := make(map[string]*T, len(list))
	for _, x := range list {
		objects[x.(*item[T]).meta.Key()] = x.(*item[T]).value
	}
	s.receive(func(in *incoming[T]) { *in = incoming[T]{objects: objects, whole: true, version: version, ready: true} })
	return nil
}

// Bookmark implements cache.ReflectorBookmarkStore.
func (s store[T]) Bookmark(resourceVersion string) error {
	version, err := parseVersion(resourceVersion)
	s.receive(func(in *incoming[T]) { in.version = max(in.version, version) })
	return err
}
