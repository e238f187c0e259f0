package sink

import (
	"context"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph/changelog"
)

// errWaiting means that a shard must not publish yet, because its events would overtake earlier
// events of the same vertices.
var errWaiting = errors.New("the parent shard has not published its changes up to the split")

// errSuperseded means that a shard must not publish, even if an operator resumes it.
var errSuperseded = errors.New("the cluster was recovered without this node")

// checkpointReader is the part of a Writer that plan uses.
type checkpointReader interface {
	Checkpoint(ctx context.Context, shard uint32) (*Checkpoint, error)
	Started(ctx context.Context, parent uint32, clusterID string) (bool, error)
}

// epochReader fails for the checkpoints that a node must not continue because of their epoch.
type epochReader struct {
	checkpointReader
	own Checkpoint // only the node's cluster and epoch
}

func (r epochReader) Checkpoint(ctx context.Context, shard uint32) (*Checkpoint, error) {
	c, err := r.checkpointReader.Checkpoint(ctx, shard)
	switch {
	case c == nil || err != nil:
		return nil, err
	case c.Supersedes(r.own):
		return nil, fmt.Errorf("%w: the destination belongs to epoch %v; stop this node, "+
			"or give it another topic or stream prefix", errSuperseded, c.Epoch)
	case c.ClusterID == r.own.ClusterID && c.Epoch.Conflicts(r.own.Epoch):
		return nil, errWrongCluster // Separate recoveries give the same positions to different changes.
	}
	return c, nil
}

// plan returns the checkpoint from which a shard continues. If it is pending, the shard must start
// a new generation. own is the shard's stored checkpoint, or nil. seen is the last generation that the
// worker has published, or 0.
func plan(
	ctx context.Context, r checkpointReader, cfg *Config, own *Checkpoint, head *changelog.Batch, seen Generation,
) (Checkpoint, error) {
	switch {
	case isLost(own, cfg.ClusterID, seen):
	case own != nil && own.ClusterID == cfg.ClusterID:
		err := checkContinues(*own, head)
		if errors.Is(err, errDiverged) && head.Origin != nil && own.Epoch == cfg.Epoch {
			return planDivergedChild(ctx, r, own, head)
		}
		return *own, err
	case head.Origin != nil:
		// Only a new shard may continue its parent's generation. Any other has lost its checkpoint.
		if started, err := r.Started(ctx, head.Origin.Parent, cfg.ClusterID); err != nil {
			return Checkpoint{}, err
		} else if !started {
			return planChild(ctx, r, cfg.ClusterID, own, head)
		}
	case own != nil:
		return Checkpoint{}, errWrongCluster
	}

	// This shard has no usable checkpoint, but another cluster may have used the destination. Every
	// cluster has shard 0, so its checkpoint reveals that case.
	first, err := r.Checkpoint(ctx, 0)
	switch {
	case err != nil:
		return Checkpoint{}, err
	case first != nil && !first.Deleted && first.ClusterID != cfg.ClusterID:
		return Checkpoint{}, errWrongCluster
	case hasWholeHistory(head):
		return Checkpoint{Start: StartOldest, Pending: true}, nil
	}
	return Checkpoint{Start: cfg.Start, Pending: true}, nil
}

// isLost reports whether the destination has lost the shard's last generation. Consumers may have
// seen that generation, and would then drop the events of any earlier one.
func isLost(own *Checkpoint, clusterID string, seen Generation) bool {
	if own == nil {
		return seen > 0
	}
	rolledBack := own.ClusterID == clusterID && own.Generation < seen
	return own.Deleted || rolledBack
}

// hasWholeHistory reports whether the change log alone can rebuild exactly the shard's current slots.
func hasWholeHistory(head *changelog.Batch) bool {
	own := head.Owners.OfShard(head.Shard)
	isRecovered := new(changelog.Cursor).PrecedesRecovery(head)
	return head.Trimmed == 0 && !isRecovered && own != nil && own.Version == 0
}

// checkContinues returns an error unless the change log continues where c ends.
func checkContinues(c Checkpoint, head *changelog.Batch) error {
	if c.Pending {
		return nil
	}
	return explain(c.cursor().Check(head))
}

// planDivergedChild implements plan for a shard that a split created, and whose checkpoint is from another history.
// If the parent was resumed before the split, the checkpoint belongs to a lost shard with the same ID, and the operator
// has accepted that loss.
func planDivergedChild(
	ctx context.Context, r checkpointReader, own *Checkpoint, head *changelog.Batch,
) (Checkpoint, error) {
	parent, err := r.Checkpoint(ctx, head.Origin.Parent)
	if err != nil {
		return Checkpoint{}, err
	}
	if parent == nil || parent.Generation <= own.Generation || parent.Since >= head.Origin.Base {
		return *own, errDiverged
	}
	return planChild(ctx, r, own.ClusterID, nil, head)
}

// planChild implements plan for a new shard that a split created. own is nil or from another cluster.
func planChild(
	ctx context.Context, r checkpointReader, clusterID string, own *Checkpoint, head *changelog.Batch,
) (Checkpoint, error) {
	parent, err := r.Checkpoint(ctx, head.Origin.Parent)
	if err != nil {
		return Checkpoint{}, err
	}

	base := head.Origin.Base
	hasParent := parent != nil && parent.ClusterID == clusterID
	switch {
	// This shard's checkpoint was written by another cluster. It is obsolete only if the parent shard has a newer
	// generation, which means that this cluster has taken over the destination since.
	case own != nil && !(hasParent && parent.Generation > own.Generation):
		return Checkpoint{}, errWrongCluster
	// A pending generation may still be replaced by one that starts at another position.
	case !hasParent || parent.Pending || parent.Position < base:
		return Checkpoint{}, fmt.Errorf("%w (shard %d)", errWaiting, head.Origin.Parent)
	case parent.Since >= base:
		return Checkpoint{Start: parent.Start, Pending: true, Continuous: parent.Continuous, Position: base}, nil
	}

	inherited := *parent
	inherited.Position = base
	inherited.Timeline = base.Timeline(head.History)
	return inherited, checkContinues(inherited, head)
}

// planRecovered returns the pending checkpoint that replaces old, which is from before a recovery.
func planRecovered(
	ctx context.Context, r checkpointReader, old Checkpoint, head *changelog.Batch, start Start,
) (Checkpoint, error) {
	if origin := head.Origin; origin != nil {
		// old may belong to a shard whose split was lost, and whose ID a later split has used again.
		parent, err := r.Checkpoint(ctx, origin.Parent)
		if err != nil {
			return Checkpoint{}, err
		}
		if parent != nil && parent.ClusterID == old.ClusterID && parent.Position < origin.Base {
			return Checkpoint{}, fmt.Errorf("%w (shard %d)", errWaiting, origin.Parent)
		}
	}

	return Checkpoint{Start: start, Pending: true, Continuous: true, Position: old.Position}, nil
}
