package rotation

import (
	"testing"
	"time"

	"nodenet/gossip/identity"
	"nodenet/gossip/internal/wire"
	"nodenet/internal/state"
)

// FuzzSecretAnswers: whatever nodes answer about the secrets that they hold, the
// node that drives a rotation finds a next step or an error.
func FuzzSecretAnswers(f *testing.F) {
	for _, a := range []Answer{
		{Primary: "a"}, {Primary: "a", Next: "b", Own: true}, {Primary: "b", Previous: "a", PrevCA: []byte("ca")},
		{Primary: "b", Retired: []string{"a"}, Note: "\x1b[31m", Order: &identity.Order{Print: "b"}},
	} {
		b, err := wire.Enc.Marshal(&a)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b, b)
		f.Add(b, []byte{0xa0})
	}
	nodes := []state.NodeID{"a", "b", "c"}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		var answers [2]Answer
		for i, b := range [][]byte{first, second} {
			if wire.Dec.Unmarshal(b, &answers[i]) != nil {
				return
			}
		}
		s := &inventory{}
		for i, id := range nodes {
			s.Nodes = append(s.Nodes, NodeSecrets{ID: id, Name: string(id)})
			if i < len(answers) {
				s.Nodes[i].take(&answers[i])
			}
		}
		r := &rotator{self: "a", now: time.Now, begun: time.Now()}
		err := s.evaluate(r)
		s.unwanted(r)
		if err == nil && s.Step == "" && s.To != "" {
			t.Errorf("no step on the way to %s", s.To)
		}
	})
}
