package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/kv/wait"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/backend"
)

// admin implements the operator commands for nodes and shards.
type admin struct {
	catalog *catalogClient
	nodes   *nodeClients
	schemas *schemaManager
}

// Bootstrapped implements backend.Cluster.
func (a *admin) Bootstrapped() error { return a.catalog.checkBootstrapped() }

// RecordBackup implements backend.Cluster.
func (a *admin) RecordBackup(ctx context.Context) error {
	return a.catalog.editForOperator(ctx, catalog.AnyVersion, &catalogv1.RecordBackup{Time: a.nodes.now().Unix()})
}

// RecordArchive implements backend.Cluster.
func (a *admin) RecordArchive(ctx context.Context, start, end int64, problem string) error {
	return a.catalog.editForOperator(ctx, catalog.AnyVersion,
		&catalogv1.RecordBackup{Archive: true, ArchiveStart: start, Time: end, Problem: problem})
}

// ArchiveRange implements backend.ClusterStats.
func (a *admin) ArchiveRange() (start, end int64) {
	mp := a.catalog.maps.Map()
	return mp.ArchiveStart, mp.ArchiveTime
}

// FeatureLevel implements backend.Cluster.
func (a *admin) FeatureLevel() uint32 { return a.catalog.maps.Map().Level }

// LastBackup implements backend.Cluster.
func (a *admin) LastBackup() int64 { return a.catalog.maps.Map().LastBackup }

// Overview polls all nodes. It returns the cluster's layout and the input for health checks.
func (a *admin) Overview(ctx context.Context) (*pb.GetClusterResponse, *health.Cluster) {
	mp := a.nodes.Map()
	reports := a.nodes.Poll(ctx, mp)
	groups := raftGroups(reports)

	out := &pb.GetClusterResponse{
		ClusterId:   mp.ClusterID,
		MapVersion:  mp.Version,
		Replication: uint32(mp.Replication),
		Level:       mp.Level,
		Warnings: slices.Concat(settingWarnings(mp, reports), saturationWarnings(mp, reports, groups),
			spaceWarnings(readReplicaSpace(mp, reports, groups))),

		PrimaryRegion: mp.PrimaryRegion,
	}

	for _, rep := range reports { // any order: sorted below
		out.Warnings = append(out.Warnings, rep.GetWarnings()...)
		out.AutoSplits = append(out.AutoSplits, rep.GetAutoSplits()...)
	}
	slices.Sort(out.AutoSplits)
	slices.Sort(out.Warnings)

	for _, n := range mp.Nodes {
		out.Nodes = append(out.Nodes, describeNode(mp, n, reports[n.ID]))
	}
	stopped := stoppedShards(mp, reports)
	for _, s := range append(slices.Clone(mp.Shards), mp.Catalog) {
		described := describeShard(s, groups[s.ID], reports)
		if err := stopped[s.ID]; err != nil {
			described.Stopped = err.Error()
		}
		out.Shards = append(out.Shards, described)
	}

	return out, a.nodes.healthOf(mp, reports)
}

func describeNode(mp *catalog.Map, n catalog.Node, rep *peerv1.GetReplicasResponse) *pb.ClusterNode {
	out := &pb.ClusterNode{
		Id:        n.ID,
		PeerAddr:  n.PeerAddr,
		GrpcAddr:  n.GRPCAddr,
		Zone:      n.Zone,
		Region:    n.Region,
		State:     n.State.String(),
		Reachable: rep != nil,
		Level:     n.Level,
	}

	if reading := ReadingOf(rep); reading.Confirmed {
		out.ClockOffsetMs = new(reading.Offset().Round(time.Millisecond).Milliseconds())
	}

	if n.Gateway {
		out.Roles = append(out.Roles, "gateway")
	}
	if n.Storage {
		out.Roles = append(out.Roles, "storage")
	}

	for _, r := range rep.GetReplicas() {
		if r.GetShard() == catalogShard {
			continue
		}
		if s := mp.Shard(r.GetShard()); s != nil && s.HasReadReplica(n.ID) {
			out.ReadReplicas++
			continue
		}

		out.Replicas++
		if r.GetLeader() {
			out.Leaders++
		}
	}

	return out
}

func describeShard(s catalog.Shard, group raftGroup, reports nodeReports) *pb.ClusterShard {
	out := &pb.ClusterShard{
		Id:        s.ID,
		FirstSlot: uint32(s.First),
		LastSlot:  uint32(s.Last),
		Catalog:   s.ID == catalogShard,
		Leader:    group.leader,
	}

	if out.Catalog {
		out.FirstSlot = 0
		out.LastSlot = 0
	}
	if s.Moving != nil {
		out.MovingFrom = s.Moving.From
		out.MovingTo = s.Moving.To
	}
	if s.Splitting != nil {
		out.SplittingInto = s.Splitting.New
		out.SplittingAt = uint32(s.Splitting.At)
	}

	describe := func(m raftMember) *pb.ClusterReplica {
		return &pb.ClusterReplica{
			Node:       m.node,
			Replica:    m.replica,
			Voter:      m.voter,
			Lag:        m.lag,
			Fault:      faultOf(reports[m.node], s.ID),
			CatchingUp: !m.voter && !m.caughtUp(),
		}
	}

	for _, m := range group.withoutReadReplicas(&s).members {
		out.Replicas = append(out.Replicas, describe(m))
	}

	for _, node := range s.ReadReplicas {
		m, isMember := group.memberOn(node)
		if !isMember {
			m = raftMember{node: node, empty: true, lag: group.applied}
		}
		if !m.voter {
			out.ReadReplicas = append(out.ReadReplicas, describe(m))
		}
	}

	if group.leader == "" {
		for _, node := range desiredNodes(&s) {
			out.Replicas = append(out.Replicas, &pb.ClusterReplica{Node: node, Fault: faultOf(reports[node], s.ID)})
		}
	}

	slices.SortFunc(out.Replicas, func(a, b *pb.ClusterReplica) int { return cmp.Compare(a.Node, b.Node) })
	return out
}

