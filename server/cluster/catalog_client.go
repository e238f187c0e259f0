package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wait"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/internal/backend"
	"github.com/lianadb/liana/server/peer"
)

// catalogClient watches and edits the cluster map. It works whether or not this node has a replica
// of the catalog, the Raft group that stores the map.
type catalogClient struct {
	self    string
	maps    *catalog.MapCache
	replica *catalogReplica
	pool    *peer.Pool
	log     *slog.Logger
	stopped func(shard uint32) error // See Member.Stopped.
}

const (
	watchRetryDelay    = 500 * time.Millisecond
	remoteWatchTimeout = time.Second // limits a watch of another node if this node has a catalog replica
	registerRetryDelay = time.Second
	proposeTimeout     = 5 * time.Second
	saveInterval       = 100 * time.Millisecond
)

// follow keeps the cached cluster map current. It reads the map from the local catalog replica
// while that replica has contact with a leader. Otherwise it gets the map from other nodes, because
// the local replica may have been removed during a partition and would then never be updated again.
func (c *catalogClient) follow(ctx context.Context) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		timeout := time.Duration(math.MaxInt64)
		if local := c.replica.mapCache(); local != nil {
			timeout = remoteWatchTimeout // Watch another node only briefly, then try the local replica again.
			c.copyFromReplica(ctx, local)
			if c.replica.hasLeaderContact() {
				continue
			}
		}
		if node := c.nodeToWatch(attempt); node != "" {
			if c.isRemoteStandby(node) { // It may fall behind, and this node would then miss a revoked key.
				timeout = remoteWatchTimeout
			}
			if err := c.watch(ctx, node, timeout); err != nil && ctx.Err() == nil {
				c.log.Debug("the stream of cluster map updates ended", "node", node, "error", err)
			}
		}
		_ = wait.Sleep(ctx, watchRetryDelay)
	}
}

// copyFromReplica waits briefly for the local replica to apply a newer map, and caches it.
func (c *catalogClient) copyFromReplica(ctx context.Context, local *catalog.MapCache) {
	have := c.maps.Map().Version
	select {
	case <-local.NewerThan(have):
	case <-ctx.Done():
		return
	case <-time.After(watchRetryDelay): // Do not wait forever: the replica may have been destroyed.
		return
	}
	if err := c.maps.Apply(local.Map().Since(have)); err != nil {
		c.log.Error("failed to update the cluster map from the local catalog replica", "error", err)
		_ = wait.Sleep(ctx, watchRetryDelay) // The replica's map stays newer, so nothing else delays the retry.
	}
}

// candidateNodes returns the other nodes, without those of remote standby regions. Nodes with a catalog voter
// come first.
func (c *catalogClient) candidateNodes() (nodes []string) {
	mp := c.maps.Map()
	for _, r := range mp.Catalog.Replicas {
		nodes = append(nodes, r.Node)
	}
	for _, other := range mp.Nodes {
		if other.State != catalog.Removed && !slices.Contains(nodes, other.ID) && !c.isRemoteStandby(other.ID) {
			nodes = append(nodes, other.ID)
		}
	}
	return slices.DeleteFunc(nodes, func(id string) bool { return id == c.self })
}

func (c *catalogClient) isRemoteStandby(node string) bool {
	mp := c.maps.Map()
	return mp.RegionOf(node) != mp.RegionOf(c.self) && mp.IsNonVotingStandby(node)
}

// nodeToWatch returns the node to watch on attempt n, or "". Each cycle tries the catalog's voters, and then one
// other storage node and one gateway, because the voters may have moved while this node was down. A node without a
// catalog replica delays the next attempt by seconds, so a cycle through all nodes would let a revoked key work for
// minutes in a large cluster.
func (c *catalogClient) nodeToWatch(n int) string {
	mp := c.maps.Map()
	var nodes, storage, gateways []string
	for _, other := range mp.Nodes {
		switch {
		case other.ID == c.self || other.State == catalog.Removed:
		case mp.Catalog.HasVoter(other.ID):
			nodes = append(nodes, other.ID)
		case other.Storage:
			storage = append(storage, other.ID)
		default:
			gateways = append(gateways, other.ID)
		}
	}

	cycle := n / max(1, len(nodes)+min(1, len(storage))+min(1, len(gateways)))
	for _, others := range [][]string{storage, gateways} {
		if len(others) > 0 {
			nodes = append(nodes, inTurn(others, cycle))
		}
	}
	return inTurn(nodes, n)
}

// inTurn returns the node for attempt n, or "" if there is none.
func inTurn(nodes []string, n int) string {
	if len(nodes) == 0 {
		return ""
	}
	return nodes[n%len(nodes)]
}

func (c *catalogClient) watch(ctx context.Context, node string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	client, err := c.pool.Client(node)
	if err != nil {
		return err
	}
	return client.WatchMap(ctx, c.maps.Map().Version, func(delta []byte) error {
		d, err := catalog.DecodeDelta(delta)
		if err != nil {
			return err
		}
		if err := c.maps.Apply(d); err != nil {
			return err
		}

		if c.isRemoteStandby(node) { // This ends a long watch after a switch.
			return errors.New("the node is in a standby region")
		}
		return nil
	})
}

func (c *catalogClient) waitForInitialMap(ctx context.Context) error {
	select {
	case <-c.maps.NewerThan(0):
		return nil
	case <-ctx.Done():
		return fmt.Errorf("catalog: the cluster has no map yet: %w", ctx.Err())
	}
}

