package netns

import (
	"fmt"
	"strings"
	"testing"
)

func TestPanicReachesTheCaller(t *testing.T) {
	thread, err := Stay()
	if err != nil {
		t.Fatal(err)
	}
	defer thread.Close()
	for name, run := range map[string]func(func() error) error{"OnThread": OnThread, "Do": thread.Do} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.HasPrefix(got, "broken\n") || !strings.Contains(got, "panic_test.go") {
					t.Errorf("recovered %q", got)
				}
			}()
			t.Error("returned", run(func() error { panic("broken") }))
		})
	}
}
