package replica

import (
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// Usage holds the size of a replica and its cumulative load. The load during a period is the
// difference between two values with the same Descriptor.
type Usage struct {
	Descriptor graph.ShardDescriptor
	// DiskBytes estimates the size of the shard's slots. It omits the logs and unflushed writes.
	DiskBytes uint64
	// LocalBytes is the same for the rows that belong to no slot, such as the change log.
	LocalBytes uint64
	ApplyTime  time.Duration
}

// Usage returns the usage of the running replicas by shard. It omits a replica that cannot be measured.
func (s *Set) Usage() map[uint32]Usage {
	out := map[uint32]Usage{}
	for _, r := range s.All() {
		v := r.Views.Peek()
		group := r.Group()
		if v == nil || v.Descriptor == nil || group == nil {
			continue
		}

		size, err := s.cfg.Store.EstimateDiskUsage(codec.DataSpan(v.Descriptor))
		if err != nil {
			continue
		}

		u := Usage{Descriptor: *v.Descriptor, DiskBytes: size, ApplyTime: group.Status().ApplyTime}
		for _, span := range codec.ShardParts(r.ID, v.Descriptor).Local {
			size, _ := s.cfg.Store.EstimateDiskUsage(span) // A size of 0 only makes the node seem fuller.
			u.LocalBytes += size
		}

		out[r.ID] = u
	}

	return out
}

// UploadInProgress returns "a bulk load" or "a restore" if one keeps a shard that this node leads from
// being split. Otherwise it returns "". It ignores followers, because they may be behind.
func (s *Set) UploadInProgress() string {
	for _, r := range s.All() {
		switch v := r.Views.Peek(); {
		case v == nil || !r.Views.IsLeader():
		case v.Load.InProgress():
			return "a bulk load"
		case v.Restoring:
			return "a restore"
		}
	}
	return ""
}
