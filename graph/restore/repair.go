package restore

import (
	"context"
	"errors"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
)

// Repair applies one stage of the repairs in a report of [Archive.Check], as a cluster would. The caller must
// alternate between the two until no faults remain.
func (a *Archive) Repair(ctx context.Context, report *check.Report) error {
	n := newNetwork()
	defer n.close()
	if err := n.start(ctx, a, 0); err != nil {
		return err
	}

	var meta *graph.Metadata
	for id, r := range n.replicas { // any order: keeps the newest of each
		v := r.machine.Views().Peek()
		if meta == nil {
			meta = graph.NewMetadata(v.Owners, nil, time.Now)
		}
		meta.ObserveOwners(v.Owners)
		meta.ObserveSchema(v.Schema)

		// A backup has no change logs, so only a check can finish its repair.
		change := codec.StageChange{Incident: v.Recoveries.Incident, From: v.Recoveries.Stage, To: codec.RepairByCheck}
		if err := n.ProposeLocal(id, change.Encode()); err != nil {
			return err
		}
	}

	if _, err := check.New(repairHost{n}, meta).Repair(ctx, report); err != nil {
		return err
	}
	return n.waitUntilDelivered(ctx)
}

// repairHost is a check.Host that can only apply commands.
type repairHost struct{ *network }

func (repairHost) Replicas() []*check.Replica { return nil }

func (repairHost) Replica(uint32) (*check.Replica, error) { return nil, errors.ErrUnsupported }

func (h repairHost) Execute(_ context.Context, shard uint32, cmd []byte) (graph.Position, error) {
	return 0, h.ProposeLocal(shard, cmd)
}
