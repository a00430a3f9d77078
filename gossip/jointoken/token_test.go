package jointoken

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"nodenet/gossip/identity"
	"nodenet/internal/state"
)

func TestParse(t *testing.T) {
	good := Token{Seeds: []string{"192.0.2.1:7947"}, ClusterID: "c", CA: make([]byte, 32), ID: make([]byte, 8), Code: make([]byte, 16), Expires: 5}
	if got, err := Parse(" " + good.String() + "\n"); err != nil || got.Expires != 5 {
		t.Errorf("good token: %v", err)
	}
	noSeeds := good
	noSeeds.Seeds = nil
	for name, tt := range map[string]struct{ token, want string }{
		"empty":       {"", "begin"},
		"prose":       {"hello", "begin"},
		"cut off":     {good.String()[:30], "damaged"},
		"bad letters": {"nn1.!!!", "damaged"},
		"too long":    {"nn1." + strings.Repeat("A", 1<<20), "too long"},
		"no seeds":    {noSeeds.String(), "no address"},
		"empty map":   {"nn1.oA", "no address"},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := Parse(tt.token); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("error %v, want %q in it", err, tt.want)
			}
		})
	}
}

func FuzzToken(f *testing.F) {
	f.Add((&Token{Seeds: []string{"192.0.2.1:7947"}, ClusterID: "c", CA: make([]byte, 32), ID: make([]byte, 8), Code: make([]byte, 16)}).String())
	f.Add("nn1.oA")
	f.Fuzz(func(t *testing.T, s string) {
		tk, err := Parse(s)
		if err != nil {
			return
		}
		again, err := Parse(tk.String())
		if err != nil {
			t.Fatalf("its own form is refused: %v", err)
		}
		if again.ClusterID != tk.ClusterID || !bytes.Equal(again.Code, tk.Code) {
			t.Fatal("changed on the way")
		}
	})
}

func TestIssueLimits(t *testing.T) {
	id, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	store, err := state.NewStore(state.Options{Self: id.ID, Key: id.Key})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = store.Close() }()
	is, err := Open("", store, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	issue := func(ttl time.Duration) error {
		_, _, err := is.Issue(Token{ClusterID: "c"}, ttl, 1)
		return err
	}
	if issue(-time.Second) == nil {
		t.Error("a negative lifetime is accepted")
	}
	if issue(maxTTL+1) == nil {
		t.Error("a lifetime of over 30 days is accepted")
	}
	for range maxTokens {
		if err := issue(0); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		if issue(0) == nil {
			t.Error("the list grows without bound")
		}
	}
}
