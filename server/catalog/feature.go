package catalog

// Feature levels are version numbers that make rolling upgrades safe. Each node registers the
// highest level that its binary supports. The cluster's level rises some time after all nodes support
// a higher one, and it never falls. Nodes that do not support the cluster's level are rejected.
// Package graph defines the level of this binary. See docs/development.md#change-a-format.

// MaxLevel is the largest valid level.
const MaxLevel = 1<<31 - 1

// RequiredLevel returns the feature level that the cluster must reach before an edit may be
// proposed. An edit that is added in a later level must return that level here.
func RequiredLevel(Edit) uint32 { return 1 }
