package file

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/dns/plugin"
)

const soaLine = "@ SOA ns admin 1 3600 600 86400 60\n"

func TestLimits(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"empty": "", "self": "$INCLUDE self\n", "fan": strings.Repeat("$INCLUDE empty\n", 200),
		"many": strings.Repeat("a A 192.0.2.1\n", 1000),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const expanded = "generate more than 262144 records or 32 MiB"
	for name, c := range map[string]struct{ text, want string }{
		"many generated":  {strings.Repeat("$GENERATE 0-65535 h A 192.0.2.1\n", 100), expanded},
		"large generated": {"$GENERATE 0-65535 h$ TXT" + strings.Repeat(" ${0,250}", 200) + "\n", expanded},
		"included again":  {strings.Repeat("$INCLUDE many\n", 300), expanded},
		"many includes":   {strings.Repeat("$INCLUDE fan\n", 200), "more than 10000 $INCLUDE"},
		"includes itself": {"$INCLUDE self\n", "too deeply nested $INCLUDE"},
		"many faults":     {"$GENERATE 0-65535 h$.other. A 192.0.2.1\n", "and more: fix these first"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := load(strings.NewReader(soaLine+c.text), "example.", filepath.Join(dir, "db"),
				plugin.Stamps{})
			if err == nil || !strings.Contains(err.Error(), c.want) || len(err.Error()) > 2000 {
				t.Errorf("got %.500v, want a short error with %q", err, c.want)
			}
		})
	}
}

// TestWrittenRecordsAreNotExpanded: the lower limit is not for records that a file spells out.
func TestWrittenRecordsAreNotExpanded(t *testing.T) {
	dir := t.TempDir()
	lines := strings.Repeat("a A 192.0.2.1\n", maxExpanded+10)
	if err := os.WriteFile(filepath.Join(dir, "part"), []byte(lines), 0o600); err != nil {
		t.Fatal(err)
	}
	text := fmt.Sprintf("%s%s$INCLUDE part\n$GENERATE 1-100 h$ A 192.0.2.$\n", soaLine, lines)
	z, err := load(strings.NewReader(text), "example.", filepath.Join(dir, "db"), plugin.Stamps{})
	if err != nil {
		t.Fatal(err)
	}
	if z.count != 102 {
		t.Errorf("%d different records, want 102", z.count)
	}
}
