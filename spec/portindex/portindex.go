// Package portindex finds items by their ports, so that thousands of published ports are not compared
// each with each.
package portindex

import "iter"

// width is how many ports share a bucket. A range is in each bucket that it touches.
const width = 16

// Index has items, each with a range of ports. The zero value is empty.
type Index[T any] struct{ buckets map[uint16][]*entry[T] }

type entry[T any] struct {
	first, last uint16
	item        T
}

// Add stores an item with the ports from first to last.
func (x *Index[T]) Add(first, last uint16, item T) {
	if x.buckets == nil {
		x.buckets = map[uint16][]*entry[T]{}
	}
	e := &entry[T]{first, last, item}
	for b := first / width; b <= last/width; b++ {
		x.buckets[b] = append(x.buckets[b], e)
	}
}

// Within returns the items that have a port from first to last, each once. Items with the same ports come
// in the order in which they were added.
func (x *Index[T]) Within(first, last uint16) iter.Seq[T] {
	return func(yield func(T) bool) {
		for b := first / width; b <= last/width; b++ {
			for _, e := range x.buckets[b] {
				shared := max(first, e.first) // the lowest port of both, if there is one
				if shared <= min(last, e.last) && shared/width == b && !yield(e.item) {
					return
				}
			}
		}
	}
}
