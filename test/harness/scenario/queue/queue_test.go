package queue

import (
	"crypto/rand"
	"net"
	"slices"
	"testing"
)

func idle() (bool, error) { return true, nil }
func busy() (bool, error) { return false, nil }

func TestLongestFirst(t *testing.T) {
	q := Queue{name: "@" + rand.Text(), least: 1, most: 1, hasRoom: idle}
	started := make(chan int, 3)
	var jobs []Job
	for _, seconds := range []int{0, 100, 20} {
		jobs = append(jobs, Job{Seconds: seconds, Run: func() { started <- seconds }})
	}
	if err := q.Run(jobs); err != nil {
		t.Fatal(err)
	}
	if got := []int{<-started, <-started, <-started}; !slices.Equal(got, []int{100, 20, 0}) {
		t.Errorf("order %v", got)
	}
}

func TestAdmission(t *testing.T) {
	for name, c := range map[string]struct {
		others []string
		cpu    func() (bool, error)
		starts bool
	}{
		"first on a busy machine":   {cpu: busy, starts: true},
		"second on a busy machine":  {others: []string{"running/1"}, cpu: busy},
		"second on an idle machine": {others: []string{"running/1"}, cpu: idle, starts: true},
		"beyond the limit":          {others: []string{"running/1", "running/2"}, cpu: idle},
		"a longer one waits":        {others: []string{"waiting/6"}, cpu: idle},
		"a shorter one waits":       {others: []string{"waiting/4"}, cpu: idle, starts: true},
	} {
		t.Run(name, func(t *testing.T) {
			q := Queue{name: "@" + rand.Text(), least: 1, most: 2, hasRoom: c.cpu}
			for _, other := range c.others {
				l, err := net.Listen("unix", q.name+"/"+other)
				if err != nil {
					t.Fatal(err)
				}
				defer l.Close()
			}
			if got, err := q.mayStart("5"); got != c.starts || err != nil {
				t.Errorf("starts: %t, %v; want %t", got, err, c.starts)
			}
		})
	}
}
