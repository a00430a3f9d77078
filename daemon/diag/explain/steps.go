package explain

import (
	"fmt"
	"strings"

	"nodenet/api"
)

func ok(name, format string, a ...any) api.Check {
	return api.Check{Name: name, Status: api.CheckOK, Detail: fmt.Sprintf(format, a...)}
}

func skip(name, format string, a ...any) api.Check {
	return api.Check{Name: name, Status: api.CheckSkip, Detail: fmt.Sprintf(format, a...)}
}

func warn(name, fix, format string, a ...any) api.Check {
	return api.Check{Name: name, Status: api.CheckWarn, Detail: fmt.Sprintf(format, a...), Fix: fix}
}

func fail(name, fix, format string, a ...any) api.Check {
	return api.Check{Name: name, Status: api.CheckFail, Detail: fmt.Sprintf(format, a...), Fix: fix}
}

// guessing adds a possible cause that was not observed.
func guessing(c api.Check, guess string) api.Check {
	c.Guess = guess
	return c
}

func failed(c api.Check) bool { return c.Status == api.CheckFail }

// foundBy names the node in the steps that have none.
func foundBy(node string, steps []api.Check) []api.Check {
	for i := range steps {
		if steps[i].Node == "" {
			steps[i].Node = node
		}
	}
	return steps
}

// some lists the first few items, and counts the others.
func some[T any](items []T) string {
	const most = 5
	var texts []string
	for _, item := range items[:min(len(items), most)] {
		texts = append(texts, fmt.Sprint(item))
	}
	if len(items) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(texts, ", "), len(items)-most)
	}
	return strings.Join(texts, ", ")
}
