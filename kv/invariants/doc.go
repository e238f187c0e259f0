// Package invariants enables assertions that are too costly for production. Guard each of them with one
// of the package's constants, so that the compiler removes it from ordinary builds:
//
//	if invariants.Enabled && version < previous {
//		panic(fmt.Sprintf("bug: version %d follows %d", version, previous))
//	}
//
// The build tag "invariants" sets both constants. It also enables the assertions of Pebble, which uses
// the same tag. The race detector sets only [Enabled], because its builds are slow already.
package invariants

// Enabled guards assertions that use only data in memory.
const Enabled = Slow || race
