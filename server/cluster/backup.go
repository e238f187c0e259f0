package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/catalog"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/backend"
	"github.com/lianadb/liana/server/peer"
)

var _ backend.Backup = (*Member)(nil)

// Times of the beginning of a backup.
const (
	maxSnapshotAttempts = 20 // while leaders change, or a split is under way
	snapshotRetryDelay  = 100 * time.Millisecond
	// maxWritePause is how long writes and deliveries rest at most, where nobody ends that.
	maxWritePause = time.Second
	// A try in which they rested for long counts as slowAttemptWeight, and they go on for retryDelayFactor times
	// as long before the next: one slow shard does not hold up all the others.
	slowAttemptWeight = 5
	retryDelayFactor  = 10
)

var errNoLeader = errors.New("no leader")

// BeginBackup implements server.Backup.
func (m *Member) BeginBackup(ctx context.Context) (*pb.BeginBackupResponse, error) {
	return m.snapshot(ctx, func(id uint32, f graph.Frozen) error {
		if f.Counting {
			return fmt.Errorf("%w: shard %d is counting a derived counter that is new (liana status shows how far it is)", graph.ErrSnapshotUnavailable, id)
		}
		return nil
	})
}

// snapshot keeps a view of each shard, taken while writes and deliveries rest on all nodes:
// graph.CheckCut tells why, and whether they fit. fit may refuse one for good.
func (m *Member) snapshot(ctx context.Context, validate func(id uint32, f graph.Frozen) error) (*pb.BeginBackupResponse, error) {
	start := time.Now()
	for attempt := 1; ; attempt++ {
		backupID := rand.Uint64() // a view of the try before that comes late takes the place of none
		attemptStart := time.Now()
		res, err := m.trySnapshot(ctx, backupID, validate)
		elapsed := time.Since(attemptStart)
		if errors.Is(err, errNoLeader) && ctx.Err() == nil { // Nothing was paused or frozen.
			if time.Since(start)+elapsed > graph.LeaderTimeout {
				return nil, fmt.Errorf("%w: %w", graph.ErrSnapshotUnavailable, err)
			}
			sleep(ctx, snapshotRetryDelay)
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
			m.retain(context.WithoutCancel(ctx), backupID, false)
			if canceled {
				return nil, err
			}
			return nil, fmt.Errorf("%w: %w", graph.ErrSnapshotUnavailable, err)
		}
		sleep(ctx, max(snapshotRetryDelay, retryDelayFactor*elapsed))
		start = time.Now()
	}
}

func (m *Member) trySnapshot(ctx context.Context, backupID uint64, validate func(id uint32, f graph.Frozen) error) (*pb.BeginBackupResponse, error) {
	mp := m.Map()
	res := &pb.BeginBackupResponse{Backup: backupID, ClusterId: mp.ClusterID, Level: mp.Level}
	leaders := map[string]bool{}
	seen := raftGroups(m.poll(ctx, mp))
	for _, s := range mp.Shards {
		node := seen[s.ID].leader
		if node == "" {
			return nil, fmt.Errorf("shard %d has %w", s.ID, errNoLeader)
		}
		leaders[node] = true
		res.Shards = append(res.Shards, &pb.BackupShard{Id: s.ID, FirstSlot: uint32(s.First), LastSlot: uint32(s.Last), Node: node})
	}
	// Nobody's writes may go on at one leader while another's view is taken already.
	start := time.Now()
	defer m.pauseWrites(context.WithoutCancel(ctx), leaders, backupID, 0)
	if err := m.pauseWrites(ctx, leaders, backupID, maxWritePause); err != nil {
		return nil, err
	}
	pausedCtx, cancel := context.WithTimeout(ctx, maxWritePause)
	defer cancel()
	states := make([]graph.Frozen, len(res.Shards))
	errs := make([]error, len(res.Shards))
	var wg sync.WaitGroup
	for i, s := range res.Shards {
		wg.Go(func() {
			source, err := m.keeper(s.Node)
			if err == nil {
				states[i], err = source.Freeze(pausedCtx, graph.FrozenName{Backup: backupID, Shard: s.Id})
			}
			if err == nil {
				err = validate(s.Id, states[i])
			}
			errs[i], s.Position, s.Time = err, states[i].Position, states[i].Time
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	if elapsed := time.Since(start); elapsed > maxWritePause {
		return nil, fmt.Errorf("the views of all shards took %v, and writes rest for %v", elapsed, maxWritePause)
	}
	cut := map[uint32]graph.Frozen{}
	for i, s := range res.Shards {
		cut[s.Id] = states[i]
	}
	return res, graph.CheckCut(cut)
}

// keeper is a node as it answers in a backup.
func (m *Member) keeper(node string) (peer.BackupSource, error) {
	if node == m.cfg.Self.ID {
		return m.replicas.shards, nil
	}
	return m.cfg.Pool.Client(node)
}

// forEachNode has nodes do something at once.
func (m *Member) forEachNode(nodes map[string]bool, fn func(peer.BackupSource) error) error {
	errs := make(chan error, len(nodes))
	for node := range nodes { // any order: at once
		go func() {
			source, err := m.keeper(node)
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

// pauseWrites has writes and deliveries rest at nodes for a backup, or go on.
func (m *Member) pauseWrites(ctx context.Context, nodes map[string]bool, backupID uint64, d time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, maxWritePause/2)
	defer cancel()
	return m.forEachNode(nodes, func(source peer.BackupSource) error { return source.Rest(ctx, backupID, d) })
}

// retain keeps the states of a backup, or lets them go: by themselves they go a minute later.
func (m *Member) retain(ctx context.Context, backupID uint64, keep bool) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	nodes := map[string]bool{}
	for _, n := range m.Map().Nodes {
		if n.State != catalog.Removed {
			nodes[n.ID] = true
		}
	}
	_ = m.forEachNode(nodes, func(source peer.BackupSource) error { return source.KeepFrozen(ctx, backupID, keep) }) // who is away has none
}

// KeepBackup implements server.Backup.
func (m *Member) KeepBackup(ctx context.Context, req *pb.KeepBackupRequest) error {
	m.retain(ctx, req.GetBackup(), !req.GetDone())
	return nil
}

// ReadBackup implements server.Backup.
func (m *Member) ReadBackup(ctx context.Context, req *pb.ReadBackupRequest) (*pb.ReadBackupResponse, error) {
	source, err := m.keeper(req.GetNode())
	if err != nil {
		return nil, err
	}
	var known backup.Digest
	copy(known[:], req.GetKnownChecksum())
	b, err := source.ReadFrozen(ctx, graph.FrozenName{Backup: req.GetBackup(), Shard: req.GetShard()}, req.GetAfter(), known)
	if err != nil {
		return nil, err
	}
	return &pb.ReadBackupResponse{Rows: uint32(b.Rows), Bytes: uint32(b.Bytes), Last: b.Last, Checksum: b.Digest[:], Content: b.Content}, nil
}
