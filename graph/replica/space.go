package replica

import "github.com/lianadb/liana/kv/shard"

// Space has the operations that a node needs to reclaim the disk space of its replicas.
type Space struct{ replicas *Set }

// Space returns the disk space operations of the set.
func (s *Set) Space() Space { return Space{s} }

// DeletedBytes estimates the uncompressed size of the data that the node's replicas have deleted
// since the process started. The storage engine cannot estimate this, because the deletion of an
// edge is usually a merge operand and not a tombstone.
func (s Space) DeletedBytes() uint64 { return s.replicas.activity.DeletedBytes() }

// RenewSnapshots moves the view of every running replica to a new snapshot of the store. All
// replicas share the store, so the old snapshot of one idle replica would otherwise prevent
// compaction from reclaiming the data that the others delete.
//
// A replica with unwritten changes is about to renew its snapshot anyway, and a flush would pause its writes. It is
// skipped unless all is true.
func (s Space) RenewSnapshots(all bool) {
	for _, r := range s.replicas.All() {
		v := r.Views.Peek()
		busy := v != nil && v.Overlay != nil
		if group := r.Group(); group != nil && (all || !busy) {
			// Errors can be ignored, because the replica then keeps its old view, which is still correct.
			_ = group.Flush(func() { _ = r.Machine.RenewView() })
		}
	}
}

// ChangeLogBytes returns the uncompressed size of the change logs of the node's replicas.
func (s Space) ChangeLogBytes() (bytes uint64) {
	for _, r := range s.replicas.All() {
		if v := r.Views.Peek(); v != nil {
			bytes += v.ChangeLogSize().Bytes
		}
	}
	return bytes
}

// TrimChangeLogs proposes to drop the oldest fraction (0 to 1) of the change log of every shard
// that this node leads. It returns the number of proposals and does not wait for them.
func (s Space) TrimChangeLogs(fraction float64) (shards int) {
	for _, r := range s.replicas.All() {
		group := r.Group()
		v := r.Views.Peek()
		if group == nil || v == nil || !r.Views.IsLeader() {
			continue
		}
		// The reduced retention is temporary, because the store's reconciler restores the configured limits.
		reduced, ok := v.Retention.Reduced(fraction)
		if !ok {
			continue
		}
		if _, err := group.ProposeAsync(reduced.Encode(), shard.System); err == nil {
			shards++
		}
	}
	return shards
}
