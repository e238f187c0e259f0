package store

import (
	"context"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/ranking"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/shard"
)

// checkHost implements check.Host, so that package check does not depend on Raft.
type checkHost struct {
	replicas  *replica.Set
	transport *replica.Transport
	rankings  *ranking.Service
}

func (h checkHost) toCheckReplica(r *replica.Replica) *check.Replica {
	c := &check.Replica{Views: r.Views, Outbox: r.Outbox, Acquire: r.AcquireForScan, Fail: r.HandleFault}
	c.AcquireTotals = func(ctx context.Context) (*view.View, *graph.Totals, error) {
		return h.rankings.AcquireTotals(ctx, r)
	}
	c.Recount = func() { h.rankings.Recount(r.ID) }

	if group := r.Group(); group != nil && r.Views.Fault() == nil && !shard.IsCorrupt(group.Fault()) {
		c.Stopped = group.Fault()
	}
	return c
}

func (h checkHost) Replicas() (all []*check.Replica) {
	for _, r := range h.replicas.All() {
		all = append(all, h.toCheckReplica(r))
	}
	return all
}

func (h checkHost) Replica(id uint32) (*check.Replica, error) {
	r, err := h.replicas.Lookup(id)
	if err != nil {
		return nil, err
	}
	return h.toCheckReplica(r), nil
}

func (h checkHost) Execute(ctx context.Context, id uint32, cmd []byte) (graph.Position, error) {
	res, err := h.transport.Execute(ctx, id, cmd)
	return res.Cursor, err
}
