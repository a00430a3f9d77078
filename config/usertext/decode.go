package usertext

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Mark is the byte-order mark of UTF-8.
const Mark = "\ufeff"

// signatures are the first bytes of files that are not UTF-8. UTF-32LE begins like UTF-16LE, so it comes first.
var signatures = []struct{ prefix, what string }{
	{"\xff\xfe\x00\x00", "UTF-32LE"},
	{"\x00\x00\xfe\xff", "UTF-32BE"},
	{"\xff\xfe", "UTF-16LE"},
	{"\xfe\xff", "UTF-16BE"},
	{"\x1f\x8b", "gzip"},
	{"PK\x03\x04", "ZIP (or a word processor's format)"},
	{`{\rtf`, "RTF"},
}

// zeros says which of the first bytes are zero when ASCII is saved in a wider encoding without a mark.
var zeros = map[string]string{"x000x000": "UTF-32LE", "000x000x": "UTF-32BE", "x0x0x0x0": "UTF-16LE",
	"0x0x0x0x": "UTF-16BE"}

// foreign returns the name of the encoding or format of a file that is not UTF-8 as a whole, or "".
func foreign(data []byte) string {
	for _, s := range signatures {
		if bytes.HasPrefix(data, []byte(s.prefix)) {
			return s.what
		}
	}
	shape := []byte("00000000")
	if len(data) < len(shape) {
		return ""
	}
	for i := range shape {
		if data[i] != 0 {
			shape[i] = 'x'
		}
	}
	return zeros[string(shape)]
}

// Decode makes a Text of a file's bytes. It does not change them, but the Text may share them.
func (k Kind) Decode(data []byte) (Text, error) {
	if err := k.fits(int64(len(data))); err != nil {
		return Text{}, err
	}
	if what := foreign(data); what != "" {
		return Text{}, Refusal("it is saved as " + what + ": save it as plain text in UTF-8")
	}
	data = bytes.TrimPrefix(data, []byte(Mark))
	if !slices.ContainsFunc(data, func(c byte) bool { return c >= utf8.RuneSelf || c == '\r' || c == 0 || c == ctrlZ }) {
		return Text{Bytes: data}, nil
	}
	d := decoder{Kind: k, line: 1, quoted: k.quotes == allQuoted, out: Text{Bytes: make([]byte, 0, len(data))}}
	for data = bytes.TrimSuffix(data, []byte{ctrlZ}); len(data) > 0; {
		data = data[d.step(data):]
	}
	d.endLine()
	return d.out, nil
}

// ctrlZ is what `copy a+b` of Windows puts at the end of a text.
const ctrlZ = 0x1a

// decoder is the state of Decode between two characters.
type decoder struct {
	Kind
	out  Text
	line int

	inComment, inWord bool
	quoted, escaped   bool
	curly             rune // the last typographic quote since the straight one that is open; 0: none
}

// step takes the next character or line end, and returns its length.
func (d *decoder) step(data []byte) int {
	r, n := utf8.DecodeRune(data)
	if r == '\n' || r == '\r' && (!d.quoted || d.quotes != wordQuotes) { // a Nodefile's quotes can hold a CR
		// CR CR LF, the result of converting twice, is one line end.
		n = len(data) - len(bytes.TrimLeft(data, "\r"))
		ends := n
		if n < len(data) && data[n] == '\n' {
			n, ends = n+1, 1
		}
		for range ends {
			d.endLine()
			d.out.Bytes = append(d.out.Bytes, '\n')
		}
		return n
	}
	keep := data[:n]
	switch {
	case d.inComment: // may be in any encoding
	case r == utf8.RuneError && n == 1:
		d.inWord, d.escaped = true, false
		if !d.out.Flaws.has(d.line) {
			d.out.Flaws.Add(d.line, "%s: save the file as UTF-8", notUTF8(data[0]))
		}
	case r == 0:
		d.out.Flaws.Add(d.line, "a NUL byte, as in UTF-16 or a damaged file: save the file as UTF-8")
	case d.quoted:
		d.inQuotes(r)
	case isInvisible(r):
		keep = nil
	case unicode.IsSpace(r):
		if d.inWord, d.escaped = false, false; r >= utf8.RuneSelf {
			keep = []byte{' '}
		}
	default:
		d.inWords(r)
	}
	d.out.Bytes = append(d.out.Bytes, keep...)
	return n
}

func (d *decoder) inQuotes(r rune) {
	switch {
	case d.quotes == allQuoted:
	case r == '"' && !d.escaped:
		d.quoted, d.inWord, d.curly = false, false, 0
	case isCurlyQuote(r):
		d.curly = r
	}
	d.escaped = r == '\\' && !d.escaped
}

func (d *decoder) inWords(r rune) {
	switch {
	case d.escaped:
	case strings.ContainsRune(d.comment, r):
		d.inComment = true
	case r == '"':
		d.quoted = d.quotes == anyQuotes || d.quotes == wordQuotes && !d.inWord
	case isCurlyQuote(r):
		d.curlyQuote(r)
	}
	d.inWord, d.escaped = true, r == '\\' && !d.escaped && d.quotes == anyQuotes
}

func (d *decoder) endLine() {
	if d.curly != 0 { // it was meant to close the quotes
		d.curlyQuote(d.curly)
	}
	d.line++
	d.inComment, d.inWord, d.escaped, d.curly = false, false, false, 0
}

func (d *decoder) curlyQuote(r rune) {
	fix := `write " instead`
	if d.quotes == noQuotes {
		fix = "remove it"
	}
	d.out.Flaws.Add(d.line, "typographic quote %c (%U): %s", r, r, fix)
}

// notUTF8 describes a byte that is not UTF-8. Bytes do not tell one 8-bit encoding from another.
func notUTF8(c byte) string {
	return fmt.Sprintf("byte 0x%02X is not UTF-8, but probably Latin-1 or Windows-1252", c)
}

// NeedsQuotes reports whether a character is changed or doubted outside of quotes, or ends a word.
func NeedsQuotes(r rune) bool { return unicode.IsSpace(r) || isInvisible(r) || isCurlyQuote(r) }

// isInvisible reports the characters without width that come with text from web pages and joined files. The
// joiners U+200C and U+200D are not among them, because they belong to the spelling of some names.
func isInvisible(r rune) bool {
	return r == '\ufeff' || r == '\u200b' || r == '\u2060' || r == '\u00ad' ||
		r > unicode.MaxLatin1 && unicode.Is(unicode.Bidi_Control, r)
}

func isCurlyQuote(r rune) bool { return r >= '‘' && r <= '‟' || r == '«' || r == '»' }
