// Package clusterbackup coordinates backups, exports and restores across the nodes of a cluster.
//
// A backup or export briefly pauses writes on all shard leaders, pins a snapshot of each shard and
// resumes writes. The data is then read from the nodes that hold the snapshots. A restore checks the
// free disk space of all affected nodes before it starts and again before it commits. It drops the
// read replicas for which it cannot confirm enough space.
package clusterbackup

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/wait"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/peer"
)

// Cluster gives a Coordinator access to the nodes.
type Cluster interface {
	Map() *catalog.Map
	// Poll returns the reports of the reachable nodes by node ID.
	Poll(ctx context.Context, mp *catalog.Map) map[string]*peerv1.GetReplicasResponse
	// Leaders returns the leader of each shard that has one, or an error that matches graph.ErrShardStopped.
	Leaders(ctx context.Context, mp *catalog.Map) (map[uint32]string, error)
	BackupSource(node string) (peer.BackupSource, error)
}

// Admin has the cluster operations that a restore needs.
type Admin interface {
	Bootstrapped() error
}

// Coordinator implements backend.Backup.
type Coordinator struct {
	cluster Cluster
	admin   Admin
	shards  Restorer
}

// New returns a Coordinator.
func New(cluster Cluster, admin Admin, shards Restorer) *Coordinator {
	return &Coordinator{cluster: cluster, admin: admin, shards: shards}
}

const (
	maxSnapshotAttempts = 20 // Attempts fail during elections and splits.
	snapshotRetryDelay  = 100 * time.Millisecond
	retainTimeout       = time.Second
	// maxWritePause limits how long a node pauses writes for a snapshot. After this time, the node
	// resumes writes on its own.
	maxWritePause = time.Second
	// These constants keep one slow shard from pausing the whole cluster repeatedly. A snapshot
	// attempt that paused writes for a long time counts slowAttemptWeight times toward the retry
	// limit. The delay before a retry is retryDelayFactor times the duration of the failed attempt.
	slowAttemptWeight = 5
	retryDelayFactor  = 10
)

var errNoLeader = errors.New("no leader")

// BeginBackup takes a consistent snapshot of all shards.
func (c *Coordinator) BeginBackup(ctx context.Context) (*toolsv1.BeginBackupResponse, error) {
	return c.snapshot(ctx, func(id uint32, f snapshot.Info) error {
		if f.Backfilling {
			return fmt.Errorf("%w: shard %d is backfilling a new derived counter (see liana status for progress)",
				graph.ErrSnapshotUnavailable, id)
		}
		return nil
	})
}

// snapshot takes a snapshot of every shard while all leaders pause writes and cross-shard updates,
// so the snapshots are consistent with each other. It retries transient failures. The validate
// callback can reject a shard's snapshot by returning an error.
func (c *Coordinator) snapshot(
	ctx context.Context, validate func(id uint32, f snapshot.Info) error,
) (*toolsv1.BeginBackupResponse, error) {
	start := time.Now()
	for attempt := 1; ; attempt++ {
		// Each attempt has its own ID, so a delayed request cannot replace a newer snapshot.
		backupID := rand.Uint64()
		attemptStart := time.Now()
		res, err := c.trySnapshot(ctx, backupID, validate)
		elapsed := time.Since(attemptStart)

		if errors.Is(err, graph.ErrShardStopped) {
			return nil, err
		}
		if errors.Is(err, errNoLeader) && ctx.Err() == nil { // The attempt paused no writes, so no cleanup is needed.
			if time.Since(start)+elapsed > graph.LeaderTimeout {
				return nil, fmt.Errorf("%w: %w", graph.ErrSnapshotUnavailable, err)
			}
			_ = wait.Sleep(ctx, snapshotRetryDelay)
			continue
		}

		if elapsed > maxWritePause/4 {
			attempt += slowAttemptWeight - 1
		}
		if err == nil {
			return res, nil
		}

		canceled := ctx.Err() != nil
		if canceled || attempt >= maxSnapshotAttempts || errors.Is(err, graph.ErrSnapshotUnavailable) {
			c.retain(context.WithoutCancel(ctx), backupID, false)
			if canceled {
				return nil, err
			}
			return nil, fmt.Errorf("%w: %w", graph.ErrSnapshotUnavailable, err)
		}

		_ = wait.Sleep(ctx, max(snapshotRetryDelay, retryDelayFactor*elapsed))
		start = time.Now()
	}
}

