package spec

import (
	"slices"
	"strings"
	"testing"
)

func TestFindCalled(t *testing.T) {
	all := []Called{
		{ID: "a/0", Name: "shop-db-1", Namespace: "shop-default", Network: "shop_default", Names: []string{"shop-db-1", "db"}},
		{ID: "a/1", Name: "shop-db-1", Namespace: "backup", Network: "backup", Names: []string{"shop-db-1"}},
		{ID: "b/0", Name: "blog-db-1", Namespace: "blog-default", Network: "blog_default", Names: []string{"blog-db-1", "db"}},
		{ID: "c/0", Name: "my-app", Namespace: "default", Network: "pods", Names: []string{"My_App", "web", "app.test"}},
		{ID: "d/0", Name: "web", Namespace: "default", Network: "pods"},
		{ID: "e/0", Name: "my-app", Namespace: "apps", Network: "apps"},
		{ID: "f/0", Namespace: "default", Network: "pods"},
	}
	for text, want := range map[string]string{
		"a/1": "a/1", "shop-db-1": "a/0 a/1", "shop-db-1.shop_default": "a/0", "db.shop_default": "a/0",
		"db.blog-default": "b/0", "my_app": "c/0", "my-app": "c/0", "app.test": "c/0", "web": "d/0", "db.default": "",
		"": "", "db": "db: exists in the namespaces shop-default and blog-default: give db.blog-default",
	} {
		found, err := FindCalled(text, slices.Values(all), func(c Called) Called { return c })
		var got []string
		for _, c := range found {
			got = append(got, c.ID)
		}
		if err != nil {
			got = append(got, err.Error())
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}

func TestNetworkOfComposeAsAPeer(t *testing.T) {
	if peer, err := parsePeer([]string{"namespace", "shop_default"}); err != nil || peer.Namespace != "shop-default" {
		t.Errorf("policy: namespace %q, %v", peer.Namespace, err)
	}
	var n Network
	at := slices.IndexFunc(NetworkSettings, func(s Setting[Network]) bool { return s.Name == "peer" })
	if err := NetworkSettings[at].Set(&n, []string{"shop_default", "Pods"}); err != nil ||
		!slices.Equal(n.Peers, []string{"shop_default", "pods"}) {
		t.Errorf("network: peers %q, %v", n.Peers, err)
	}
}