// rejectOperation wraps both backend.ErrOperationRejected and err, but says "rejected" only once.
func rejectOperation(err error) error {
	reason := strings.TrimPrefix(err.Error(), catalog.ErrRejected.Error()+": ")
	return fmt.Errorf("%w: %s%.0w", backend.ErrOperationRejected, reason, err) // %.0w wraps err without printing it.
}

// Drain starts moving all replicas off a node.
func (a *admin) Drain(ctx context.Context, node string) error {
	return a.catalog.retryIfStale(ctx, func() error {
		mp, status := a.clusterStatus(ctx)
		if err := catalog.CheckDrain(mp, node, status); err != nil {
			return rejectOperation(err)
		}
		return a.catalog.editForOperator(ctx, mp.Version, catalog.NewSetNodeState(node, catalog.Draining))
	})
}

// clusterStatus polls all nodes and returns the map and status that catalog.MakePlan needs.
func (a *admin) clusterStatus(ctx context.Context) (*catalog.Map, catalog.ClusterStatus) {
	mp := a.nodes.Map()
	reports := a.nodes.Poll(ctx, mp)
	status := reportedStatus(reports, raftGroups(reports))
	for _, n := range mp.Nodes {
		status.Unreachable[n.ID] = reports[n.ID] == nil
		// Treat an unreachable node without voters as dead, so that it does not count as spare
		// capacity.
		status.Dead[n.ID] = reports[n.ID] == nil && !mp.HasVoter(n.ID)
	}
	return mp, status
}

// Activate lets a draining node receive replicas again.
func (a *admin) Activate(ctx context.Context, node string) error {
	return a.catalog.retryIfStale(ctx, func() error {
		return a.catalog.editForOperator(ctx, a.nodes.Map().Version, catalog.NewSetNodeState(node, catalog.Active))
	})
}

// Remove permanently removes a node. An unreachable node that still has replicas is first marked as
// leaving, and is removed once those replicas have been rebuilt on other nodes.
func (a *admin) Remove(ctx context.Context, node string) error {
	return a.catalog.retryIfStale(ctx, func() error {
		mp, status := a.clusterStatus(ctx)
		if err := catalog.CheckRemoval(mp, node, status); err != nil {
			return rejectOperation(err)
		}
		state := catalog.Removed
		if mp.HasReplica(node) {
			state = catalog.Leaving
		}
		return a.catalog.editForOperator(ctx, mp.Version, catalog.NewSetNodeState(node, state))
	})
}

// SetReplication sets the desired number of replicas per shard.
func (a *admin) SetReplication(ctx context.Context, replicas int) error {
	return a.catalog.retryIfStale(ctx, func() error {
		edit := &catalogv1.SetReplication{Replicas: int64(replicas)}
		return a.catalog.editForOperator(ctx, a.nodes.Map().Version, edit)
	})
}

const rebalancePollInterval = time.Second

// Rebalance reports progress until no replica moves remain. It only observes the moves, which run
// in the background whether or not Rebalance is called.
func (a *admin) Rebalance(ctx context.Context, dryRun bool, progress func(*pb.RebalanceResponse) error) error {
	done := uint32(0)
	wasMoving := map[uint32]bool{}
	for {
		mp, status := a.clusterStatus(ctx)
		plan := catalog.MakePlan(mp, status)
		moving := movingShards(mp)

		for id := range wasMoving {
			if !moving[id] {
				done++
			}
		}
		wasMoving = moving

		remaining := len(plan.Steps) + len(moving)
		res := &pb.RebalanceResponse{
			MovesDone: done,
			MovesLeft: uint32(remaining),
			Moves:     describeMoves(mp, plan, dryRun),
			Done:      dryRun || remaining == 0,
		}
		if err := progress(res); err != nil {
			return err
		}
		if res.Done {
			return nil
		}
		if err := a.checkAllRun(mp); err != nil {
			return err
		}

		if err := wait.Sleep(ctx, rebalancePollInterval); err != nil {
			return err
		}
	}
}

func movingShards(mp *catalog.Map) map[uint32]bool {
	out := map[uint32]bool{}
	for _, s := range mp.Shards {
		if s.Moving != nil {
			out[s.ID] = true
		}
	}
	return out
}

func describeMoves(mp *catalog.Map, plan catalog.Plan, dryRun bool) []string {
	var out []string
	for _, s := range append(slices.Clone(mp.Shards), mp.Catalog) {
		if mv := s.Moving; mv != nil {
			out = append(out, describeMove(s.ID, mv.From, mv.To, "in progress"))
		}
	}
	if dryRun {
		for _, s := range plan.Steps {
			out = append(out, describeMove(s.Shard, s.From, s.To, s.Reason.String()))
		}
	}
	for _, s := range plan.Stuck {
		out = append(out, s.Message)
	}
	return out
}

func describeMove(id uint32, from, to, reason string) string {
	name := catalog.ShardName(id)
	switch {
	case from == "":
		return fmt.Sprintf("%s: add a replica on %s (%s)", name, to, reason)
	case to == "":
		return fmt.Sprintf("%s: remove the replica on %s (%s)", name, from, reason)
	}
	return fmt.Sprintf("%s: move from %s to %s (%s)", name, from, to, reason)
}
