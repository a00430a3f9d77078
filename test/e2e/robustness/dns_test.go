package robustness

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// dnsSetting draws a setting by the second word of its commands, with the arguments that store it.
// The upstream is the lab's outside host, and the list is a file.
func (d draw) dnsSetting(kind string) (w write, args string) {
	o := object{"dns_" + kind, fmt.Sprint(kind, d.slot)}
	switch period := pick(d.Rand, "1h", "2h"); kind {
	case "upstream":
		server := "203.0.113.10" + pick(d.Rand, "", ":53")
		return put(o, "server "+server), server + " --domain " + o.name
	case "blocklist":
		file := filepath.Join(d.Dir(), "blocklist")
		if _, err := os.Stat(file); err != nil {
			d.File("blocklist", "ads.example.net\n")
		}
		return put(o, "source "+file, "refresh "+period), file + " --name " + o.name + " --refresh " + period
	case "group":
		if d.IntN(2) == 0 {
			return put(o, "client tv", "unfiltered"), o.name + " tv --unfiltered"
		}
		return put(o, "client tv"), o.name + " tv --unfiltered=false"
	case "log":
		return put(object{o.kind, "on"}, "keep "+period), "--keep " + period
	case "rule":
		kind = pick(d.Rand, "block", "allow")
	}
	o = object{"dns_rule", fmt.Sprint("rule", d.slot)}
	return put(o, kind), o.name
}

// dns draws any command that changes DNS settings.
func (d draw) dns() operation {
	w, args := d.dnsSetting(strings.Fields(d.command)[1])
	switch {
	case d.command == "dns pause", d.command == "dns resume":
		return d.op("", remove(object{"dns-pause", "@"})) // export never has it
	case d.command == "dns log off":
		return d.op("", write{object: w.object, unknown: true}).unless(missing) // it writes nothing where the log is off
	case strings.HasSuffix(d.command, " rm"):
		return d.op(w.name, remove(w.object)).unless(missing)
	}
	return d.op(args, w)
}

// dnsOptions always names the same option, so the result does not depend on what the node had.
func (d draw) dnsOptions() operation {
	o := object{"dns_options", "cluster"}
	if d.command == "dns option rm" {
		return d.op("allow-bypass", write{object: o, unknown: true}).unless(missing) // as `dns log off`
	}
	return d.op("--allow-bypass", put(o, "allow_bypass"))
}

func (d draw) webUI() operation {
	args := ""
	if d.command == "ui enable" {
		d.File("password", "four words of mine\n")
		args = "--password-file " + filepath.Join(d.Dir(), "password")
	}
	return d.op(args, remove(object{"web-ui", "cluster"})) // export never has it
}

// dnsBlocks draws the DNS settings of a file.
func (d draw) dnsBlocks() (blocks []block) {
	for _, kind := range []string{"upstream", "blocklist", "group", "log"} {
		w, _ := d.dnsSetting(kind)
		blocks = append(blocks, block{w, w.text()})
	}
	w, _ := d.dnsSetting("rule")
	options := put(object{"dns_options", "cluster"}, "allow_bypass")
	blocks = append(blocks, block{options, options.text()})
	return append(blocks, block{w, fmt.Sprintln(w.kind, w.value[0], w.name)})
}

func (c *cluster) removeDNSSettings() {
	c.nodectl(1, "dns resume")
	c.nodectl(1, "ui disable")
	for _, o := range c.agreed.sorted() {
		if kind, ok := strings.CutPrefix(o.kind, "dns_"); kind == "log" {
			c.nodectl(1, "dns log off", remove(o))
		} else if kind == "options" {
			c.nodectl(1, "dns option rm allow-bypass", remove(o))
		} else if ok {
			c.nodectl(1, "dns "+kind+" rm "+o.name, remove(o))
		}
	}
}
