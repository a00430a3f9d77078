package setup

import (
	"strings"
	"testing"
)

func TestDaemonJSONAsSaved(t *testing.T) {
	const notepad = "\ufeff{\r\n \"dns\": [\"192.0.2.1\"]\r\n}\r\n"
	got, err := withDNS(notepad, "10.96.0.10")
	if want := strings.Replace(notepad, "[", `["10.96.0.10", `, 1); err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if got, err = withoutDNS(got, "10.96.0.10"); err != nil || got != notepad {
		t.Errorf("undone: %q, %v", got, err)
	}
	for text, cause := range map[string]string{
		"\xff\xfe{\x00}\x00":      "UTF-16",
		"{“debug”: true}":         "typographic quote",
		"{\u00a0\"debug\": true}": "non-breaking",
	} {
		if _, err := withDNS(text, "10.96.0.10"); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%q: %v, want %q", text, err, cause)
		}
	}
}
