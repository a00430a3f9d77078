package sheet

import (
	"testing"
)

func TestGuard(t *testing.T) {
	for _, text := range []string{"=1+1", "+49 30 1234", "-", "@home", "＝1+1", "'quoted'", "TRUE", "007", "1/2", "3 May",
		"12:30", "5254001234e2", "192.168.100.200"} {
		if cell := guard(text); cell != "'"+text || unguard(cell) != text {
			t.Errorf("%q is written as %q, and read as %q", text, cell, unguard(cell))
		}
	}
	for _, text := range []string{"", "Tim's iPad", "a=b", "Room 101", "192.168.1.5", "fd00::5", mac} {
		if cell := guard(text); cell != text || unguard(cell) != text {
			t.Errorf("%q is written as %q, and read as %q", text, cell, unguard(cell))
		}
	}
}
