package plugin

import (
	"runtime"
	"testing"
)

func TestRegexpIsCompiledOnce(t *testing.T) {
	first, err := Regexp(`^a{1,9}$`)
	if err != nil {
		t.Fatal(err)
	}
	runtime.GC()
	if again, _ := Regexp(`^a{1,9}$`); again != first || !again.MatchString("aa") {
		t.Error("the second directive does not share the expression of the first")
	}
	for range 2 {
		if _, err := Regexp(`(`); err == nil {
			t.Error("an open bracket is accepted")
		}
	}
}
