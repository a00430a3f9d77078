// Package ui drives the page of `nodectl ui` in Chromium, against a lab.
package ui

import (
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/browser"
	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }

var screenshots = flag.String("screenshots", "", "directory for pictures of the page")

type page struct{ *browser.Browser }

// shows waits until an element has a text.
func (p page) shows(selector, text string) {
	p.Until(fmt.Sprintf(`[...document.querySelectorAll(%q)].some(e => e.textContent.includes(%q))`, selector, text))
}

// textOf waits until the first element for a selector has a text, and returns all that it has.
func (p page) textOf(selector, text string) string {
	p.Until(fmt.Sprintf(`(window.found = document.querySelector(%q).innerText).includes(%q)`, selector, text))
	return p.Eval("found")
}

// showsDuring repeats some work until an element's text matches a pattern. It is for rates, which fall to 0 without it.
func (p page) showsDuring(s *scenario.Scenario, work func() error, selector, pattern string) {
	s.T().Helper()
	want := regexp.MustCompile(pattern)
	s.Eventually(selector+" matches "+pattern, 2*time.Minute, func() error {
		err := work()
		text := p.Eval(fmt.Sprintf(`[...document.querySelectorAll(%q)].map(e => e.innerText).join(" ").replace(/\s+/g, " ")`,
			selector))
		if !want.MatchString(text) {
			return errors.Join(fmt.Errorf("it has %q", text), err)
		}
		return nil
	})
}

func (p page) visit(place string) { p.Eval(fmt.Sprintf("location.hash = %q", place)) }

// change presses a button, and confirms the dialog that shows its command.
func (p page) change(button, command string) {
	p.Until(fmt.Sprintf(`!!document.querySelector(%q)`, button))
	p.Eval(fmt.Sprintf(`document.querySelector(%q).click()`, button))
	p.shows("dialog[open] .command", command)
	p.Eval(`document.querySelector("#go").click()`)
	p.Until(`!document.querySelector("dialog").open`)
}

func (p page) shoot(name string) {
	if *screenshots != "" {
		p.Screenshot(filepath.Join(*screenshots, name+".png"))
	}
}

// serve starts the page on node1, and returns its address.
func serve(s *scenario.Scenario, flags string) (url string) {
	ui := s.Background("node1", "nodectl ui"+flags)
	s.Eventually("the address of the page", 2*time.Minute, func() error {
		if url = regexp.MustCompile(`http://\S+/\n`).FindString(ui.Output()); url == "" {
			return errors.New(ui.Output())
		}
		return nil
	})
	return url[:len(url)-1]
}

