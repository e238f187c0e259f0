//go:build !race

package invariants

const race = false
