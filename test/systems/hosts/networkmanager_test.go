package hosts

import (
	"os"
	"testing"
)

// TestSystemNetworkManager: NetworkManager has the card, with the file that nodenet's packages install. When it
// applies or activates the card's profile again, it removes the addresses and routes of others there.
func TestSystemNetworkManager(t *testing.T) {
	cross(t, setup{
		debian:   true,
		networks: []string{vxlan, "routes", "ethernet", "encrypted"}, // the profile is for a card, not for a bridge
		start: func(h *hosts) {
			ours, err := os.ReadFile("../../../packaging/networkmanager/nodenet.conf")
			h.must(err)
			// It does not wait for udev where /sys is read-only.
			h.each(`mount -o remount,bind,ro /sys; cd /etc/NetworkManager; umask 077
cat >conf.d/nodenet.conf <<'END'
` + string(ours) + `END
printf '[main]\ndns=none\nhostname-mode=none\nauth-polkit=false\n[connectivity]\nenabled=false\n' >conf.d/lab.conf
cat >system-connections/card.nmconnection <<END
[connection]
id=card
type=ethernet
interface-name=$CARD
[ipv4]
method=manual
address1=$ADDR/24,192.168.1.1
[ipv6]
method=ignore
END`)
			for _, i := range nodes {
				h.startBus(i)
				h.daemon(i, "NetworkManager --debug --log-level=warn")
			}
			for _, i := range nodes {
				h.until(i, "nmcli --wait 20 connection up card")
			}
			h.keeps(h.check("NetworkManager has the card and no link of ours", 1,
				`test "$(nmcli -t -f DEVICE,STATE device | grep -v '^lo:\|:unmanaged$')" = $CARD:connected`))
		},
		then: []func(*hosts){
			func(h *hosts) {
				h.each("nmcli connection modify card ipv4.route-metric 50; nmcli device reapply $CARD")
			},
			func(h *hosts) { h.each("nmcli connection down card; nmcli connection up card") },
			func(h *hosts) {
				h.each("nmcli networking off; nmcli networking on; nmcli connection up card || nm-online")
			},
		},
	})
}
