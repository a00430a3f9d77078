package service

import (
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/test/harness/fake"
)

func TestMisspeltRestrictionDeclaresNoService(t *testing.T) {
	labels := map[string]string{"nodenet.io/service": "db", "nodenet.io/service-port": "5432",
		"nodenet.io/service-node-port": "auto", "nodenet.io/service-afinity": "1h"}
	if list, err := labelServices("", labels); len(list) != 1 || err != nil {
		t.Errorf("with a harmless mistake: %+v, %v", list, err)
	}
	labels["nodenet.io/service-sources"] = "192.0.2.0/24"
	list, err := labelServices("", labels)
	if len(list) > 0 || err == nil || !strings.Contains(err.Error(), "did you mean nodenet.io/service-source?") {
		t.Errorf("with a misspelt source: %+v, %v", list, err)
	}
}

// A request with a mistyped selector is refused, but a record with one stays valid.
func TestMistypedSelector(t *testing.T) {
	_, ss := newServices(t)
	s := fake.Web("10.96.0.20")
	s.Selector = map[string]string{"app": `"web"`}
	if _, err := ss.Add(t.Context(), s); fake.Code(err) != api.CodeInvalid || !strings.Contains(err.Error(), "app=web") {
		t.Errorf("add: %v", err)
	}
	s.Complete()
	if err := s.Validate(); err != nil {
		t.Errorf("as a record: %v", err)
	}
}
