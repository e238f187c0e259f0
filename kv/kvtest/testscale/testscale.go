// Package testscale tells a test how much work to do. The tests of every layer may import it.
//
// A test has up to three sizes. It has its ordinary size in "make test", a smaller one if the race
// detector would make it slow, and a larger one in "make test-long":
//
//	seeds := testscale.LowerForRace(100, 5)
//	if testscale.Long() {
//		seeds = 2000
//	}
package testscale

import (
	"os"
	"testing"
)

// Long reports whether tests should use their large sizes. LIANA_LONG=1 selects them.
func Long() bool { return os.Getenv("LIANA_LONG") != "" }

// RaiseForLong returns large if [Long] is true, and ordinary otherwise.
func RaiseForLong[T any](ordinary, large T) T {
	if Long() {
		return large
	}
	return ordinary
}

// RequireLong skips the test unless [Long] is true. The reason says what makes the test expensive.
func RequireLong(t testing.TB, reason string) {
	t.Helper()
	if !Long() {
		t.Skipf("%s: set LIANA_LONG=1, or run make test-long", reason)
	}
}

// LowerForRace returns lower if the race detector is on, and ordinary otherwise. The detector makes
// code 10 to 30 times slower, and it needs few repetitions to find a race.
func LowerForRace[T any](ordinary, lower T) T {
	if Race {
		return lower
	}
	return ordinary
}

// SkipRace skips the test under the race detector, unless LIANA_RACE_ALL=1, as in "make test-long". It is
// only for a slow test that has one goroutine or cannot be smaller, and the reason must say which.
// Other tests use [LowerForRace].
func SkipRace(t testing.TB, reason string) {
	t.Helper()
	if Race && os.Getenv("LIANA_RACE_ALL") == "" {
		t.Skipf("%s: set LIANA_RACE_ALL=1 to run it with the race detector", reason)
	}
}
