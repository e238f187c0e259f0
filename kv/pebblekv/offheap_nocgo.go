//go:build !cgo

package pebblekv

// OffHeap reports whether Pebble allocates its block cache and memtables outside the Go heap, where
// Go's memory limit does not count them. It does so if cgo is enabled.
const OffHeap = false
