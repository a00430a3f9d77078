package ui

import (
	"flag"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/test/harness/browser"
	"nodenet/test/harness/needs"
)

var (
	figures     = flag.Bool("figures", false, "measure the page of a large cluster")
	screenshots = flag.String("screenshots", "", "directory for a picture of it")
)

// TestFigures measures how long Chromium takes to show a page of 1000 nodes, 10 000 services and 30 000 workloads.
func TestFigures(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-ui")
	}
	answers := madeUp(1000, 10000)
	st := answers[api.PathStatus].(*api.Status)
	for i := 0; i < len(st.Peers); i += 170 {
		st.Peers[i].State, st.Peers[i+9].Path.LossTo = "dead", 0.1
	}
	server := httptest.NewServer(handlerFor(t, Options{}, answers))
	t.Cleanup(server.Close)
	b := browser.Start(t, browser.Options{})
	b.Screen(1280, 1150, "dark")
	start := time.Now()
	b.Open(server.URL + "/" + secret + "/")
	b.Until(`document.querySelectorAll(".dot").length == 999`)
	t.Logf("| first screen | %d ms |", time.Since(start).Milliseconds())
	if *screenshots != "" {
		b.Screenshot(filepath.Join(*screenshots, "large.png"))
	}
	pages := []string{"services", "workloads?sort=-2", "nodes", "search?q=10.244.100.7", "overview"}
	took := make([][]int64, len(pages))
	for range 7 {
		for i, p := range pages {
			start := time.Now()
			b.Eval(`location.hash = "/` + p + `"`)
			b.Until(`!!document.querySelector(".view-" + "` + p + `".split("?")[0])`)
			took[i] = append(took[i], time.Since(start).Milliseconds())
		}
	}
	for i, p := range pages {
		slices.Sort(took[i])
		t.Logf("| %s | median %d ms, slowest %d ms |", p, took[i][3], took[i][6])
	}
}
