package main

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

var (
	// secretFlag matches the flags whose values stay out of the cluster's history.
	secretFlag = regexp.MustCompile(`^--[\w-]*(user|header|secret|token|password|passphrase|key|env|send|replace-prefix)`)
	// secretPart matches the login and the query of a URL, and the value of a label with a telling name.
	secretPart = regexp.MustCompile(`(?is)(://)[^/]*:[^/]*@|(\?).+|((?:user|header|secret|token|pass|key|replace-prefix)[^=]*=).+`)
	plainWord  = regexp.MustCompile(`^[\w@%+=:,./…-]+$`)
)

// commandLine returns a command as the cluster's history shows it: without secrets, and without the arguments of a
// program that nodectl runs.
func commandLine(cmd *cobra.Command, args []string) string {
	const hidden = "…"
	words, own := []string{"nodectl"}, len(args) // own: how many words that are no flags may follow
	if strings.Contains(cmd.Use, "COMMAND") || strings.Contains(cmd.Use, "TOKEN") {
		own = strings.Count(cmd.CommandPath(), " ")
	}
	for i, a := range args {
		isValue := i > 0 && takesValue(cmd, args[i-1])
		if !isValue && (a == "--" || !strings.HasPrefix(a, "-")) {
			if own--; own < 0 {
				return strings.Join(append(words, hidden), " ")
			}
		}
		switch name, _, assigns := strings.Cut(a, "="); {
		case isValue && secretFlag.MatchString(args[i-1]):
			a = hidden
		case assigns && secretFlag.MatchString(name):
			a = name + "=" + hidden
		default:
			a = secretPart.ReplaceAllString(a, "$1$2$3"+hidden)
		}
		if !plainWord.MatchString(a) {
			a = strconv.Quote(a)
		}
		words = append(words, a)
	}
	return strings.Join(words, " ")
}
