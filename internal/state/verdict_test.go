package state

import "testing"

// Whatever the tracker observes, the verdict gives the answers that the observation implies.
func TestVerdictKeepsTheObservation(t *testing.T) {
	for _, st := range []Liveness{Unknown, Alive, Suspect, Dead} {
		for bits := range 1 << 5 {
			has := func(bit int) bool { return bits>>bit&1 == 1 }
			live := Live{State: st, Serving: has(0), Flapping: has(1), Unsteady: has(2), Stalled: has(3), LastResort: has(4)}
			switch {
			case live.LastResort && !live.Serving:
				continue
			case !st.Living() && (live.Flapping || live.Unsteady || live.Stalled):
				continue
			case st.Living() && !live.Stalled && (live.LastResort || !live.Serving):
				continue
			}
			n := NodeView{State: st, Verdict: verdictOf(live, "")}
			avoided := live.Flapping && live.Serving && !live.LastResort
			if n.Serving() != live.Serving || n.Stalled() != live.Stalled || n.Flapping() != avoided || n.Refused() {
				t.Errorf("%+v: verdict %+v", live, n.Verdict)
			}
			fit := st.Living() && bits == 1
			if (n.Verdict == Verdict{}) != fit || !fit && n.Verdict.Reason == "" {
				t.Errorf("%+v: verdict %+v, want one with a reason unless it is fit", live, n.Verdict)
			}

			n.Verdict = verdictOf(live, "its key is another's")
			if !n.Refused() || n.Serving() || n.Responds() || n.Verdict.Reason != "its key is another's" {
				t.Errorf("%+v, refused: verdict %+v", live, n.Verdict)
			}
		}
	}
}
