package scenario

import (
	"strings"
	"testing"
)

func TestPass(t *testing.T) {
	for _, c := range []struct {
		name, console, out string
		status             int
	}{
		{"a test fails", "SeaBIOS\r\nBooting from ROM..\x1bc== 6.12.1\r\n--- FAIL: TestX\r\n== exit 1\r\nreboot: Power down\r\n",
			"Linux 6.12.1\n--- FAIL: TestX\n", 1},
		{"the kernel panics", "SeaBIOS\r\nKernel panic\r\n", "", -1},
	} {
		var out strings.Builder
		booted, status, _ := pass(&out, strings.NewReader(c.console))
		if status != c.status || out.String() != c.out || booted != (c.out != "") {
			t.Errorf("%s: status %d and %q, want %d and %q", c.name, status, out.String(), c.status, c.out)
		}
	}
}