func TestSystemPage(t *testing.T) {
	const markup = "<img/src=x>"
	s := scenario.Up(t, lab.Options{})
	web1 := s.Workload(1, "web1", "--namespace shop --label app=web --label k8s-app="+markup)
	web1.Serve(80)
	s.Workload(2, "web2", "--namespace shop --label app=web").Serve(80)
	s.Run("node1", "nodectl network add vms --dhcp")
	vm := s.Workload(1, "vm", "--network vms --mode dhcp")
	leased := s.Match(vm.Run("busybox udhcpc -f -q -n -t 120 -T 1 -i eth0 -s /bin/true -x hostname:vm"),
		`lease of (\S+) obtained`)
	client := s.Workload(1, "client", "")
	request := func() error { // a query to node1, and a connection
		_, err := client.Exec("curl -sS -m 20 http://web.shop/")
		return err
	}
	s.Run("node1", "nodectl service add web.shop --port 80 --select app=web")
	s.Run("node1", "nodectl ingress add shop.example.com web.shop --allow-http")
	s.Run("node1", "nodectl name add nas.example.com 192.0.2.9")
	s.Workload(3, "db", "--namespace shop --label app=db")
	s.File("policy", "policy db.shop {\n select app=db\n deny ingress\n}\n")
	s.Run("node1", "nodectl policy add -f policy")

	t.Log("requests to two nodes, before the page runs")
	s.Run("node1", "nodectl service add closed --port 80 --backend "+web1.Addr+":81")
	s.Run("node1", "nodectl ingress add api.example.com closed --allow-http")
	s.Run("node1", "nodectl wait --converged --timeout 2m")
	for _, node := range []int{2, 3} {
		s.Applied(node)
		// A daemon's first reading, which is its baseline, may otherwise come after the requests.
		s.Run(scenario.Machine, "curl -sSf --unix-socket "+s.Lab.Node(node).Socket+" http://localhost/v1/traffic/history")
		at := " http://" + s.Lab.Node(node).Addr.String()
		s.Until("outside", "curl -sSf -m 20 -H Host:shop.example.com"+at+"/[1-10]")
		s.Want(s.Run("outside", "curl -sSi -m 20 -H Host:api.example.com"+at), "^HTTP/1.1 502")
	}

	p := page{browser.Start(t, browser.Options{Netns: filepath.Base(s.Lab.Node(1).Netns)})}
	p.Screen(1280, 860, "light")
	p.Open(serve(s, ""))
	p.shows("h1", "All is well")
	p.Until(`document.querySelectorAll(".map > svg .way.ok").length == 3`) // node1 is no end of the third
	p.Until(`!!document.querySelector(".view-overview td.prose")`)         // an event
	const above0 = `(0\.)?[1-9][\d.]*`
	p.showsDuring(s, request, ".tile", `Traffic `+above0+` k?B/s `+above0+` connections/s`)
	p.shows(`[data-key=hour] .tile:has(.graph.fail path[d]) strong`, "2")
	p.showsDuring(s, request, ".tile", `DNS queries, 1 h [1-9].* Connections, 1 h [1-9].* Transferred, 1 h [1-9]`)
	p.shoot("overview")
	p.visit("/web")
	p.showsDuring(s, request, ".view-web tr:has(.graph path[d])",
		`api\.example\.com .* 1/1 2 2 everyone shop\.example\.com .* 2/2 20 0 everyone`)
	p.shoot("web")
	s.Run("node1", "nodectl ingress rm api.example.com")
	s.Run("node1", "nodectl service rm closed")
	p.Press("1")
	p.shows(".view-nodes td", "direct")
	p.shoot("nodes")

	t.Log("traffic, DNS rates and leases")
	p.visit("/services")
	p.showsDuring(s, request, ".view-services tbody tr", `web\.shop .* 2/2 `+above0+`/s `+above0+` k?B/s`)
	p.shoot("services")
	p.visit("/dns")
	p.showsDuring(s, request, ".view-dns", `Queries `+above0+`/s .* web\.shop.* Busiest clients.*`+
		regexp.QuoteMeta(client.Addr))
	p.shoot("dns")
	p.visit("/leases")
	p.shows(".view-leases td.first", leased)
	p.shows(`.view-leases td[data-column="Host name"]`, "vm")
	p.shoot("leases")

	t.Log("the keyboard finds a workload, whose label stays text")
	p.Press("/")
	p.Call("Input.insertText", browser.Params{"text": web1.Addr}, nil)
	p.shows(".view-search td", markup)
	p.Press("Enter")
	p.shows("#detail dd", markup)
	p.Until(`!!document.querySelector("#explain li") && !document.querySelector("main img, #detail img")`)
	p.Press("Escape")
	p.Until(`document.querySelector("#detail").hidden`)

	t.Log("rows lead to their explain")
	for _, list := range []string{"nodes", "services", "networks", "leases", "web", "certificates", "dns", "policies"} {
		p.visit("/" + list)
		first := fmt.Sprintf(`document.querySelector('.view-%s a.open[href*="show=%[1]s"]')`, list)
		p.Until("!!" + first)
		p.Eval(first + ".click()")
		p.Until(fmt.Sprintf(`!!document.querySelector('#detail > [data-key^=%q] #explain li')`, list))
	}

	t.Log("drains")
	p.visit("/services?show=services/web.shop")
	backend := fmt.Sprintf(`#detail tr[data-key=%q] .action`, web1.Addr)
	p.change(backend, "nodectl service drain web.shop "+web1.Addr)
	s.Until("node1", "nodectl service ls", "web1: draining")
	p.shows(backend, "Undo")
	p.change(backend, "--undo")
	p.visit("/nodes?show=nodes/node2")
	p.shows("#detail h2", "node2")
	p.change(".panel-head .action", "nodectl node drain node2")
	s.Until("node1", "nodectl service ls", "node2 is drained")
	p.shows(".panel-head .action", "Undo")
	p.change(".panel-head .action", "--undo")
	s.Until("node1", "nodectl service ls", "2/2")

	t.Log("the history has the commands of the page")
	s.Until("node3", "nodectl events -o json", `"nodectl service drain web.shop `+web1.Addr+`"`,
		`"nodectl node drain node2"`, `"nodectl node drain node2 --undo"`)
	p.visit("/events")
	p.shows(".view-events tr:has(.mark.done) td", "nodectl node drain node2 --undo")
	p.shoot("events")

	t.Log("a read-only page behind the web entry")
	const secret = "0123456789abcdefghij"
	s.File("secret", secret+"\n")
	serve(s, " --read-only --listen 192.168.1.11:7951 --allow-host ui.example.com --secret-file secret")
	s.Run("node1", "nodectl service add ui --port 80 --backend 192.168.1.11:7951")
	s.Run("node1", "nodectl ingress add ui.example.com ui --allow-http --replace-prefix /"+secret+"/")
	const curl = "curl -sm 20 -H Host:ui.example.com http://192.168.1.13/"
	s.Until("outside", curl+"api/page?view=nodes", `"readOnly":true`)
	s.Until("outside", curl+"api/change -d {}", "read-only")
	s.Reject(s.Until("outside", curl+"api/page?view=events", "ingress add ui.example.com"), secret)

	t.Log("a node dies, then the page's own daemon")
	p.visit("/overview")
	s.Run(scenario.Machine, "nodectl lab kill -9 node2")
	p.shows(".verdict li", "node2 is dead")
	p.shows(".verdict .command", "nodectl explain node node2")
	p.shows(".verdict li", "web.shop has 1 of 2 backends ready")
	p.shows(".note", "The graphs lack node2")
	p.Screen(1280, 900, "dark")
	p.shoot("fault")
	p.Screen(360, 780, "dark")
	for _, view := range []string{"overview", "workloads"} {
		p.visit("/" + view)
		p.Until(`!!document.querySelector(".view-` + view + `") && document.documentElement.scrollWidth <= 360`)
		p.shoot("phone-" + view)
	}
	p.visit("/events")
	p.shows(".view-events tr:has(.mark.fail) td", "node2 is dead")
	s.Run(scenario.Machine, "nodectl lab kill node1")
	p.shows("#down", "not running")
	s.Run(scenario.Machine, "nodectl lab start node1")
	p.Until(`document.querySelector("#down").textContent == ""`)
}
