//go:build !race

package graphtest

// RaceEnabled reports whether the race detector is on. Race builds also enable slow checks in Pebble.
const RaceEnabled = false
