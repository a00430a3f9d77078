package portindex

import (
	"slices"
	"testing"
)

func TestWithinFindsWhatOverlaps(t *testing.T) {
	edges := []uint16{0, 1, width - 1, width, width + 1, 5 * width, 65534, 65535}
	var ranges [][2]uint16
	var x Index[int]
	for i, first := range edges {
		for _, last := range edges[i:] {
			x.Add(first, last, len(ranges))
			ranges = append(ranges, [2]uint16{first, last})
		}
	}
	for _, asked := range ranges {
		var want []int
		for i, r := range ranges {
			if r[0] <= asked[1] && asked[0] <= r[1] {
				want = append(want, i)
			}
		}
		if got := slices.Sorted(x.Within(asked[0], asked[1])); !slices.Equal(got, want) {
			t.Errorf("ports %v: items %v, want %v", asked, got, want)
		}
	}
}
