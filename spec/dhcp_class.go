package spec

import (
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"nodenet/spec/word"
)

// DHCPClass puts machines into a class, for which there are options or boot files. A class may have
// several of these: one that matches is enough.
type DHCPClass struct {
	Name   string `json:"name" cbor:"1,keyasint"`
	By     string `json:"by" cbor:"2,keyasint"` // one of the ClassBy constants
	Prefix string `json:"prefix" cbor:"3,keyasint"`
}

// The fields of a request that a class can compare with its prefix.
const (
	ClassByVendor = "vendor" // option 60
	ClassByUser   = "user"   // option 77
	ClassByMAC    = "mac"
)

// parseClass reads NAME vendor|user|mac PREFIX. A vendor's name may have several words.
func parseClass(args []string) (c DHCPClass, err error) {
	if c.Name, err = className(args[0]); err != nil {
		return c, err
	}
	if c.By, err = word.OneOf(ClassByVendor, ClassByUser, ClassByMAC)(args[1]); err != nil {
		return c, err
	}
	if c.Prefix = strings.Join(args[2:], " "); c.Prefix == "" || len(c.Prefix) > 255 {
		return c, fmt.Errorf("%s: write 1 to 255 characters after %s", c.Name, c.By)
	}
	if c.By == ClassByMAC {
		b, err := hex.DecodeString(strings.NewReplacer(":", "", "-", "").Replace(c.Prefix))
		if err != nil || len(b) == 0 || len(b) > 6 {
			return c, fmt.Errorf("%q: not the beginning of a MAC, write 1 to 6 bytes such as 80:5e:c0", c.Prefix)
		}
		c.Prefix = net.HardwareAddr(b).String()
	}
	return c, nil
}

// className refuses names that could be taken for the word after them in `option` and `boot`.
func className(s string) (string, error) {
	if !word.IsLabel(s) || s[0] < 'a' || slices.Contains(firmwares, s) {
		return "", fmt.Errorf("%q: not a name for a class, write a letter, then letters, digits and hyphens, "+
			"and no firmware's name", s)
	}
	return s, nil
}

func afterClass(class string, words ...string) []string {
	if class == "" {
		return words
	}
	return append([]string{class}, words...)
}

// DHCPBoot is the file that machines with one kind of firmware start from the network.
type DHCPBoot struct {
	Class    string     `json:"class,omitempty" cbor:"1,keyasint,omitempty"` // empty: for all machines
	Firmware string     `json:"firmware" cbor:"2,keyasint"`                  // one of the Boot constants
	File     string     `json:"file" cbor:"3,keyasint"`                      // a path on Server, or a URL
	Server   netip.Addr `json:"server,omitzero" cbor:"4,keyasint,omitempty"` // of TFTP; zero with a URL
}

// Kinds of firmware. Those of BIOS and UEFI load a file by TFTP, those of HTTP load a URL, and iPXE does both.
const (
	BootBIOS      = "bios"
	BootUEFIx86   = "uefi-x86"
	BootUEFIx64   = "uefi-x64"
	BootUEFIARM64 = "uefi-arm64"
	BootHTTPx64   = "http-x64"
	BootHTTPARM64 = "http-arm64"
	BootIPXE      = "ipxe"
)

var firmwares = []string{BootBIOS, BootUEFIx86, BootUEFIx64, BootUEFIARM64, BootHTTPx64, BootHTTPARM64, BootIPXE}

// HTTP reports whether the firmware uses UEFI's HTTP boot.
func (b *DHCPBoot) HTTP() bool { return b.Firmware == BootHTTPx64 || b.Firmware == BootHTTPARM64 }

// parseBoot reads [CLASS] FIRMWARE FILE [SERVER].
func parseBoot(args []string) (b DHCPBoot, err error) {
	if _, err := className(args[0]); err == nil && len(args) > 2 && (len(args) > 3 || slices.Contains(firmwares, args[1])) {
		b.Class, args = args[0], args[1:]
	}
	if b.Firmware, err = word.OneOf(firmwares...)(args[0]); err != nil {
		return b, err
	}
	if b.File = args[1]; b.File == "" || len(b.File) > 255 || strings.Contains(b.File, "\x00") {
		return b, fmt.Errorf("%s: write a file's name of 1 to 255 characters", b.Firmware)
	}
	if len(args) > 3 {
		return b, fmt.Errorf("%q: one word too many, write FIRMWARE FILE SERVER", args[3])
	}
	if len(args) > 2 {
		if b.Server, err = hostAddr4(args[2]); err != nil {
			return b, err
		}
	}
	u, err := url.Parse(b.File)
	switch isURL := strings.Contains(b.File, "://"); {
	case b.HTTP() && (err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https"):
		return b, fmt.Errorf("%s %q: this firmware needs a URL, write http://HOST/PATH", b.Firmware, b.File)
	case isURL && !b.HTTP() && b.Firmware != BootIPXE:
		return b, fmt.Errorf("%s %q: this firmware cannot load a URL, write a file and its TFTP server", b.Firmware, b.File)
	case isURL && b.Server.IsValid():
		return b, fmt.Errorf("%s: the URL names the server, remove the address", b.Server)
	case !isURL && !b.Server.IsValid():
		return b, fmt.Errorf("%s %q: nodenet serves no files, write the address of a TFTP server after it", b.Firmware, b.File)
	}
	return b, nil
}

func (b DHCPBoot) words() []string {
	if b.Server.IsValid() {
		return afterClass(b.Class, b.Firmware, b.File, b.Server.String())
	}
	return afterClass(b.Class, b.Firmware, b.File)
}
