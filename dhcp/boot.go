package dhcp

import (
	"slices"
	"strconv"
	"strings"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/iana"

	"nodenet/spec"
)

// architectures are the values of option 93 in IANA's registry. RFC 4578 had 7 and 9 the other way round, so
// firmware for x64 uses both.
var architectures = map[iana.Arch]string{0: spec.BootBIOS, 6: spec.BootUEFIx86, 7: spec.BootUEFIx64,
	9: spec.BootUEFIx64, 11: spec.BootUEFIARM64, 16: spec.BootHTTPx64, 19: spec.BootHTTPARM64}

const (
	optionIPXE = 175 // iPXE's own settings; it has them also if a script changes its user class
	fileField  = 128 // bytes for the boot file in a message's header, with the final NUL
)

// firmwareOf returns the kinds of firmware that the sender of a request is, the most exact one first; none: it
// does not start from the network. iPXE comes before the architecture, or it would load itself again and again.
func firmwareOf(m *dhcpv4.DHCPv4) (kinds []string) {
	if m.Options[optionIPXE] != nil || slices.Contains(m.UserClass(), "iPXE") {
		kinds = append(kinds, spec.BootIPXE)
	}
	archs := m.ClientArch()
	if len(archs) == 0 { // old ROMs have it only in the vendor class: PXEClient:Arch:00000:UNDI:002001
		if f := strings.Split(m.ClassIdentifier()+":Arch:0", ":"); f[0] == "PXEClient" {
			if n, err := strconv.ParseUint(f[2], 10, 16); err == nil {
				archs = append(archs, iana.Arch(n))
			}
		}
	}
	for _, a := range archs {
		kinds = append(kinds, architectures[a])
	}
	return kinds
}

// bootFor returns what the sender of a request starts, or nil.
func (c *Custom) bootFor(m *dhcpv4.DHCPv4, kinds []string) *spec.DHCPBoot {
	for _, kind := range kinds {
		for i := range c.boot {
			if b := &c.boot[i]; b.Firmware == kind && c.inClass(m, b.Class) {
				return b
			}
		}
	}
	return nil
}

// boot names the file and its server to firmware: those of a `boot` line, or else options 66 and 67. Both go
// into the header too, which is all that many ROMs read.
func (x *exchange) boot() {
	if len(x.scope.Custom.boot) == 0 && len(x.custom) == 0 {
		return
	}
	kinds := firmwareOf(x.request)
	if len(kinds) == 0 {
		return
	}
	m := x.reply
	file, server := m.BootFileNameOption(), addrIn(m.Options.Get(dhcpv4.OptionTFTPServerName))
	if b := x.scope.Custom.bootFor(x.request, kinds); b != nil {
		file, server = b.File, b.Server
		m.DeleteOption(dhcpv4.OptionTFTPServerName)
		if server.IsValid() && x.asksFor(dhcpv4.OptionTFTPServerName.Code()) {
			m.UpdateOption(dhcpv4.OptTFTPServerName(server.String()))
		}
		// UEFI ignores a URL without it. "PXEClient" is never sent: firmware would ask port 4011 next.
		if b.HTTP() {
			m.UpdateOption(dhcpv4.OptClassIdentifier("HTTPClient"))
		}
	}
	if server.IsValid() {
		m.ServerIPAddr = server.AsSlice()
	}
	if file == "" {
		return
	}
	if len(file) < fileField {
		m.BootFileName = file
	}
	// Some firmware reads the option up to a NUL, and would add the next bytes of the message to the name.
	m.UpdateOption(dhcpv4.OptBootFileName(file + "\x00"))
}
