package spec

import (
	"strings"
	"testing"
	"time"
)

func TestSchedule(t *testing.T) {
	berlin, err := (&ClientGroup{TimeZone: "Europe/Berlin"}).Location()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ period, in, out string }{ // times in UTC; 2027-01-03 is a Sunday
		{"sun-thu 20:30-07:00", "01-03T19:30 01-04T05:59 01-08T05:59", "01-03T19:29 01-04T06:00 01-03T05:00 01-08T20:00"},
		{"FRI-mon,wed 9:00-24:00", "01-02T22:59 01-04T08:00 01-06T08:00", "01-02T23:00 01-05T08:00 01-07T08:00"},
		{"21:00-07:00", "03-27T20:00 03-28T04:59 10-31T05:59", "03-28T05:00 10-31T06:00"}, // summer time begins and ends
	} {
		g := ClientGroup{Name: "g", Schedule: []string{c.period}}
		if g.Complete(); g.Validate() != nil {
			t.Fatal(g.Validate())
		}
		for times, want := range map[string]bool{c.in: true, c.out: false} {
			for text := range strings.FieldsSeq(times) {
				at, err := time.Parse("2006-01-02T15:04", "2027-"+text)
				if err != nil || g.AppliesAt(at.In(berlin)) != want {
					t.Errorf("%s at %s: want %t (%v)", c.period, text, want, err)
				}
			}
		}
	}
	for _, bad := range []string{"", "mon", "8-9", "monday 08:00-09:00", "08:00-08:00", "24:00-01:00", "mon- 08:00-09:00"} {
		if _, err := ParsePeriod(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}
