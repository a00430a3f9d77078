package oldlabels

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestTranslate(t *testing.T) {
	for _, tt := range []struct{ label, old, want string }{
		{"port", "80 443", "80,443"},
		{"port", "80:http, 53/udp,", "80:http,53/udp"},
		{"port", "http 80", "http 80"},
		{"port", "80 nodeport 30080", "80 nodeport 30080"},
		{"families", "ipv4, ipv6", "ipv4 ipv6"},
		{"families", "", ""},
		{"check", "exec a,b c", "exec a,b c"},
		{"check", " ", ""},
	} {
		label := "nodenet.io/service-" + tt.label
		old, want := map[string]string{label: tt.old}, map[string]string{}
		if tt.want != "" {
			want[label] = tt.want
		}
		if diff := cmp.Diff(want, Translate(old)); diff != "" {
			t.Errorf("%s=%s (-want +got):\n%s", label, tt.old, diff)
		}
		if got, ok := old[label]; !ok || got != tt.old {
			t.Errorf("%s=%s: the argument was changed", label, tt.old)
		}
	}
}
