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
	freezeTries = 20 // while leaders change, or a split is under way
	freezePause = 100 * time.Millisecond
	// restTime is how long writes and deliveries rest at most, where nobody ends that.
	restTime = time.Second
	// A try in which they rested for long counts as slowTries, and they go on for restShare times
	// as long before the next: one slow shard does not hold up all the others.
	slowTries = 5
	restShare = 10
)

var errNoLeader = errors.New("no leader")

// BeginBackup implements server.Backup.
func (m *Member) BeginBackup(ctx context.Context) (*pb.BeginBackupResponse, error) {
	return m.fix(ctx, func(id uint32, f graph.Frozen) error {
		if f.Counting {
			return fmt.Errorf("%w: shard %d is counting a derived counter that is new (liana status shows how far it is)", graph.ErrNoBackup, id)
		}
		return nil
	})
}

// fix keeps a view of each shard, taken while writes and deliveries rest on all nodes:
// graph.CheckCut tells why, and whether they fit. fit may refuse one for good.
func (m *Member) fix(ctx context.Context, fit func(id uint32, f graph.Frozen) error) (*pb.BeginBackupResponse, error) {
	start := time.Now()
	for try := 1; ; try++ {
		name := rand.Uint64() // a view of the try before that comes late takes the place of none
		began := time.Now()
		res, err := m.freeze(ctx, name, fit)
		took := time.Since(began)
		if errors.Is(err, errNoLeader) && ctx.Err() == nil { // Nothing was paused or frozen.
			if time.Since(start)+took > graph.LeaderTimeout {
				return nil, fmt.Errorf("%w: %w", graph.ErrNoBackup, err)
			}
			sleep(ctx, freezePause)
			continue
		}
		if took > restTime/4 {
			try += slowTries - 1
		}
		if err == nil {
			return res, nil
		}
		gone := ctx.Err() != nil
		if gone || try >= freezeTries || errors.Is(err, graph.ErrNoBackup) {
			m.keep(context.WithoutCancel(ctx), name, false)
			if gone {
				return nil, err
			}
			return nil, fmt.Errorf("%w: %w", graph.ErrNoBackup, err)
		}
		sleep(ctx, max(freezePause, restShare*took))
		start = time.Now()
	}
}

func (m *Member) freeze(ctx context.Context, name uint64, fit func(id uint32, f graph.Frozen) error) (*pb.BeginBackupResponse, error) {
	mp := m.Map()
	res := &pb.BeginBackupResponse{Backup: name, ClusterId: mp.ClusterID, Level: mp.Level}
	leaders := map[string]bool{}
	seen := observe(m.ask(ctx, mp))
	for _, s := range mp.Shards {
		node := seen[s.ID].leader
		if node == "" {
			return nil, fmt.Errorf("shard %d has %w", s.ID, errNoLeader)
		}
		leaders[node] = true
		res.Shards = append(res.Shards, &pb.BackupShard{Id: s.ID, FirstSlot: uint32(s.First), LastSlot: uint32(s.Last), Node: node})
	}
	// Nobody's writes may go on at one leader while another's view is taken already.
	began := time.Now()
	defer m.rest(context.WithoutCancel(ctx), leaders, name, 0)
	if err := m.rest(ctx, leaders, name, restTime); err != nil {
		return nil, err
	}
	resting, cancel := context.WithTimeout(ctx, restTime)
	defer cancel()
	states := make([]graph.Frozen, len(res.Shards))
	errs := make([]error, len(res.Shards))
	var wg sync.WaitGroup
	for i, s := range res.Shards {
		wg.Go(func() {
			k, err := m.keeper(s.Node)
			if err == nil {
				states[i], err = k.Freeze(resting, graph.FrozenName{Backup: name, Shard: s.Id})
			}
			if err == nil {
				err = fit(s.Id, states[i])
			}
			errs[i], s.Position, s.Time = err, states[i].Position, states[i].Time
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	if took := time.Since(began); took > restTime {
		return nil, fmt.Errorf("the views of all shards took %v, and writes rest for %v", took, restTime)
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

// keepers has nodes do something at once.
func (m *Member) keepers(nodes map[string]bool, do func(peer.BackupSource) error) error {
	errs := make(chan error, len(nodes))
	for node := range nodes { // any order: at once
		go func() {
			k, err := m.keeper(node)
			if err == nil {
				err = do(k)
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

// rest has writes and deliveries rest at nodes for a backup, or go on.
func (m *Member) rest(ctx context.Context, nodes map[string]bool, name uint64, d time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, restTime/2)
	defer cancel()
	return m.keepers(nodes, func(k peer.BackupSource) error { return k.Rest(ctx, name, d) })
}

// keep keeps the states of a backup, or lets them go: by themselves they go a minute later.
func (m *Member) keep(ctx context.Context, name uint64, keep bool) {
	ctx, cancel := context.WithTimeout(ctx, reportTime)
	defer cancel()
	nodes := map[string]bool{}
	for _, n := range m.Map().Nodes {
		if n.State != catalog.Removed {
			nodes[n.ID] = true
		}
	}
	_ = m.keepers(nodes, func(k peer.BackupSource) error { return k.KeepFrozen(ctx, name, keep) }) // who is away has none
}

// KeepBackup implements server.Backup.
func (m *Member) KeepBackup(ctx context.Context, req *pb.KeepBackupRequest) error {
	m.keep(ctx, req.GetBackup(), !req.GetDone())
	return nil
}

// ReadBackup implements server.Backup.
func (m *Member) ReadBackup(ctx context.Context, req *pb.ReadBackupRequest) (*pb.ReadBackupResponse, error) {
	k, err := m.keeper(req.GetNode())
	if err != nil {
		return nil, err
	}
	var has backup.Digest
	copy(has[:], req.GetKnownChecksum())
	b, err := k.ReadFrozen(ctx, graph.FrozenName{Backup: req.GetBackup(), Shard: req.GetShard()}, req.GetAfter(), has)
	if err != nil {
		return nil, err
	}
	return &pb.ReadBackupResponse{Rows: uint32(b.Rows), Bytes: uint32(b.Bytes), Last: b.Last, Checksum: b.Digest[:], Content: b.Content}, nil
}
