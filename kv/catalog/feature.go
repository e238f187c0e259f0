package catalog

// Feature levels are version numbers that make rolling upgrades safe. Each node registers the
// highest level that its binary supports. The cluster's level rises once all nodes support a higher
// one, and it never falls. Nodes that do not support the cluster's level are rejected.
//
// To add a log entry or message that older binaries cannot decode, increase CurrentLevel and use
// the addition only after Map.Level has reached the new level.
const (
	// MinLevel is the lowest cluster feature level that this binary supports. Only pre-release builds
	// used lower levels.
	MinLevel = 13
	// CurrentLevel is the highest feature level that this binary supports.
	CurrentLevel = deleteGatewayLevel
	// MaxLevel is the largest level that can be encoded.
	MaxLevel = 1<<31 - 1

	// recordBackupLevel adds RecordBackup and Map.LastBackup.
	recordBackupLevel = 14
	// deleteGatewayLevel adds DeleteGateway and Map.DeletionVersion.
	deleteGatewayLevel = 15
)

// RequiredLevel returns the feature level that the cluster must reach before an edit may be
// proposed.
func RequiredLevel(e Edit) uint32 {
	switch e.kind() {
	case kindRecordBackup:
		return recordBackupLevel
	case kindDeleteGateway:
		return deleteGatewayLevel
	}
	return MinLevel
}
