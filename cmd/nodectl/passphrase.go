package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"nodenet/config/usertext"
)

func passphraseFlag(cmd *cobra.Command, from *string) {
	cmd.Flags().StringVar(from, "passphrase-file", "", "read the passphrase from the first line of a `FILE`; -: standard input")
}

// newPassphrase returns the passphrase with which a file is to be encrypted.
func (c *cli) newPassphrase(from string) (string, error) {
	if from == "" {
		return c.askPassphrase(true)
	}
	data, err := c.passphraseFile(from)
	if err != nil {
		return "", err
	}
	return passphraseIn(from, data)
}

// oldPassphrases returns the passphrases that a file may be encrypted with. Release 36ac6160 used the first line
// byte for byte, with its byte-order mark and in any encoding.
func (c *cli) oldPassphrases(from string) ([]string, error) {
	if from == "" {
		p, err := c.askPassphrase(false)
		return []string{p}, err
	}
	data, err := c.passphraseFile(from)
	if err != nil {
		return nil, err
	}
	p, err := passphraseIn(from, data)
	switch verbatim := lineOne(data); {
	case verbatim == "":
		return nil, err
	case err != nil:
		fmt.Fprintf(c.err, "nodectl: %v; trying its bytes as they are\n", err)
		return []string{verbatim}, nil
	default:
		return slices.Compact([]string{p, verbatim}), nil
	}
}

func (c *cli) passphraseFile(from string) (data []byte, err error) {
	if from == "-" {
		data, err = usertext.Passphrase.Raw(c.in)
	} else {
		data, err = usertext.Passphrase.RawFile(from)
	}
	if err != nil {
		return nil, fmt.Errorf("read the passphrase: %w", err)
	}
	return data, nil
}

// passphraseIn returns the first line of a file. Random bytes are a passphrase too, and a CR among them ends no line.
func passphraseIn(from string, data []byte) (string, error) {
	t, err := usertext.Passphrase.Decode(data)
	if err != nil {
		return "", fmt.Errorf("read the passphrase in %s: %w", from, err)
	}
	if t.Flaws.Count == 0 {
		data = t.Bytes
	}
	if p := lineOne(data); p != "" {
		return p, nil
	}
	return "", usagef("the passphrase in %s is empty", from)
}

func lineOne(data []byte) string {
	line, _, _ := strings.Cut(string(data), "\n")
	return strings.TrimSuffix(line, "\r")
}

// askPassphrase asks at the terminal; twice, if nothing else would notice a typing error.
func (c *cli) askPassphrase(twice bool) (string, error) {
	tty, ok := c.in.(*os.File)
	if !ok || !term.IsTerminal(int(tty.Fd())) {
		return "", usagef("a file with secrets is encrypted: give --passphrase-file, or run the command at a terminal")
	}
	return c.askSecret(tty, "passphrase", twice)
}

// askSecret asks without an echo. what is a word in lower case.
func (c *cli) askSecret(tty *os.File, what string, twice bool) (string, error) {
	ask := func(prompt string) (string, error) {
		fmt.Fprint(c.err, prompt)
		b, err := term.ReadPassword(int(tty.Fd()))
		fmt.Fprintln(c.err)
		return string(b), err
	}
	p, err := ask(strings.ToUpper(what[:1]) + what[1:] + ": ")
	if err != nil || !twice {
		return p, err
	}
	again, err := ask("Again: ")
	switch {
	case err != nil:
		return "", err
	case p != again:
		return "", usagef("the two %ss differ", what)
	case p == "":
		return "", usagef("the %s is empty", what)
	}
	return p, nil
}
