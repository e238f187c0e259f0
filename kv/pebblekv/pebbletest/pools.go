package pebbletest

import "runtime"

// EmptyPools clears every sync.Pool. Call it before and after a testing/synctest bubble that uses Pebble. Pebble pools
// objects with channels, and a channel cannot be shared between a bubble and other code.
func EmptyPools() {
	runtime.GC()
	runtime.GC()
}
