package usertext

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	textunicode "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Mark is the byte-order mark of UTF-8.
const Mark = "\ufeff"

// formats are the first bytes of files that are not plain text.
var formats = map[string]string{
	"\x1f\x8b":   "gzip",
	"PK\x03\x04": "ZIP (or a word processor's format)",
	`{\rtf`:      "RTF",
}

// toUTF8 converts from the encoding that a byte-order mark states, and drops the mark. Text without a mark is in the
// kind's encoding.
func (k Kind) toUTF8() transform.Transformer {
	return textunicode.BOMOverride(cmp.Or(k.encoding, encoding.Nop).NewDecoder())
}

// UTF8 returns a reader that converts r as Decode does, for a caller that decodes a long text in parts.
func (k Kind) UTF8(r io.Reader) io.Reader { return transform.NewReader(r, k.toUTF8()) }

// Decode makes a Text of a file's bytes. It does not change them, but the Text may share them.
func (k Kind) Decode(data []byte) (Text, error) {
	if err := k.fits(int64(len(data))); err != nil {
		return Text{}, err
	}
	for prefix, format := range formats {
		if bytes.HasPrefix(data, []byte(prefix)) {
			return Text{}, Refusal("it is saved as " + format + ": save it as plain text in UTF-8")
		}
	}
	if k.encoding == nil && !slices.ContainsFunc(data, needsDecoding) {
		return Text{Bytes: data}, nil
	}

	text, _, err := transform.Bytes(k.toUTF8(), data)
	if err != nil {
		return Text{}, fmt.Errorf("decode the text: %w", err)
	}
	// No line of such a file is usable. Skipping them all would replace its last good version by nothing.
	if bytes.Contains(text, []byte("\x00\n\x00")) {
		return Text{}, Refusal("it has " + nulBytes)
	}

	d := decoder{Kind: k, line: 1, quoted: k.quotes == allQuoted, out: Text{Bytes: make([]byte, 0, len(text))}}
	d.lossy = bytes.Count(text, replacement) > bytes.Count(data, replacement)
	for text = bytes.TrimSuffix(text, []byte{ctrlZ}); len(text) > 0; {
		text = text[d.step(text):]
	}
	d.endLine()
	if k.imported && d.undecoded.Count > 0 {
		return Text{}, Refusal(d.undecoded.Err().Error())
	}
	return d.out, nil
}

func needsDecoding(c byte) bool { return c >= utf8.RuneSelf || c == '\r' || c == 0 || c == ctrlZ }

// replacement is what a conversion puts in the place of invalid bytes.
var replacement = []byte(string(utf8.RuneError))

const nulBytes = "NUL bytes, as in a damaged file, UTF-32, or UTF-16 without a byte-order mark: save the file as UTF-8"

// ctrlZ is what `copy a+b` of Windows puts at the end of a text.
const ctrlZ = 0x1a

// decoder is the state of Decode between two characters.
type decoder struct {
	Kind
	out  Text
	line int

	lossy     bool  // the conversion has replaced invalid bytes
	undecoded Flaws // the first line that is not text in the file's encoding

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
	case r == utf8.RuneError && (n == 1 || d.lossy):
		d.inWord, d.escaped = true, false
		if !d.out.Flaws.has(d.line) {
			d.invalid(keep)
		}
	case r == 0:
		d.out.Flaws.Add(d.line, nulBytes)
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

// invalid notes a byte that is not UTF-8, or the replacement of bytes that could not be converted.
func (d *decoder) invalid(char []byte) {
	cause := "a character is cut off, or not valid in the file's encoding"
	if len(char) == 1 {
		cause = notUTF8(char[0])
	}
	remedy := "save the file as UTF-8"
	if d.imported {
		remedy += ", or name its encoding with --encoding, such as windows-1252, windows-1251 or shift_jis"
	}
	d.out.Flaws.Add(d.line, "%s: %s", cause, remedy)
	if d.undecoded.Count == 0 {
		d.undecoded.Add(d.line, "%s: %s", cause, remedy)
	}
}

// notUTF8 describes a byte that is not UTF-8. Bytes do not tell one 8-bit encoding from another.
func notUTF8(c byte) string {
	return fmt.Sprintf("byte 0x%02X is not UTF-8, but of an 8-bit encoding such as Latin-1", c)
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
