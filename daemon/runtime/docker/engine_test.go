package docker

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestOnlyAnonymousVolumesAreAtRisk(t *testing.T) {
	ids := strings.NewReplacer("ID1", strings.Repeat("1", 64), "ID2", strings.Repeat("2", 64), "ID3", strings.Repeat("3", 64))
	var c inspected
	err := json.Unmarshal([]byte(ids.Replace(`{
		"HostConfig": {"Binds": ["ID2:/bound", "named:/named"], "Mounts": [{"Source": "ID3"}, {"Target": "/data"}]},
		"Mounts": [
			{"Type": "volume", "Name": "ID1", "Destination": "/data"},
			{"Type": "volume", "Name": "ID2", "Destination": "/bound"},
			{"Type": "volume", "Name": "ID3", "Destination": "/mounted"},
			{"Type": "volume", "Name": "named", "Destination": "/named"},
			{"Type": "bind", "Destination": "/host"}]}`)), &c)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"/data"}, c.running().Anonymous); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
