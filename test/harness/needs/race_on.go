//go:build race

package needs

// Race: the race detector is on, and makes everything several times slower and larger.
const Race = true
