package sheet

import (
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"
)

// guardedInitials has the full-width forms too, which begin a formula in East Asian locales.
const guardedInitials = "=+-@\t\r'＝＋－＠"

var (
	// convertible matches what a spreadsheet may take for a number, an amount, a date or a time, if it has a digit.
	convertible = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(?i:\PL|[etz]|[ap]m?|` +
			`(jan|feb|mar|mär|apr|ma[iy]|jun|jul|aug|sep|o[ck]t|nov|de[cz]|mon|tue|wed|thu|fri|sat|sun)\pL{0,6})+$`)
	})
	// groupedDigits matches an IPv4 address that is also a number where dots separate thousands.
	groupedDigits = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^\d{1,3}(\.\d{3})+$`) })
)

// needsGuard reports whether a spreadsheet would run or convert a text (CWE-1236). One that begins with an apostrophe
// gets a second one, so that the two can be told apart.
func needsGuard(text string) bool {
	lower := strings.ToLower(text)
	first, _, _ := strings.Cut(text, " ")
	initial, _ := utf8.DecodeRuneInString(text)
	switch {
	case text == "":
		return false
	case trim(text) == "": // Read would take it for an empty cell
		return true
	case strings.ContainsRune(guardedInitials, initial), slices.Contains(trueWords, lower), slices.Contains(falseWords, lower):
		return true
	case !strings.ContainsAny(text, "0123456789"):
		return false
	case strings.ContainsAny(first, ".:") && isData(first):
		return groupedDigits().MatchString(text)
	}
	return convertible().MatchString(text)
}

// guard returns the cell for a text. Spreadsheets keep its apostrophe when they open and save a CSV file.
func guard(text string) string {
	if needsGuard(text) {
		return "'" + text
	}
	return text
}

// unguard reverses guard. It leaves any other apostrophe, as that of 's-Hertogenbosch. People also put one before a MAC.
func unguard(cell string) string {
	if text, ok := strings.CutPrefix(cell, "'"); ok && (needsGuard(text) || isData(text)) {
		return text
	}
	return cell
}
