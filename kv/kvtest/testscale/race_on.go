//go:build race

package testscale

// Race reports whether the race detector is on. Race builds also enable slow checks in Pebble.
const Race = true
