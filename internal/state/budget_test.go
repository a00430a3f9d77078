package state

import (
	"fmt"
	"testing"

	"nodenet/spec"
	"nodenet/test/harness/needs"
	"nodenet/test/repo/budget"
)

func TestWriteBudget(t *testing.T) {
	needs.NoRaceDetector(t, "it empties pools")
	const services, readers = 1000, 20
	s := keyedStore(t)
	var feeds []*Feed
	for range readers {
		feeds = append(feeds, s.Subscribe())
	}
	var ops []Op
	for i := range services {
		service := spec.Service{Name: fmt.Sprint("web", i), Namespace: "default",
			Ports: []spec.ServicePort{{Port: 80, Protocol: "tcp"}}}
		ops = append(ops, Put(Cluster, KindService, service.Key(), service))
	}
	old := s.Snapshot().View()
	allocated := budget.Allocated(func() {
		if _, err := s.Write(t.Context(), func(*Snapshot) ([]Op, error) { return ops, nil }); err != nil {
			t.Fatal(err)
		}
		for _, f := range feeds {
			changed, _, sn := f.Take()
			if diff := sn.View().Since(old); len(changed) != services || len(diff.Services) != services {
				t.Fatalf("%d records and %d services changed, want %d", len(changed), len(diff.Services), services)
			}
		}
	})
	budget.Check(t, "bytes to write a service", allocated/services)
}
