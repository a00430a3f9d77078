package namelist

import (
	"regexp/syntax"
	"strings"
)

// The idea is that of Russ Cox's "Regular Expression Matching with a Trigram Index".

// maxLiterals bounds the texts that an expression is spelled out into.
const maxLiterals = 32

// required returns texts of which every lower-case match of a simplified expression contains one; nil: none is known.
func required(re *syntax.Regexp) []string {
	if all := spelled(re); all != nil {
		return all
	}
	switch re.Op {
	case syntax.OpCapture, syntax.OpPlus:
		return required(re.Sub[0])
	case syntax.OpAlternate:
		return unionOf(re.Sub, required)
	case syntax.OpConcat:
		return requiredIn(re.Sub)
	default:
		return nil
	}
}

// requiredIn is required for a sequence. It spells out runs of its parts, and takes those with the longest texts.
func requiredIn(parts []*syntax.Regexp) (best []string) {
	consider := func(texts []string) {
		if shortest(texts) > shortest(best) {
			best = texts
		}
	}
	run := []string{""}
	for _, part := range parts {
		next := spelled(part)
		switch longer := product(run, next); {
		case longer != nil:
			run = longer
		case next != nil:
			run = next
		default:
			run = []string{""}
			consider(required(part))
		}
		consider(run)
	}
	return best
}

// spelled returns all texts that an expression can match; nil: they are too many.
func spelled(re *syntax.Regexp) (texts []string) {
	switch re.Op {
	case syntax.OpEmptyMatch, syntax.OpBeginText, syntax.OpEndText, syntax.OpWordBoundary:
		texts = []string{""}
	case syntax.OpLiteral:
		texts = []string{strings.ToLower(string(re.Rune))}
	case syntax.OpCharClass:
		for i := 0; i < len(re.Rune); i += 2 {
			for r := re.Rune[i]; r <= re.Rune[i+1] && len(texts) <= maxLiterals; r++ {
				texts = append(texts, string(r))
			}
		}
	case syntax.OpCapture:
		texts = spelled(re.Sub[0])
	case syntax.OpQuest:
		if texts = spelled(re.Sub[0]); texts != nil {
			texts = append(texts, "")
		}
	case syntax.OpAlternate:
		texts = unionOf(re.Sub, spelled)
	case syntax.OpConcat:
		texts = []string{""}
		for _, part := range re.Sub {
			texts = product(texts, spelled(part))
		}
	default:
	}
	if len(texts) > maxLiterals {
		return nil
	}
	return texts
}

// unionOf joins the texts of alternatives; nil: one has none.
func unionOf(alternatives []*syntax.Regexp, textsOf func(*syntax.Regexp) []string) (all []string) {
	for _, re := range alternatives {
		texts := textsOf(re)
		if texts == nil {
			return nil
		}
		all = append(all, texts...)
	}
	return all
}

// product returns each text of a, followed by each of b; nil: they are too many.
func product(a, b []string) (all []string) {
	if len(a)*len(b) > maxLiterals {
		return nil
	}
	for _, first := range a {
		for _, second := range b {
			all = append(all, first+second)
		}
	}
	return all
}

func shortest(texts []string) (length int) {
	for i, text := range texts {
		if i == 0 || len(text) < length {
			length = len(text)
		}
	}
	return length
}
