package runtimes

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	netns "nodenet/internal/base/netns"
	"nodenet/test/harness/scenario"
)

var requests = flag.Int("requests", 1, "TestSystemNomad rolls out new versions until it has sent so many requests")

// apiJob has two allocations, which Nomad replaces one by one. It has no shutdown_delay.
func apiJob(version int) string {
	return fmt.Sprintf(`cat >/api.hcl <<'END'
job "api" {
  meta {
    version = "%d"
  }
  update {
    min_healthy_time = "1s"
  }%s
}
END
timeout 120 nomad job run /api.hcl`, version,
		strings.Replace(group("api", "mode = \"cni/nodenet\"\nport \"http\" {\nto = 80\n}"), "{", "{\ncount = 2", 1))
}

// rollOut replaces a job on node1 while node2 sends it 20 requests a second. One in 1000 may fail, or a single
// one: a busy machine can delay the notice of a stop for longer than Nomad takes to send its signal.
func rollOut(s *scenario.Scenario, nomad *machine) {
	t := s.T()
	nomad.run(apiJob(0))
	url := "http://" + s.Match(s.Until("node2", "nodectl service ls", `^api\..* 2/2`), `(?m)^api\.\S+ +(\S+)`)
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, addr string) (c net.Conn, err error) {
			err = netns.In(s.Lab.Node(2).Netns, func() error {
				c, err = new(net.Dialer).DialContext(ctx, network, addr)
				return err
			})
			return c, err
		}}}
	var (
		mu     sync.Mutex
		sent   int
		failed []string
		load   sync.WaitGroup
	)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	load.Go(func() {
		for tick := time.Tick(time.Second / 20); ctx.Err() == nil; <-tick {
			load.Go(func() {
				began := time.Now()
				err := askAPI(client, url)
				mu.Lock()
				defer mu.Unlock()
				if sent++; err != nil {
					failed = append(failed, fmt.Sprintf("%s: %v", began.Format(time.StampMilli), err))
				}
			})
		}
	})
	versions := 0
	for enough := false; !enough; {
		versions++
		nomad.run(apiJob(versions))
		mu.Lock()
		enough = sent >= *requests
		mu.Unlock()
	}
	stop()
	load.Wait()
	t.Logf("%d new versions: %d of %d requests failed", versions, len(failed), sent)
	if len(failed) > max(1, sent/1000) {
		t.Errorf("failed requests:\n%s", strings.Join(failed, "\n"))
	}
}

func askAPI(client *http.Client, url string) error {
	resp, err := client.Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && string(body) != "api\n" {
		err = fmt.Errorf("%s: %q", resp.Status, body)
	}
	return err
}
