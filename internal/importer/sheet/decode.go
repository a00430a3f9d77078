package sheet

import (
	"bytes"
	"errors"

	"golang.org/x/text/encoding"

	"nodenet/config/usertext"
)

// ErrWorkbook is the error for a file in a spreadsheet's own format.
var ErrWorkbook = errors.New("it is a workbook (.xlsx, .xls or .ods): open it in a spreadsheet, and save it as CSV")

// IsWorkbook reports whether a file is in the format of Excel or LibreOffice.
func IsWorkbook(data []byte) bool {
	const zip, compoundFile = "PK\x03\x04", "\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1"
	has := func(s string) bool { return bytes.Contains(data, []byte(s)) }
	return bytes.HasPrefix(data, []byte(compoundFile)) ||
		bytes.HasPrefix(data, []byte(zip)) && (has("xl/workbook.") || has("opendocument.spreadsheet"))
}

// Decode returns the text of a file in UTF-8, with LF as its line end. e is the encoding of a file without a
// byte-order mark; nil stands for UTF-8.
func Decode(data []byte, e encoding.Encoding) ([]byte, error) {
	if IsWorkbook(data) {
		return nil, ErrWorkbook
	}
	return usertext.Strict(usertext.Sheet.In(e).Decode(data))
}
