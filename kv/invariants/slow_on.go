//go:build invariants

package invariants

// Slow guards assertions that read the store or repeat the work that a cache saves.
const Slow = true
