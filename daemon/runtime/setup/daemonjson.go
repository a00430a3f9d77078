package setup

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"nodenet/config/usertext"
)

const blanks = " \t\r\n"

// withDNS puts a server before the others that dockerd gives to containers. The rest of
// daemon.json stays as its author wrote it.
func withDNS(text, server string) (string, error) {
	if strings.Trim(text, blanks+usertext.Mark) == "" { // for dockerd as good as no file
		text = "{\n    \n}\n"
		return strings.Replace(text, "    ", "    "+member(server), 1), nil
	}
	at, err := findDNS(text)
	switch {
	case err != nil:
		return "", err
	case at.key < 0:
		return insert(text, at.open, member(server)), nil
	case at.servers == nil: // null
		return text[:at.value] + list(server) + text[at.end:], nil
	case len(at.servers) > 0 && at.servers[0] == server:
		return text, nil
	}
	return insert(text, at.value+1, quoted(server)), nil
}

// withoutDNS takes back what withDNS did, in a file that has been edited since.
func withoutDNS(text, server string) (string, error) {
	at, err := findDNS(text)
	if err != nil || at.key < 0 || len(at.servers) == 0 || at.servers[0] != server {
		return text, err
	}
	start, end := at.key, at.end
	if len(at.servers) > 1 {
		start = at.value + 1 + len(leading(text[at.value+1:]))
		end = start + len(quoted(server))
	}
	rest := text[end:]
	if next, ok := strings.CutPrefix(strings.TrimLeft(rest, blanks), ","); ok {
		return text[:start] + strings.TrimLeft(next, blanks), nil
	}
	return strings.TrimSuffix(strings.TrimRight(text[:start], blanks), ",") + rest, nil
}

func quoted(server string) string { return `"` + server + `"` }
func list(server string) string   { return "[" + quoted(server) + "]" }
func member(server string) string { return `"dns": ` + list(server) }

// insert adds an element at the begin of a list or an object, with the blanks that the
// next one has.
func insert(text string, at int, element string) string {
	rest := text[at:]
	space := leading(rest)
	if next := rest[len(space):]; next[0] != ']' && next[0] != '}' {
		return text[:at] + space + element + "," + cmp.Or(space, " ") + next
	}
	return text[:at] + element + rest
}

func leading(s string) string { return s[:len(s)-len(strings.TrimLeft(s, blanks))] }

// place says where in daemon.json the key "dns" is.
type place struct {
	open    int // behind the file's first brace
	key     int // -1: it is not there
	value   int
	end     int // behind the value
	servers []string
}

func findDNS(text string) (place, error) {
	at := place{key: -1}
	if rest, marked := strings.CutPrefix(text, usertext.Mark); marked {
		text = strings.Repeat(" ", len(usertext.Mark)) + rest // the places stay those in the file
	}
	var object map[string]json.RawMessage
	if err := json.Unmarshal([]byte(text), &object); err != nil {
		return at, fmt.Errorf("not valid: %w", whyInvalid(text, err))
	}
	if object == nil {
		return at, errors.New("not valid: it holds no object")
	}
	dec := json.NewDecoder(strings.NewReader(text))
	dec.Token() // nothing fails from here on: the text is valid
	at.open = int(dec.InputOffset())
	for dec.More() {
		key, _ := dec.Token()
		keyEnd := int(dec.InputOffset())
		var value json.RawMessage
		dec.Decode(&value)
		if key != "dns" {
			continue
		}
		at.key = strings.LastIndexByte(text[:keyEnd-1], '"')
		at.end = int(dec.InputOffset())
		at.value = at.end - len(value)
		at.servers = nil
		if err := json.Unmarshal(value, &at.servers); err != nil {
			return at, errors.New(`"dns" is not a list of addresses`)
		}
	}
	return at, nil
}

// whyInvalid looks for the cause of a syntax error in how the file was saved. The file is dockerd's, so it is not
// made valid here.
func whyInvalid(text string, syntax error) error {
	t, err := usertext.JSON.Decode([]byte(text))
	switch {
	case err != nil:
		return err
	case json.Valid([]byte(text)):
		return syntax
	case json.Valid(t.Bytes) && strings.ContainsRune(text, 0):
		return errors.New("it is saved as UTF-16, which nodenet does not edit: save it as UTF-8")
	case json.Valid(t.Bytes):
		return errors.New("it has non-breaking spaces or invisible characters: type the spaces again")
	}
	return t.Flaws.Explain(syntax)
}
