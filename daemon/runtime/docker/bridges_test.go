package docker

import "testing"

func TestBridgesAreDockersOwnAndOutlastAReboot(t *testing.T) {
	dir := t.TempDir()
	b := LoadBridges(dir)
	if !b.Has("docker0") || b.Has("br-lan") {
		t.Error("before Docker's first response, its default names must count")
	}
	err := b.set([]dockerNetwork{
		{ID: "0123456789abcdef", Driver: "bridge"},
		{ID: "1123456789abcdef", Driver: "bridge", Options: map[string]string{"com.docker.network.bridge.name": "shop0"}},
		{ID: "2123456789abcdef", Driver: "macvlan"},
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range []*Bridges{b, LoadBridges(dir)} {
		if !b.Has("shop0") || !b.Has("br-0123456789ab") || b.Has("br-1123456789ab") || b.Has("br-2123456789ab") {
			t.Errorf("bridges: %q", *b.names.Load())
		}
	}
}
