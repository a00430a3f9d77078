package format1

import (
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// test/systems/upgrade opens what the release itself has stored.

// TestLaxerService: format 1 took port names and selectors that commands refuse today.
func TestLaxerService(t *testing.T) {
	value, err := state.Encode(service{Namespace: "default", Name: "web", Selector: map[string]string{"canary": ""},
		Ports: []servicePort{{Name: "a_b", Protocol: "tcp", Port: 80, TargetName: "a_name_that_is_too_long"}}})
	if err != nil {
		t.Fatal(err)
	}
	id := state.ID{Class: state.Cluster, Kind: state.KindService, Key: "default/web"}
	got, _, err := Upgrade(Tables{Records: []state.Record{{ID: id, Value: value}}}, Host{})
	if err != nil {
		t.Fatal(err)
	}
	s, ok := got.Records[0].Val().(*spec.Service)
	if !ok {
		t.Fatal(got.Records[0].Invalid())
	}
	if _, selects := s.Selector["canary"]; !selects || s.Ports[0].Name != "a-b" {
		t.Errorf("%+v", s)
	}
}