// edit proposes an edit to the catalog leader. If this node has no cluster map yet, it first waits
// for one. Afterward, it waits up to proposeTimeout for the edited map to reach this node, so that
// callers can read their own writes.
func (c *catalogClient) edit(ctx context.Context, expected uint64, e catalog.Edit) error {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()

	if err := c.waitForInitialMap(ctx); err != nil {
		return err
	}
	if need, have := catalog.RequiredLevel(e), c.maps.Map().Level; need > have {
		return fmt.Errorf(
			"%w: the operation requires feature level %d, but the cluster is at level %d: upgrade all nodes first",
			catalog.ErrRejected, need, have)
	}

	cmd, err := catalog.EncodeCommand(expected, e)
	if err != nil {
		return err
	}

	res, err := c.propose(ctx, cmd)
	if err != nil {
		// A command with an unknown outcome may still be applied after a restart, which the caller must learn.
		if stopped := c.stopped(catalogShard); stopped != nil && !errors.Is(err, kv.ErrOutcomeUnknown) {
			return stopped
		}
		return fmt.Errorf("catalog: %w", err)
	}
	if res.Err != nil { // Every rejection matches ErrRejected. %.0w wraps it without printing it.
		return fmt.Errorf("%w%.0w", res.Err, catalog.ErrRejected)
	}

	_, _ = c.waitFor(ctx, func(mp *catalog.Map) bool { return mp.Version >= res.Version })
	return nil
}

// editForOperator is like edit, but wraps catalog rejections in backend.ErrOperationRejected.
func (c *catalogClient) editForOperator(ctx context.Context, version uint64, e catalog.Edit) error {
	err := c.edit(ctx, version, e)
	if errors.Is(err, catalog.ErrRejected) {
		return rejectOperation(err)
	}
	return err
}

// retryIfStale runs the callback. Whenever the callback returns catalog.ErrStale, it waits for a
// newer cluster map and retries.
func (c *catalogClient) retryIfStale(ctx context.Context, do func() error) error {
	for {
		version := c.maps.Map().Version
		err := do()
		if !errors.Is(err, catalog.ErrStale) {
			return err
		}
		select {
		case <-c.maps.NewerThan(version):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// propose sends cmd to the catalog leader. It tries one node after another for up to graph.LeaderTimeout.
func (c *catalogClient) propose(ctx context.Context, cmd []byte) (catalog.Result, error) {
	res, err := c.replica.propose(ctx, cmd)

	start := time.Now()
	for attempt := 0; isSafeToRetry(err) && ctx.Err() == nil && time.Since(start) < graph.LeaderTimeout; attempt++ {
		node := inTurn(c.candidateNodes(), attempt)
		var moved *graph.MovedError
		if errors.As(err, &moved) && moved.Leader != "" {
			node = moved.Leader
		}

		if node == "" || node == c.self || attempt%4 == 3 {
			res, err = c.replica.propose(ctx, cmd)
		} else {
			res, err = c.proposeAt(ctx, node, cmd)
		}
		if isSafeToRetry(err) {
			_ = wait.Sleep(ctx, 20*time.Millisecond)
		}
	}
	return res, err
}

// isSafeToRetry reports whether err guarantees that the command was not proposed.
func isSafeToRetry(err error) bool {
	if errors.Is(err, kv.ErrOutcomeUnknown) {
		return false
	}
	return errors.Is(err, kv.ErrNotLeader) || errors.Is(err, graph.ErrUnreachable)
}

func (c *catalogClient) proposeAt(ctx context.Context, node string, cmd []byte) (catalog.Result, error) {
	client, err := c.pool.Client(node)
	if err != nil {
		return catalog.Result{}, err
	}
	res, err := client.Propose(ctx, &peerv1.ProposeRequest{Command: cmd})
	if err != nil {
		return catalog.Result{}, err
	}
	return resultFromProto(res), nil
}

// checkBootstrapped returns backend.ErrBootstrapping, with the reason, until every shard of a new
// cluster has all its replicas. During that time, the node must report that it is not ready and
// must reject data writes, because they would be stored on too few nodes.
func (c *catalogClient) checkBootstrapped() error {
	mp := c.maps.Map()
	if mp.Version == 0 {
		return fmt.Errorf("%w: the catalog is being created", backend.ErrBootstrapping)
	}
	if !mp.Bootstrapping {
		return nil
	}

	nodes := len(mp.ActiveStorageNodes(mp.PrimaryRegion))
	if nodes < mp.Replication {
		return fmt.Errorf("%w: %d of %d storage nodes have joined; start any others with --join",
			backend.ErrBootstrapping, nodes, mp.Replication)
	}
	return fmt.Errorf("%w: not every shard has %d voters yet; `liana cluster status` shows the progress",
		backend.ErrBootstrapping, mp.Replication)
}

// waitFor blocks until the cluster map satisfies the done predicate or ctx ends. It tests the
// current map and then each update.
func (c *catalogClient) waitFor(ctx context.Context, done func(*catalog.Map) bool) (*catalog.Map, error) {
	for {
		mp := c.maps.Map()
		if done(mp) {
			return mp, nil
		}
		select {
		case <-c.maps.NewerThan(mp.Version):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// subscribe calls fn with the first available map and after each update, until ctx ends.
func (c *catalogClient) subscribe(ctx context.Context, fn func(*catalog.Map)) {
	_, _ = c.waitFor(ctx, func(mp *catalog.Map) bool {
		if mp.Version > 0 {
			fn(mp)
		}
		return false
	})
}
