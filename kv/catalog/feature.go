package catalog

// Feature levels are version numbers that make rolling upgrades safe. Each node registers the
// highest level that its binary supports. The cluster's level rises some time after all nodes support
// a higher one, and it never falls. Nodes that do not support the cluster's level are rejected.
//
// To add a row, log entry or message that older binaries cannot decode, increase CurrentLevel and use
// the addition only after Map.Level has reached the new level. See docs/compatibility.md.
const (
	// CurrentLevel is the highest feature level that this binary supports.
	CurrentLevel = 1
	// MaxLevel is the largest valid level.
	MaxLevel = 1<<31 - 1
)

// RequiredLevel returns the feature level that the cluster must reach before an edit may be
// proposed. An edit that is added in a later level must return that level here.
func RequiredLevel(Edit) uint32 { return 1 }
