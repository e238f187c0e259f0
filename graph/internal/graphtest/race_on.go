//go:build race

package graphtest

// RaceEnabled reports whether the race detector is on. It also enables slow checks in Pebble.
const RaceEnabled = true
