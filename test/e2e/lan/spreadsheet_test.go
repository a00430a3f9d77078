package lan

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

const spreadsheetNodefile = `network home 192.168.1.0/24 {
    uplink eth0
    gateway 192.168.1.1
    range 192.168.1.100-192.168.1.131
    dhcp
}
`

// officeSheet is as a German Excel saves it: Windows-1252, semicolons and CRLF.
const officeSheet = "Name;MAC-Adresse;IP-Adresse;Hostname;Note;Raum\r\n" +
	"Drucker B\xfcro;02-00-00-00-85-11;192.168.1.20;printer;\"Toner: 80 \x80\npassword=on the lid\";1\r\n" +
	"'=1+1;;192.168.1.21;;;2\r\n"

// TestSpreadsheet imports a file on one node. DHCP serves its reservation, and the other node's export restores it.
func TestSpreadsheet(t *testing.T) {
	needs.Program(t, "busybox")
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: spreadsheetNodefile, Stopped: true})
	for _, node := range []string{"node1", "node2"} {
		if err := s.Lab.Start(t.Context(), node); err != nil {
			t.Fatal(err)
		}
		s.Until(node, "nodectl confirm", "eth0")
	}
	s.Until("node1", "nodectl status", `served with node2(:|$)`)
	s.File("office.csv", officeSheet)
	s.File("twice.csv", officeSheet+"TV;;192.168.1.21;;;3\r\n")

	s.Want(s.Fail("node1", "nodectl lease import office.csv"), "office.csv:1: .*nodectl machine import")
	s.Want(s.Fail("node1", "nodectl machine import office.csv"), "line 2: byte 0xFC .* --encoding")
	const imp = "nodectl machine import --encoding windows-1252 "
	s.Want(s.Fail("node1", imp+"twice.csv"), `line 5, column C .*line 4 has 192\.168\.1\.21 too`)
	s.Want(s.Run("node1", imp+"office.csv --dry-run"), `^F +Raum +ignored`,
		`^2 +would add +Drucker Büro +02:00:00:00:85:11 +192\.168\.1\.20 reserved as printer`, "^2 to add")
	s.Reject(s.Run("node1", "nodectl export"), "^machine ", "^reserve ")

	s.Want(s.Run("node1", imp+"office.csv"), "^2 added")
	s.Run("node1", "nodectl wait --converged")
	s.Want(s.Shell("node2", imp+"- <office.csv"), "^0 added, 0 changed, 2 unchanged")
	s.Host("printer", "192.168.1.2")
	s.Run(scenario.Machine, "ip -n printer link set eth0 address 02:00:00:00:85:11")
	s.Want(s.Run(scenario.Machine, "ip netns exec printer busybox udhcpc -fnq -t 60 -T 1 -i eth0 -s /bin/true"),
		`lease of 192\.168\.1\.20 `)

	s.Want(s.Shell("node2", "nodectl machine export | tee export.csv"), "^\ufeff\"Name\",", `^"'=1\+1",`,
		"80 €\npassword=on the lid\"")
	s.Want(s.Run("node2", "nodectl machine import export.csv"), "^0 added, 0 changed, 2 unchanged")
	s.Shell("node2", `set -e; nodectl export >before.conf
		nodectl machine rm 192.168.1.20; nodectl machine rm =1+1; nodectl reserve rm 192.168.1.20
		nodectl machine import export.csv; nodectl export | diff before.conf -`)
}
