package sheet

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode"
)

// Field is what a column is read as.
type Field string

// The fields. Only Status, Name and Note may have several columns.
const (
	ID           Field = "machine ID"
	Name         Field = "name"
	Description  Field = "start of the note"
	Note         Field = "note"
	MAC          Field = "MAC"
	Address      Field = "address"
	Address4     Field = "IPv4 address"
	Address6     Field = "IPv6 address"
	StaticAddr   Field = "static address"
	ReservedAddr Field = "reserved address"
	ReservedFor  Field = "client of the reservation"
	Hostname     Field = "host name"
	Status       Field = "status of the address"
	IsReserved   Field = "whether it is reserved"
	IsStatic     Field = "whether it is static"
	IsDHCP       Field = "whether it is from DHCP"
	Allow        Field = "allowed domains"
	Block        Field = "blocked domains"
	CutOff       Field = "cut off"
	Bedtime      Field = "bedtime"
	TimeZone     Field = "time zone of the bedtime"

	// owner is what has the address in NetBox. resolveOwner makes it the name, or ignores it.
	owner Field = "owner"
	// primaryMAC is one of the MACs of an interface in NetBox. It counts if no column has all of them.
	primaryMAC Field = "primary MAC"
)

// headings has the headings of each field, as key returns them.
var headings = sync.OnceValue(func() map[string]Field {
	all := map[string]Field{}
	for f, keys := range map[Field]string{
		ID:           "machineid",
		Name:         "name machine machinename devicename computer computername displayname friendlyname",
		owner:        "device virtualmachine parent devicevm",
		Description:  "description",
		Note:         "note notes comment comments remark remarks",
		MAC:          "mac macs macaddr macaddress macaddresses macadresse hwaddr hwaddress hardwareaddress physicaladdress",
		primaryMAC:   "primarymac",
		Address:      "ip ips ipaddr ipaddress ipaddresses ipadresse address addresses",
		Address4:     "ipv4 ipv4address",
		Address6:     "ipv6 ipv6address",
		StaticAddr:   "staticaddress staticaddresses staticip staticipaddress",
		ReservedAddr: "reservedaddress reservedip reservedipaddress",
		ReservedFor:  "reservedfor",
		Hostname:     "hostname host dnsname fqdn",
		Status:       "status state ipstate tag type iptype addresstype assignment allocation",
		IsReserved:   "reserved reservation dhcpreservation",
		IsStatic:     "static",
		IsDHCP:       "dhcp",
		Allow:        "alloweddomains",
		Block:        "blockeddomains",
		CutOff:       "cutoff",
		Bedtime:      "bedtime",
		TimeZone:     "bedtimezone",
	} {
		for k := range strings.FieldsSeq(keys) {
			all[k] = f
		}
	}
	return all
})

// key returns the letters and digits of a heading in lower case, so "IP Address" equals "ip_address".
func key(heading string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsLetter(r) && !unicode.IsDigit(r) {
			return -1
		}
		return unicode.ToLower(r)
	}, heading)
}

func fieldOf(heading string) Field { return headings()[key(heading)] }

// identifies reports whether a field can say which machine a row is about.
func (f Field) identifies() bool {
	return slices.Contains([]Field{ID, MAC, primaryMAC, Address, Address4, Address6, StaticAddr, ReservedAddr}, f)
}

// knownHeadings counts the headings in a record. It returns 0 if none of them identifies a machine.
func knownHeadings(cells []string) (n int) {
	usable := false
	for _, c := range cells {
		if f := fieldOf(c); f != "" {
			n++
			usable = usable || f.identifies()
		}
	}
	if !usable {
		return 0
	}
	return n
}

// setColumns reads the header.
func (t *Table) setColumns(header record) error {
	for i, heading := range header.cells {
		c := Column{Letters: letters(i), Heading: strings.TrimSpace(heading), Field: fieldOf(heading)}
		if first := t.column(c.Field); first != nil && !slices.Contains([]Field{"", Status, Note, owner}, c.Field) {
			return fmt.Errorf("%s: column %s (%.40q) is the %s already: remove or rename one of the two",
				c.at(header.line), first.Letters, first.Heading, c.Field)
		}
		if key(heading) == "id" {
			c.Note = `nodenet's own IDs have the heading "Machine ID"`
		}
		t.Columns = append(t.Columns, c)
	}
	t.resolveInterface()
	t.resolveOwner()
	if c := t.column(primaryMAC); c != nil && t.Has(MAC) {
		c.ignore("another column has the MACs")
	} else if c != nil {
		c.Field = MAC
	}
	if c := t.column(Description); c != nil && !t.Has(Note) {
		c.Field = Note
	}
	return nil
}

func (c *Column) ignore(why string) {
	c.Field = ""
	c.Note = why
}

// resolveInterface ignores what NetBox's tables of interfaces and devices mean otherwise: "Name" is eth0 in the former,
// and "Type" is hardware in both.
func (t *Table) resolveInterface() {
	ofDevices := t.hasHeading("device") && t.hasHeading("label", "mtu")
	ofInterfaces := t.hasHeading("enabled") && (ofDevices || t.hasHeading("virtualmachine"))
	for i := range t.Columns {
		switch c := &t.Columns[i]; key(c.Heading) {
		case "name", "parent":
			if ofInterfaces {
				c.ignore("NetBox has an interface there")
			}
		case "type":
			if ofInterfaces || t.hasHeading("manufacturer") {
				c.ignore("")
			}
		}
	}
}

// resolveOwner decides about "Device". NetBox means the machine by it, and phpIPAM the switch that it is connected to.
// NetBox has no column "Hostname".
func (t *Table) resolveOwner() {
	named := t.Has(Name)
	for i := range t.Columns {
		switch c := &t.Columns[i]; {
		case c.Field != owner:
		case named:
			c.ignore("another column has the name")
		case key(c.Heading) == "device" && (t.ofPHPIPAM() || t.hasHeading("hostname")):
			c.ignore(`phpIPAM has the switch there: rename the column to "Name" if it names the machine`)
		default:
			c.Field = Name
		}
	}
}

func (t *Table) ofPHPIPAM() bool {
	return t.hasHeading("ipstate", "fwobject") || t.hasHeading("section") && t.hasHeading("subnet")
}

func (t *Table) hasHeading(keys ...string) bool {
	return slices.ContainsFunc(t.Columns, func(c Column) bool { return slices.Contains(keys, key(c.Heading)) })
}