func (c *Coordinator) trySnapshot(
	ctx context.Context, backupID uint64, validate func(id uint32, f snapshot.Info) error,
) (*toolsv1.BeginBackupResponse, error) {
	mp := c.cluster.Map()
	res := &toolsv1.BeginBackupResponse{Backup: backupID, ClusterId: mp.ClusterID, Level: mp.Level}

	leaderOf, err := c.cluster.Leaders(ctx, mp)
	if err != nil {
		return nil, err
	}

	leaders := map[string]bool{}
	for _, s := range mp.Shards {
		node := leaderOf[s.ID]
		if node == "" {
			return nil, fmt.Errorf("shard %d has %w", s.ID, errNoLeader)
		}
		leaders[node] = true
		res.Shards = append(res.Shards,
			&toolsv1.BackupShard{Id: s.ID, FirstSlot: uint32(s.First), LastSlot: uint32(s.Last), Node: node})
	}

	// Every leader must pause writes before the first snapshot is taken.
	start := time.Now()
	defer c.pauseWrites(context.WithoutCancel(ctx), leaders, backupID, 0)
	if err := c.pauseWrites(ctx, leaders, backupID, maxWritePause); err != nil {
		return nil, err
	}

	pausedCtx, cancel := context.WithTimeout(ctx, maxWritePause)
	defer cancel()

	states := make([]snapshot.Info, len(res.Shards))
	errs := make([]error, len(res.Shards))
	var wg sync.WaitGroup
	for i, s := range res.Shards {
		wg.Go(func() {
			source, err := c.cluster.BackupSource(s.Node)
			if err == nil {
				states[i], err = source.PinSnapshot(pausedCtx, snapshot.ID{Backup: backupID, Shard: s.Id})
			}
			if err == nil {
				err = validate(s.Id, states[i])
			}
			errs[i] = err
			s.Position = uint64(states[i].Position)
			s.History = []byte(states[i].History)
			s.Time = states[i].Time
		})
	}
	wg.Wait()

	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	if elapsed := time.Since(start); elapsed > maxWritePause {
		return nil, fmt.Errorf("snapshotting all shards took %v, but writes can be paused for only %v",
			elapsed, maxWritePause)
	}

	cut := map[uint32]snapshot.Info{}
	for i, s := range res.Shards {
		cut[s.Id] = states[i]
	}
	return res, snapshot.CheckCut(cut)
}

// forEachNode calls fn for all nodes concurrently and joins the errors.
func (c *Coordinator) forEachNode(nodes map[string]bool, fn func(peer.BackupSource) error) error {
	errs := make(chan error, len(nodes))
	for node := range nodes { // any order: the calls are concurrent
		go func() {
			source, err := c.cluster.BackupSource(node)
			if err == nil {
				err = fn(source)
			}
			errs <- err
		}()
	}
	var all error
	for range nodes {
		all = errors.Join(all, <-errs)
	}
	return all
}

// pauseWrites pauses writes and cross-shard updates on the nodes for d. A duration of 0 resumes them.
func (c *Coordinator) pauseWrites(ctx context.Context, nodes map[string]bool, backupID uint64, d time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, maxWritePause/2)
	defer cancel()
	return c.forEachNode(nodes, func(source peer.BackupSource) error { return source.PauseWrites(ctx, backupID, d) })
}

// retain renews or releases the snapshots of a backup. They expire a minute after the last renewal.
func (c *Coordinator) retain(ctx context.Context, backupID uint64, keep bool) {
	ctx, cancel := context.WithTimeout(ctx, retainTimeout)
	defer cancel()
	nodes := map[string]bool{}
	for _, n := range c.cluster.Map().Nodes {
		if n.State != catalog.Removed {
			nodes[n.ID] = true
		}
	}
	// Renewing and releasing are best effort.
	_ = c.forEachNode(nodes, func(source peer.BackupSource) error { return source.KeepSnapshots(ctx, backupID, keep) })
}

// RenewBackupLease renews the snapshots of a backup, or releases them if the backup is done.
func (c *Coordinator) RenewBackupLease(ctx context.Context, req *toolsv1.RenewBackupLeaseRequest) error {
	c.retain(ctx, req.GetBackup(), !req.GetDone())
	return nil
}

// ReadBackup reads one block from the node that holds the shard's snapshot.
func (c *Coordinator) ReadBackup(
	ctx context.Context, req *toolsv1.ReadBackupRequest,
) (*toolsv1.ReadBackupResponse, error) {
	source, err := c.cluster.BackupSource(req.GetNode())
	if err != nil {
		return nil, err
	}

	var known backup.Digest
	copy(known[:], req.GetKnownChecksum())
	b, err := source.ReadSnapshot(ctx, snapshot.ID{Backup: req.GetBackup(), Shard: req.GetShard()},
		req.GetAfter(), known)
	if err != nil {
		return nil, err
	}

	return &toolsv1.ReadBackupResponse{
		Rows:     uint32(b.Rows),
		Bytes:    uint32(b.Bytes),
		Last:     b.Last,
		Checksum: b.Digest[:],
		Content:  b.Content,
	}, nil
}
