//go:build race

package store

// raceEnabled: the race detector is on, and with it Pebble's own checks of its
// invariants, which make the engine some forty times slower.
const raceEnabled = true
