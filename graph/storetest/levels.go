package storetest

import (
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/counter"
)

// RaiseLevel raises the feature level of all shards. A new node has graph.FirstFeatureLevel.
func (n *Node) RaiseLevel(level uint32) {
	n.T.Helper()
	n.Store.Meta().ObserveFeatureLevel(level)

	poll.Until(n.T, "all shards have the feature level", func() bool {
		isBehind := func(r *replica.Replica) bool { return r.Views.Peek().FeatureLevel < level }
		return !slices.ContainsFunc(n.Store.Replicas.All(), isBehind)
	})
}

// SetExpiringMetric stores a metric with an expiry, as earlier builds could. It bypasses the validation that now
// rejects such a write.
func (n *Node) SetExpiringMetric(c graph.CounterRef, value int64, expireAt time.Time) {
	n.T.Helper()
	edit := graph.CounterEdit{Counter: c, Kind: counter.Put, Value: value, ExpireAt: expireAt.UnixMicro()}

	proposal, err := n.Store.Replicas.Get(n.Store.Meta().ShardOf(c.Slot())).Propose(graphtest.EditCommand("", edit))
	graphtest.Must(n.T, err)
	_, err = proposal.Wait(n.T.Context())
	graphtest.Must(n.T, err)
}
