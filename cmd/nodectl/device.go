package main

import (
	"cmp"
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"rsc.io/qr"

	"nodenet/api"
	"nodenet/spec"
	"nodenet/spec/word"
)

func (c *cli) deviceCmd() *cobra.Command {
	return group(&cobra.Command{Use: "device", Short: "VPN access for laptops and phones with the WireGuard app"},
		c.deviceAddCmd(),
		remove(c, "rm DEVICE", "Remove a device and revoke its access", api.PathDevices,
			func(args []string) (string, error) { return args[0], nil }),
		show(c, "ls", "List the devices, with their last handshakes", api.PathDevices, dated(deviceTable)))
}

// deviceFlags are those of `device add`.
type deviceFlags struct {
	request      api.DeviceRequest
	in, endpoint string
	qr, noDNS    bool
}

// addedDevice is what `device add` prints as JSON.
type addedDevice struct {
	api.DeviceAccess
	Config string `json:"config"` // for wg-quick
}

func (c *cli) deviceAddCmd() *cobra.Command {
	cmd := guarded(writer(&cobra.Command{
		Use:   "add NAME",
		Short: "Add a laptop or a phone, and print its WireGuard configuration",
		Long: `Give a laptop or a phone VPN access. It resolves the cluster's names, and reaches only
what the flags grant: networks with their services, private ingress routes, LANs
(subnet router), ports of the nodes, and the internet (exit node). Encryption must be
on.

The command prints a configuration for wg-quick and the WireGuard app, and on a terminal a
QR code of it. Both contain the private key, which is stored nowhere and cannot be shown again.
To change a device's grants or labels, add it again with its --public-key.`,
		Example: `  nodectl device add phone --network pods
  nodectl device add tablet --ingress --lan 192.168.1.0/24 --host-port 22 --exit
  (umask 077; nodectl device add laptop --network pods --label role=admin >laptop.conf)`,
	}))
	var o deviceFlags
	f := cmd.Flags()
	f.StringSliceVar(&o.request.Networks, "network", nil, "a `NETWORK` that it may reach (default without other grants: the only one)")
	readGrants := settingFlags(f, spec.DeviceGrantSettings, "")
	f.StringVar(&o.request.Namespace, "namespace", "",
		"its namespace, for names and policies (default: its first network's)")
	f.StringToStringVar(&o.request.Labels, "label", nil, "label KEY=VALUE for policies")
	f.StringVar(&o.request.Node, "node", "", "the `NODE` that it connects to (default: one with a public address)")
	f.StringVar(&o.request.PublicKey, "public-key", "", "the public key of a key pair that was generated on the device")
	f.StringVar(&o.endpoint, "endpoint", "", "`HOST[:PORT]` at which it reaches that node (default: the node's address)")
	f.StringVar(&o.in, "range", "", "the `RANGE` of all devices' addresses, set with the first device (default: a free one)")
	f.BoolVar(&o.noDNS, "no-dns", false, "leave the device's DNS servers as they are")
	f.BoolVar(&o.qr, "qr", false, "print a QR code on standard error (default: if the output is a terminal)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if o.qr && o.request.PublicKey != "" {
			return usagef("--qr: the app needs the private key in the code, so leave --public-key out")
		}
		if f.Changed("public-key") && o.request.PublicKey == "" {
			return usagef("--public-key is empty: write what `wg pubkey` prints, or leave it out")
		}
		if !f.Changed("qr") {
			o.qr = isTerminal(c.raw) && isTerminal(c.rawErr) && c.output != "json" && o.request.PublicKey == ""
		}
		var granted spec.Device
		if err := readGrants(&granted); err != nil {
			return err
		}
		o.request.Name, o.request.DeviceGrants = args[0], granted.DeviceGrants
		return c.addDevice(cmd.Context(), o)
	}
	return cmd
}

// check completes the request from the flags that need parsing.
func (o *deviceFlags) check() (err error) {
	if err := labelTypo(o.request.Labels); err != nil {
		return usagef("--%v", err)
	}
	if o.in != "" {
		if o.request.Range, err = word.Prefix4(o.in); err != nil {
			return usagef("--range %v", err)
		}
	}
	if strings.Contains(o.endpoint, "://") {
		return usagef("--endpoint %s: write a host name or an address, not a URL", o.endpoint)
	}
	if o.endpoint != "" {
		if o.endpoint, err = word.HostPort(o.endpoint); err != nil {
			return usagef("--endpoint %v", err)
		}
	}
	return nil
}

