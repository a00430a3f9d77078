package leasefile

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"nodenet/internal/importer/sheet"
	"nodenet/spec/word"
)

// A row of a spreadsheet looks like a line of dnsmasq's dhcp-hostsfile, or with tabs like one of a hosts file. These
// functions refuse what only a guess would make such a line.

const sheetAdvice = "`nodectl machine import` reads a spreadsheet's CSV by its header"

// refuseSheet returns an error for a workbook, and for a text with the header of a table of machines.
func refuseSheet(f *file, data []byte) error {
	if sheet.IsWorkbook(data) {
		return fmt.Errorf("%s: %w for `nodectl machine import`", f.name, sheet.ErrWorkbook)
	}
	if line := sheet.HeaderLine(data); line > 0 {
		return fmt.Errorf("%s: the header of a spreadsheet, which no DHCP server writes: use `nodectl machine import`",
			f.at(line))
	}
	return nil
}

// errOnlyNames is the error for a line that is probably a header with unknown headings.
var errOnlyNames = errors.New(unknownFormat)

// refuseRow checks the fields of a line without "dhcp-host=". Any field that is nothing else would be the host name.
func refuseRow(list []string) error {
	var names, addrs []string
	others := 0
	for _, s := range list {
		switch {
		case s == "":
		case strings.Contains(s, ";") && !strings.HasPrefix(s, "id:"):
			return fmt.Errorf("not a line of dnsmasq's dhcp-hostsfile, since it has a semicolon: %s", sheetAdvice)
		case dotted().MatchString(s):
			addrs = append(addrs, s)
		case s[0] == '[', s == "ignore", strings.Contains(s, ":"), leaseTime().MatchString(s), hyphens().MatchString(s):
			others++
		default:
			names = append(names, s)
		}
	}
	var cause string
	switch {
	case len(names) > 1 && others+len(addrs) == 0:
		return errOnlyNames
	case len(names) > 1:
		cause = fmt.Sprintf("both %.40q and %.40q could be the host name", names[0], names[1])
	case len(addrs) > 1:
		cause = fmt.Sprintf("both %.40s and %.40s could be the address", addrs[0], addrs[1])
	case len(names) == 1 && (strings.ContainsAny(names[0], " \t/") || isMAC(names[0]) && others == 0):
		cause = fmt.Sprintf("%.40q is not a host name", names[0])
	default:
		return nil
	}
	return fmt.Errorf("not a line of dnsmasq's dhcp-hostsfile, since %s: %s", cause, sheetAdvice)
}

// refuseColumns checks the names of a line of a hosts file. Twelve hexadecimal digits, also with hyphens, are a valid
// name, which some machines have.
func refuseColumns(names []string) error {
	i := slices.IndexFunc(names, func(s string) bool { return strings.Contains(s, ":") && isMAC(s) })
	if i < 0 {
		return nil
	}
	return fmt.Errorf("not a line of a hosts file, since it has the MAC %s: %s", names[i], sheetAdvice)
}

func isMAC(s string) bool {
	_, err := word.MAC(s)
	return err == nil
}
