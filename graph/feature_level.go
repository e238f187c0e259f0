package graph

// A feature level identifies the formats and commands that a release supports. The catalog raises the
// cluster's level some time after all nodes support a higher one. Each shard then records the level in its
// log, so that all replicas begin to use the new formats at the same entry. A level never falls.
//
// To add a row, log entry or message that older binaries cannot decode, increase CurrentFeatureLevel and use
// the addition only at that level. See docs/development.md#change-a-format.
const (
	// FirstFeatureLevel is the level of release 0.1, and of a shard that has recorded no level.
	FirstFeatureLevel = 1
	// CurrentFeatureLevel is the highest level that this binary supports.
	CurrentFeatureLevel = 2
)

// FeatureLevel returns the highest level that this node has seen in the cluster map or in a shard. All nodes
// support it, but some shards may not have recorded it yet.
func (md *Metadata) FeatureLevel() uint32 { return max(md.featureLevel.Load(), FirstFeatureLevel) }

// ObserveFeatureLevel records that the cluster has reached a level. Package store then proposes the level
// to the shards that this node leads.
func (md *Metadata) ObserveFeatureLevel(level uint32) {
	for {
		old := md.featureLevel.Load()
		if level <= old || md.featureLevel.CompareAndSwap(old, level) {
			return
		}
	}
}
