package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/peer"
)

// Deliverer sends batches of cross-shard updates from a shard's outbox to shards on other nodes.
type Deliverer struct {
	self    string
	maps    *catalog.MapCache
	pool    *peer.Pool
	leaders sync.Map // shard ID to the node that accepted the last delivery
}

// deliveryTimeout limits the first attempt to deliver to a node. After it expires, the shard's
// other replicas are tried, because the node may have a stalled disk and no longer be the leader.
// If they report no new leader, the node is probably just busy and is retried with
// slowDeliveryTimeout. With the short timeout, every attempt would expire while waiting in the
// node's queue. Retries are safe because deliveries are idempotent.
const (
	deliveryTimeout     = 3 * time.Second
	slowDeliveryTimeout = time.Minute
)

// Deliver sends an encoded batch of cross-shard updates to the leader of a shard, following
// redirects from other replicas.
func (d *Deliverer) Deliver(ctx context.Context, to uint32, delivery []byte) ([]byte, error) {
	var lastErr error = &graph.MovedError{Shard: to}
	nodes := replicaNodes(d.maps.Map(), to)

	tryNext := func(node string) {
		if i := slices.Index(nodes, node); i > 0 {
			nodes[0], nodes[i] = nodes[i], nodes[0]
		}
	}
	if leader, known := d.leaders.Load(to); known {
		tryNext(leader.(string))
	}

	// Two rounds let a node that has timed out get a second attempt with the longer timeout.
	timedOut, leaderChanged := "", false // the node that timed out; whether another node is now the leader
	for range 2 * len(nodes) {
		node := nodes[0]
		nodes = append(nodes[1:], node)
		if node == d.self {
			continue
		}

		timeout := deliveryTimeout
		if node == timedOut && !leaderChanged {
			timeout = slowDeliveryTimeout
		}

		start := time.Now()
		response, err := d.deliverAt(ctx, node, to, delivery, timeout)
		if err == nil {
			d.leaders.Store(to, node)
			return response, nil
		}
		if ctx.Err() != nil {
			return nil, err
		}

		lastErr = err
		if moved, ok := errors.AsType[*graph.MovedError](err); ok {
			tryNext(moved.Leader)
			leaderChanged = moved.Leader != timedOut
		} else if time.Since(start) > timeout/2 { // Count this as a timeout: the remote deadline can expire first.
			timedOut = node
			leaderChanged = false
		}
	}
	return nil, lastErr
}

func (d *Deliverer) deliverAt(
	ctx context.Context, node string, to uint32, delivery []byte, timeout time.Duration,
) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c, err := d.pool.Client(node)
	if err != nil {
		return nil, err
	}
	return c.Deliver(ctx, to, delivery)
}

// replicaNodes returns the nodes that may lead a shard.
func replicaNodes(mp *catalog.Map, id uint32) []string {
	if s := mp.Shard(id); s != nil {
		nodes := desiredNodes(s)
		if s.Moving != nil && s.Moving.From != "" {
			nodes = append(nodes, s.Moving.From) // It may lead until its replacement has copied the data.
		}
		return nodes
	}

	for i := range mp.Shards { // A shard that a split is creating is on the same nodes as the shard being split.
		if v := mp.Shards[i].Splitting; v != nil && v.New == id {
			return desiredNodes(&mp.Shards[i])
		}
	}
	return nil
}
