package leasefile

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

func TestSpreadsheetsAreRefused(t *testing.T) {
	const row = "tv,52:54:00:aa:00:03,10.0.0.3\n"
	const table = "Name,MAC,IP\n" + row
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(table)
	must(t, err)
	check := func(what string, c Content, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), "`nodectl machine import`") {
			t.Errorf("%q: %v, %v", what, lines(c), err)
		}
	}
	for _, text := range []string{
		table, wide, "\ufeff" + table, "sep=,\n" + table, "SEP=,\n" + table, "Our network,,\n" + table,
		strings.ReplaceAll(table, ",", ";"), strings.ReplaceAll(table, ",", "\t"),
		"sep=;\n" + strings.ReplaceAll(table, ",", ";"),
		"Inventory;\nIP;Name\n10.0.0.3;\n",
		"Name,MAC,IP\nB\xfcro,52:54:00:aa:00:03,10.0.0.3\n",
		"Gerät,Hardware,Adresse\n" + row,
		"tv,52:54:00:aa:00:03,10.0.0.3,kitchen\n",
		"Tim's iPad,52:54:00:aa:00:03,10.0.0.3\n",
		"52:54:00:aa:00:03,10.0.0.3,255.255.255.0\n",
		"10.0.0.3,525400AA0003\n",
		"10.0.0.3\ttv\t52:54:00:aa:00:03\n",
		"10.0.0.3;tv;52:54:00:aa:00:03\n",
		"52:54:00:aa:00:03;10.0.0.3;Doe, Jane\n",
		"PK\x03\x04xl/workbook.xml",
		"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1",
	} {
		c, err := Read([]string{Stdin}, strings.NewReader(text), nil)
		check(text, c, err)
	}
	files, err := filepath.Glob("../sheet/testdata/*.csv")
	if err != nil || len(files) == 0 {
		t.Fatalf("no files of NetBox and phpIPAM: %v", err)
	}
	for _, file := range files {
		c, err := Read([]string{file}, nil, nil)
		check(file, c, err)
	}
}

// These files of dnsmasq resemble a spreadsheet.
func TestHostsFilesAreNoSpreadsheets(t *testing.T) {
	const want = " 10.0.0.3 52:54:00:aa:00:03"
	for _, text := range []string{
		"# MAC,IP,Name\n52:54:00:aa:00:03,10.0.0.3,tv\n",
		"52:54:00:aa:00:03,mac,10.0.0.3 # Name, IP\n",
		"52-54-00-aa-00-03, 10.0.0.3, tv, 12h\n",
		"52:54:00:aa:00:03,id:*,set:known,tag:lan,tv.example.com,10.0.0.3,[fd00::3],infinite\n",
		"52:54:00:aa:00:03,10.0.0.3,525400aa0003\n",
		"52:54:00:aa:00:03,,10.0.0.3,\n",
		"judge,10.0.0.4\nlaptop,ignore\nphone,45m\n52:54:00:aa:00:03,10.0.0.3\n",
		"dhcp-host=mac,static\ndhcp-host=52:54:00:aa:00:03,old,new,10.0.0.3\n",
		"10.0.0.9\thost\tmac\n52:54:00:aa:00:03\t10.0.0.3\n",
		"10.0.0.9 52-54-00-aa-00-09\n52:54:00:aa:00:03 10.0.0.3\n",
	} {
		c, err := Read([]string{Stdin}, strings.NewReader(text), nil)
		if err != nil || !strings.Contains(fmt.Sprint(lines(c)), want) {
			t.Errorf("%q: %v, %v", text, lines(c), err)
		}
	}
}