func (c *cli) addDevice(ctx context.Context, o deviceFlags) error {
	if err := o.check(); err != nil {
		return err
	}
	private := ""
	if o.request.PublicKey == "" {
		key, err := ecdh.X25519().GenerateKey(rand.Reader)
		if err != nil {
			return fmt.Errorf("generate a key: %w", err)
		}
		private = base64.StdEncoding.EncodeToString(key.Bytes())
		o.request.PublicKey = base64.StdEncoding.EncodeToString(key.PublicKey().Bytes())
	}
	a, err := api.Post[api.DeviceAccess](ctx, c.client(), api.PathDevices, o.request)
	if err != nil {
		return err
	}
	config := o.config(&a, private)
	if c.output == "json" {
		err = printJSON(c.out, addedDevice{a, config})
	} else {
		_, err = io.WriteString(c.out, config)
	}
	if err != nil {
		return fmt.Errorf("write the configuration: %w: run `nodectl device rm %s`, and add it again", err, a.Name)
	}
	if o.qr {
		if err := writeQR(c.rawErr, config); err != nil {
			fmt.Fprintf(c.err, "warning: no QR code: %v\n", err)
		}
	}
	did := "added"
	if a.Replaced {
		did = "replaced"
	}
	fmt.Fprintf(c.err, "%s device %s with the address %s: it reaches %s through %s\n", did, a.Name, a.Addr,
		strings.Join(slices.Concat(a.Networks, grantWords(&a.DeviceGrants)), ", "), a.Node)
	if a.Problem != "" {
		fmt.Fprintf(c.err, "warning: %s\n", a.Problem)
	}
	if o.noDNS && a.Ingress {
		a.Warnings = append(a.Warnings, "with --no-dns, the names of ingress routes do not resolve into the tunnel")
	}
	for _, text := range a.Warnings {
		_, _ = fmt.Fprintf(c.err, "warning: %s\n", text)
	}
	if o.endpoint == "" && a.EndpointName == "" && a.Endpoint.Addr().IsPrivate() {
		fmt.Fprintf(c.err, "warning: %s is a private address, which the device does not reach from the internet\n",
			a.Endpoint.Addr())
	}
	return nil
}

// config returns the file for wg-quick. Without a private key its line is a comment.
//
// An MTU of 1280 fits mobile networks and tunnels. Keep-alives hold the way through the device's router open, so that
// workloads can begin connections.
func (o *deviceFlags) config(a *api.DeviceAccess, private string) string {
	lines := []string{"[Interface]", "PrivateKey = " + private}
	if private == "" {
		lines[1] = "# PrivateKey = the one that belongs to " + a.PublicKey
	}
	addrs := []netip.Prefix{netip.PrefixFrom(a.Addr, a.Addr.BitLen())}
	if a.Exits() {
		addrs = append(addrs, sinkAddress(a.Addr))
	}
	lines = append(lines, "Address = "+join(addrs, ", "), "MTU = 1280")
	if !o.noDNS && len(a.DNS.Nameservers) > 0 {
		lines = append(lines, "DNS = "+strings.Join(slices.Concat(a.DNS.Nameservers, a.DNS.Search), ", "))
	}
	endpoint := o.endpoint
	if endpoint == "" {
		endpoint = cmp.Or(a.EndpointName, a.Endpoint.String())
	} else if _, _, err := net.SplitHostPort(endpoint); err != nil {
		endpoint = net.JoinHostPort(endpoint, strconv.Itoa(int(a.Endpoint.Port())))
	}
	lines = append(lines, "", "[Peer]", "PublicKey = "+a.NodeKey, "Endpoint = "+endpoint,
		"AllowedIPs = "+join(a.AllowedIPs, ", "), "PersistentKeepalive = 25")
	for i := range lines { // wg-quick runs a line such as PostUp as root
		lines[i] = escape(lines[i], "")
	}
	return strings.Join(lines, "\n") + "\n"
}

// sinkAddress returns the IPv6 address of a device with an exit node. iOS installs the route ::/0 only on an
// interface with such an address (netbirdio/ios-client#99). The node drops these packets, and clients
// prefer IPv4 to a unique local source (RFC 6724).
func sinkAddress(a netip.Addr) netip.Prefix {
	b := netip.MustParseAddr("fd6e:6f64:6576::").As16()
	copy(b[12:], a.AsSlice())
	return netip.PrefixFrom(netip.AddrFrom16(b), 128)
}

// grantWords describes what a device reaches besides its networks.
func grantWords(g *spec.DeviceGrants) (words []string) {
	if g.Ingress {
		words = append(words, "ingress routes")
	}
	for _, lan := range g.LANs {
		words = append(words, lan.String())
	}
	for _, port := range g.HostPorts {
		words = append(words, "host port "+port.String())
	}
	if g.ExitNode != "" {
		words = append(words, "the internet at "+g.ExitNode)
	} else if g.Exit {
		words = append(words, "the internet")
	}
	return words
}

// qrMargin is the quiet zone of ISO/IEC 18004, in modules.
const qrMargin = 4

// writeQR draws a text's code with two modules in each character, black on white whatever the terminal's colours are.
func writeQR(w io.Writer, text string) error {
	code, err := qr.Encode(text, qr.L)
	if err != nil {
		return err
	}
	blocks := map[[2]bool]rune{{false, false}: ' ', {true, false}: '▀', {false, true}: '▄', {true, true}: '█'}
	var b strings.Builder
	for y := -qrMargin; y < code.Size+qrMargin; y += 2 {
		b.WriteString("\x1b[30;107m")
		for x := -qrMargin; x < code.Size+qrMargin; x++ {
			b.WriteRune(blocks[[2]bool{code.Black(x, y), code.Black(x, y+1)}])
		}
		b.WriteString("\x1b[0m\n")
	}
	_, err = io.WriteString(w, b.String())
	return err
}

func deviceTable(w io.Writer, list []api.Device, now time.Time) {
	row(w, "DEVICE", "ADDRESS", "NODE", "NETWORKS", "NAMESPACE", "LABELS", "HANDSHAKE", "FROM", "PROBLEM", "GRANTS")
	for _, d := range list {
		handshake := ""
		if d.Handshake > 0 {
			handshake = age(now, d.Handshake) + " ago"
		}
		row(w, d.Name, d.Addr, d.Node, strings.Join(d.Networks, ","), d.Namespace, d.Labels, handshake, d.From, d.Problem,
			strings.Join(d.Flags(), " "))
	}
}
