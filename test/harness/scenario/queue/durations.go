package queue

import (
	"fmt"
	"os"
	"strings"
)

// ReadDurations returns the seconds of each PACKAGE.TEST in a file that `make durations` wrote.
func ReadDurations(path string) (map[string]int, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	durations := map[string]int{}
	for line := range strings.Lines(string(text)) {
		var test string
		var seconds int
		if _, err := fmt.Sscan(line, &seconds, &test); err != nil {
			return nil, fmt.Errorf("%s: %q is not SECONDS PACKAGE.TEST: correct or remove the line", path, line)
		}
		durations[test] = seconds
	}
	return durations, nil
}
