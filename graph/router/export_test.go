package router

import (
	"context"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
)

// This file exports internals to package router_test. The tests are there because storetest imports this package.

type FailedItem = failedItem

var (
	VerticesToCheck   = (*Router).verticesToCheck
	CheckRemoteStates = (*Router).checkRemoteStates
)

func (r *Router) SmallLimiter() *admission.Limiter { return r.admission.small }
func (r *Router) BatchLimiter() *admission.Limiter { return r.admission.batch }
func (r *Router) SetQuerySlots(n int)              { r.admission.queries = admission.NewSlots(n) }
func (r *Router) NodeForWrite(shard uint32) string { return r.chooseNode(shard, 0, kindWrite) }
func (r *Router) AssumeLocalLeader(shard uint32)   { r.leaders[shard].Store(&r.cfg.Self) }

func (r *Router) WriteToShardZero(
	ctx context.Context, items int, call func(context.Context, Service, []int) (*graph.Token, []FailedItem, error),
) (*graph.Token, []int, error) {
	return r.routeBatch(ctx, items, kindWrite, func(int) graph.Slot { return 0 }, call)
}

// CountNodesForWrites returns the number of nodes among which a batch of writes is divided.
func (r *Router) CountNodesForWrites(items int, slotAt func(int) graph.Slot) int {
	return len(r.groupBy(allIndexes(items), slotAt, r.NodeForWrite))
}

// SetMarksLease gives a shard a lease without marks that is due for renewal, and ends after d.
func (r *Router) SetMarksLease(shard uint32, d time.Duration) {
	r.marks.byShard[shard].granted.Store(&grantedMarks{end: r.marks.now() + d})
	r.marks.byShard[shard].renewAt.Store(0)
}
