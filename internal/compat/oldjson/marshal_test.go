package oldjson

import (
	"testing"
	"time"

	"nodenet/api"
	"nodenet/spec"
)

func TestMarshal(t *testing.T) {
	name := spec.Name{Name: "a", Type: "CNAME", Target: "b"}
	for _, tt := range []struct {
		name string
		v    any
		want string
	}{
		{"nothing", nil, `null`},
		{"nil pointer", (*spec.Name)(nil), `null`},
		{"empty list", []spec.Name{}, `[]`},
		{"no old keys", api.Changes{Operations: []string{"x"}}, `{"operations":["x"]}`},
		{"nested", struct{ In []*spec.Name }{[]*spec.Name{nil, &name}},
			`{"In":[null,{"name":"a","type":"CNAME","target":"b","key":"a CNAME"}]}`},
		{"never synced", api.Peer{},
			`{"name":"","id":"","state":"","connected":false,"bytesIn":0,"bytesOut":0,"lastSyncMillis":-1}`},
		{"units", api.Peer{RTT: spec.Duration(time.Millisecond), LastSync: spec.Duration(time.Second),
			Skew: spec.Duration(-time.Millisecond), Flapping: spec.Duration(time.Minute)},
			`{"name":"","id":"","state":"","connected":false,"rtt":"1ms","lastSyncAge":"1s","bytesIn":0,"bytesOut":0,` +
				`"clockSkew":"-1ms","flapping":"1m","rttMicro":1000,"lastSyncMillis":1000,"skewMicro":-1000,"flappingMillis":60000}`},
		{"a key that was decoded is not repeated", api.DNSTry{Took: 2000, OldDNSAnswer: api.OldDNSAnswer{Micros: 2}},
			`{"name":"","rcode":"","answer":null,"took":"2µs","steps":null,"micros":2}`},
	} {
		if got, err := Marshal(tt.v); err != nil || string(got) != tt.want {
			t.Errorf("%s: %s, %v, want %s", tt.name, got, err, tt.want)
		}
	}
}
