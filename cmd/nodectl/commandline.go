package main

import (
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"nodenet/internal/redact"
	"nodenet/spec"
)

var (
	plainWord = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[\w@%+=:,./…-]+$`) })
	labelName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?:^|,)"?([^,=]+)=`) })
)

// commandLine returns a command as the cluster's history shows it: without secrets, and without the arguments of a
// program that nodectl runs.
func commandLine(cmd *cobra.Command, args []string) string {
	const hidden = "…"
	words, own := []string{"nodectl"}, len(args) // own: how many words that are no flags may follow
	if strings.Contains(cmd.Use, "COMMAND") || strings.Contains(cmd.Use, "TOKEN") {
		own = strings.Count(cmd.CommandPath(), " ")
	}
	for i, a := range hideArgs(cmd, args, redact.Anyone, func(string) string { return hidden }) {
		isValue := i > 0 && takesValue(cmd, args[i-1])
		if !isValue && (a == "--" || !strings.HasPrefix(a, "-")) {
			if own--; own < 0 {
				return strings.Join(append(words, hidden), " ")
			}
		}
		if !plainWord().MatchString(a) {
			a = strconv.Quote(a)
		}
		words = append(words, a)
	}
	return strings.Join(words, " ")
}

// errorText returns an error without the secrets that it quotes from the command line.
func errorText(cmd *cobra.Command, args []string, err error) string {
	var secrets []string
	hideArgs(cmd, args, redact.Admin, func(secret string) string {
		secrets = append(secrets, secret)
		return spec.Hidden
	})
	return redact.Text(spec.HideIn(err.Error(), secrets...), spec.Hide)
}

// hideArgs masks the arguments, flags and labels that have a secret.
func hideArgs(cmd *cobra.Command, args []string, to redact.Audience, mask spec.Mask) (out []string) {
	given := map[*pflag.Flag]string{} // a repeated flag may continue its line: --check exec --check PROGRAM
	for i, a := range args {
		name, value, _ := strings.Cut(a, "=")
		if i > 0 && takesValue(cmd, args[i-1]) {
			name, value = args[i-1], a
		}
		head := strings.TrimSuffix(a, value)
		switch f := cmd.Flag(strings.TrimPrefix(name, "--")); {
		case f == nil && strings.Contains(cmd.Use, "SERVER..."):
			a = spec.HideUpstream(a, mask)
		case f == nil && cmd.HasParent() && cmd.Parent().Name() == "blocklist":
			a = spec.HideSource(a, mask)
		case f == nil || value == "":
		case f.Value.Type() == "stringToString":
			a = head + hideLabels(value, to, mask)
		default:
			given[f] = strings.TrimSpace(given[f] + " " + value)
			if hasSecret(f, value) || hasSecret(f, given[f]) {
				a = head + mask(value)
			}
		}
		out = append(out, redact.Text(a, mask))
	}
	return out
}

// hideLabels masks KEY=VALUE,... from its first secret on, because a secret may contain commas and equals signs.
func hideLabels(text string, to redact.Audience, mask spec.Mask) string {
	names := labelName().FindAllStringSubmatchIndex(text, -1)
	for i, at := range names {
		value := text[at[1]:]
		if i+1 < len(names) {
			value = text[at[1]:names[i+1][0]]
		}
		if to.Label(text[at[2]:at[3]], value, mask) != value {
			return text[:at[1]] + mask(text[at[1]:])
		}
	}
	if to.LabelName(text) != text {
		return mask(text)
	}
	return text
}

// hasSecret reports whether a flag is that of a setting, and the value has a secret of it.
func hasSecret(f *pflag.Flag, value string) bool {
	s, ok := f.Value.(*settingFlag)
	return ok && s.setting.HideText(value, spec.Hide) != value
}

// shownArgs returns surplus arguments for a message. They may be the rest of a secret whose quotes were forgotten.
func shownArgs(cmd *cobra.Command, args []string) []string {
	shown := args
	cmd.Flags().Visit(func(f *pflag.Flag) {
		line := strings.Trim(f.Value.String(), "[]") + " " + strings.Join(args, " ")
		if hasSecret(f, line) || f.Value.Type() == "stringToString" && hideLabels(line, redact.Admin, spec.Hide) != line {
			shown = []string{spec.Hidden}
		}
	})
	return shown
}
