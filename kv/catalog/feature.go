package catalog

// Feature levels make rolling upgrades safe. Each node registers with the level of its binary. The
// cluster's level rises to the lowest level of its nodes and never falls, and nodes below it are
// rejected.
//
// To add a log entry or message that older binaries cannot decode, increase CurrentLevel and use
// the addition only after Map.Level has reached the new level.
const (
	// MinLevel is the oldest level that this binary is compatible with. Lower levels belong to
	// pre-release builds.
	MinLevel = 13
	// CurrentLevel is the highest feature level that this binary supports.
	CurrentLevel = MinLevel
	// MaxLevel is the largest level that can be encoded.
	MaxLevel = 1<<31 - 1
)

// RequiredLevel returns the level that the cluster must reach before an edit may be proposed. All
// existing edits are available at MinLevel.
func RequiredLevel(Edit) uint32 { return MinLevel }
