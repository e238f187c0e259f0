package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"strconv"
	"time"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

const (
	laggingSinkName    = "lagging-sink"
	laggingArchiveName = "lagging-archive"
	lostVotersName     = "lost-voters"

	// shortLogEntries exceeds what the model's clients write to one shard in a round, so that they never
	// depend on the hold on unread changes.
	shortLogEntries = 4096
	backlogCounters = 200
)

// backlog is a set of counters outside the model, whose increments fill the change log of shard 0. One counter
// would not do, because the increments of a batch to the same counter become one change.
type backlog struct {
	keys  []string
	value int64 // of each counter
}

// newBacklog chooses keys in slot 0, because no split moves that slot to another shard.
func newBacklog(counters int) *backlog {
	b := new(backlog)
	for i := 0; len(b.keys) < counters; i++ {
		if key := expiringPrefix + "backlog" + strconv.Itoa(i); graph.SlotOfKey(key) == 0 {
			b.keys = append(b.keys, key)
		}
	}
	return b
}

// changes returns the number of changes that grow has made.
func (b *backlog) changes() int64 { return b.value * int64(len(b.keys)) }

// grow increments all counters until it has made at least n changes. It returns a token that covers them.
func (b *backlog) grow(s *systemRun, rng *rand.Rand, n int) (token string, err error) {
	var batch []*pb.Increment
	for _, key := range b.keys {
		batch = append(batch, &pb.Increment{Counter: &pb.CounterRef{Key: key}, Delta: 1})
	}

	for ; n > 0; n -= len(batch) {
		req := &pb.BatchIncrByRequest{Increments: batch, RequestId: fmt.Sprint("backlog", b.value)}
		err := s.retry(rng, func(ctx context.Context, d *daemon) error {
			resp, err := d.counters.BatchIncrBy(ctx, req)
			if failures := resp.GetErrors(); len(failures) > 0 {
				return fmt.Errorf("%w: %v", errTransient, failures[0])
			}
			token = resp.GetToken()
			return err
		})
		if err != nil {
			return "", fmt.Errorf("growing the backlog: %w", err)
		}
		b.value++
	}
	return token, nil
}

// joinNodesWithoutVoters makes sure that one storage node and one gateway have no voter of shard 0. It
// gives the storage node time to get its read replica, which it might not while the clients keep it busy.
func (s *systemRun) joinNodesWithoutVoters(rng *rand.Rand) error {
	if err := cmp.Or(s.joinSpareNode(rng), s.joinGateway(rng)); err != nil {
		return err
	}

	// Within this time, the nodes have measured an idle period. A node that has lost its copies waits much longer.
	deadline := time.Now().Add(70 * time.Second)
	return s.awaitCluster(rng, "copied", func(cluster *pb.GetClusterResponse) bool {
		return len(shardZero(cluster).GetReadReplicas()) > 0 || time.Now().After(deadline)
	})
}

// shardZero returns the status of the shard that owns slot 0.
func shardZero(cluster *pb.GetClusterResponse) *pb.ClusterShard {
	for _, shard := range cluster.GetShards() {
		if !shard.GetCatalog() && shard.GetFirstSlot() == 0 {
			return shard
		}
	}
	return nil
}

// awaitLayout waits until no replica has to move. It returns the nodes with a voter of shard 0, and the storage
// node without one. That node has a read replica, unless a fault or the load has cost it its copies.
func (s *systemRun) awaitLayout(rng *rand.Rand) (voters []*clusterNode, other *clusterNode, err error) {
	if err := s.rebalance(rng); err != nil {
		return nil, nil, err
	}

	err = s.awaitCluster(rng, "settled", func(cluster *pb.GetClusterResponse) bool {
		voters = nil
		for _, n := range s.storageNodes() {
			isLocal := func(r *pb.ClusterReplica) bool { return r.GetNode() == n.member(cluster).GetId() }
			if slices.ContainsFunc(shardZero(cluster).GetReplicas(), isLocal) {
				voters = append(voters, n)
			} else {
				other = n
			}
		}
		return clustertest.IsStable(cluster) && readReplicasCaughtUp(cluster)
	})
	return voters, other, err
}

// lagAndFillDisks returns a fault for a reader that has stopped. It builds a backlog that exceeds the usual size
// of a change log, injects the given faults, and then takes disk space away.
func lagAndFillDisks(b *backlog, faults systemFault) systemFault {
	inject := func(s *systemRun, rng *rand.Rand) {
		if _, err := b.grow(s, rng, 2*shortLogEntries); s.abortOn(err) != nil {
			return
		}

		faults.inject(s, rng)

		defer s.recordFault("small disks")()
		_ = s.abortOn(s.runOnSmallDisks(rng, b))
	}
	return systemFault{name: faults.name + ", small disks", inject: inject}
}

// runOnSmallDisks leaves little space to a voter of shard 0, and none to the nodes without one. The full storage
// node must give up its read replicas and its leaderships, and writes must continue.
func (s *systemRun) runOnSmallDisks(rng *rand.Rand, b *backlog) error {
	voters, full, err := s.awaitLayout(rng)
	if err != nil {
		return err
	}

	reserve := node.DefaultConfig().Disk.ReserveBytes
	for member, free := range map[*clusterNode]uint64{
		drawFrom(rng, voters...): 2*reserve + 128<<20,
		full:                     reserve * 3 / 4,
		s.gateway:                0,
	} {
		setDiskFree(s.t, member.dir, free)
		defer setDiskFree(s.t, member.dir, 1<<40)
	}

	var gatewayProblems []string
	err = s.awaitCluster(rng, "adapted to the full disks", func(cluster *pb.GetClusterResponse) bool {
		gatewayProblems = nil
		for _, p := range cluster.GetHealth().GetProblems() {
			if p.GetNode() == s.gateway.member(cluster).GetId() {
				gatewayProblems = append(gatewayProblems, p.GetCondition())
			}
		}

		n := full.member(cluster)
		return n.GetReachable() && n.GetReadReplicas()+n.GetLeaders() == 0 && len(gatewayProblems) > 0
	})
	if err != nil {
		return err
	}
	if slices.Contains(gatewayProblems, string(health.DiskLow)) {
		return fmt.Errorf("a node without voters reports %v", gatewayProblems)
	}

	_, err = b.grow(s, rng, 1000)
	return err
}

// laggingSinkProcedure keeps the sink's destination down during faults. Every change must arrive afterward.
func laggingSinkProcedure() procedure {
	rounds := func(faults systemFault) []systemRound {
		b := newBacklog(backlogCounters)
		var received int

		before := func(s *systemRun, rng *rand.Rand) error {
			received = s.sink.first.Kinds["COUNTER_CHANGED"]
			s.sink.broker.SetDown(true)
			return s.joinNodesWithoutVoters(rng)
		}
		after := func(s *systemRun, rng *rand.Rand) error {
			s.sink.broker.SetDown(false)
			if err := s.awaitPublished(rng, b); err != nil {
				return err
			}
			if got := s.sink.first.Kinds["COUNTER_CHANGED"] - received; int64(got) < b.changes() {
				return fmt.Errorf("%d of at least %d events arrived", got, b.changes())
			}
			return nil
		}
		return []systemRound{{
			admin: adminOp{name: "let the sink lag", before: before, after: after},
			fault: lagAndFillDisks(b, faults),
		}}
	}
	needs := systemConfig{cluster: true, sink: true, shortLog: true}
	return procedure{name: laggingSinkName, needs: needs, rounds: rounds}
}

// awaitPublished waits until the sink has published the backlog. Unlike checkSink, it resumes no shard.
func (s *systemRun) awaitPublished(rng *rand.Rand, b *backlog) error {
	return s.eventually(rng, func(ctx context.Context, d *daemon) error {
		status, err := pb.NewSinkClient(d.conn).GetSinkStatus(ctx, &pb.GetSinkStatusRequest{})
		for _, shard := range status.GetShards() {
			if state := health.SinkState(shard.GetState()); state.NeedsResume() {
				return s.abortOn(fmt.Errorf("the sink has lost changes: %v", shard))
			} else if state != health.SinkPublishing {
				err = fmt.Errorf("the sink is not publishing: %v", shard)
			}
		}

		err = cmp.Or(s.abortOn(s.sink.first.poll(s.ctx)), err)
		for _, key := range b.keys {
			err = cmp.Or(err, checkOneOf(key, s.sink.first.Counters[key], b.value))
		}
		return err
	})
}

// laggingArchiveProcedure pauses the archive during faults. Its next round must have every change.
func laggingArchiveProcedure() procedure {
	rounds := func(faults systemFault) []systemRound {
		b := newBacklog(backlogCounters)
		var positions []*toolsv1.ChangeLogPosition

		before := func(s *systemRun, rng *rand.Rand) error {
			round, err := s.readChangeLogs(rng, nil)
			if err != nil {
				return err
			}

			last := round[len(round)-1]
			positions = last.GetPositions()
			seconds := time.UnixMicro(last.GetTime()).Unix()
			req := &toolsv1.RecordBackupRequest{ArchiveStart: seconds, ArchiveTime: seconds}
			if err := s.recordBackup(rng, req); err != nil {
				return err
			}

			time.Sleep(3 * time.Second) // The leaders need a moment to replicate the hold.
			return s.joinNodesWithoutVoters(rng)
		}
		after := func(s *systemRun, rng *rand.Rand) error {
			round, err := s.readChangeLogs(rng, positions)
			if err != nil {
				return err
			}
			if err := s.checkArchived(rng, round, b); err != nil {
				return err
			}
			return s.recordBackup(rng, &toolsv1.RecordBackupRequest{Retire: true})
		}
		return []systemRound{{
			admin: adminOp{name: "let the archive lag", before: before, after: after},
			fault: lagAndFillDisks(b, faults),
		}}
	}
	return procedure{name: laggingArchiveName, needs: systemConfig{cluster: true, shortLog: true}, rounds: rounds}
}

// readChangeLogs reads one round of the archive, as the backup service does.
func (s *systemRun) readChangeLogs(
	rng *rand.Rand, after []*toolsv1.ChangeLogPosition,
) (round []*toolsv1.ReadChangeLogsResponse, err error) {
	req := &toolsv1.ReadChangeLogsRequest{Positions: after}
	err = s.retry(rng, func(ctx context.Context, d *daemon) (err error) {
		round, err = receiveAll(toolsv1.NewBackupClient(d.conn).ReadChangeLogs(ctx, req))
		return err
	})
	return round, err
}

func (s *systemRun) recordBackup(rng *rand.Rand, req *toolsv1.RecordBackupRequest) error {
	return s.retry(rng, func(ctx context.Context, d *daemon) error {
		_, err := toolsv1.NewBackupClient(d.conn).RecordBackup(ctx, req)
		return err
	})
}

// checkArchived requires that a round of the archive has no gap, and has each change of the backlog in order.
func (s *systemRun) checkArchived(rng *rand.Rand, round []*toolsv1.ReadChangeLogsResponse, b *backlog) error {
	var rows [][]byte
	for _, resp := range round {
		if resp.GetGap() {
			return errors.New("the archive has a gap")
		}
		rows = append(rows, resp.GetRows()...)
	}

	values := map[string]int64{}
	var changes int64
	for part := range slices.Chunk(rows, 3) { // A request must stay below 256 KiB, and a row ends at 64 KiB.
		var decoded []*pb.WatchResponse
		err := s.retry(rng, func(ctx context.Context, d *daemon) (err error) {
			decoded, err = receiveAll(toolsv1.NewBackupClient(d.conn).DecodeChanges(ctx,
				&toolsv1.DecodeChangesRequest{Rows: part}))
			return err
		})
		if err != nil {
			return err
		}

		for _, resp := range decoded {
			for _, change := range resp.GetChanges() {
				key := change.GetCounter().GetKey()
				if !slices.Contains(b.keys, key) {
					continue
				}

				changes++
				values[key]++
				if change.GetValue() != values[key] {
					return fmt.Errorf("change %d of its counter is %v", values[key], change)
				}
			}
		}
	}
	return checkOneOf("archived changes of the backlog", changes, b.changes())
}

// lostVotersProcedure stops all voters of a shard after a round of faults, and reads from its read replica.
func lostVotersProcedure() procedure {
	rounds := func(faults systemFault) []systemRound {
		op := adminOp{
			name:   "read without voters",
			before: (*systemRun).joinNodesWithoutVoters,
			after:  (*systemRun).readWithoutVoters,
		}
		return []systemRound{{admin: op, fault: faults}}
	}
	return procedure{name: lostVotersName, needs: systemConfig{cluster: true}, rounds: rounds}
}

// readWithoutVoters requires that a read replica serves only the reads that accept older data, and honors their
// tokens.
func (s *systemRun) readWithoutVoters(rng *rand.Rand) error {
	voters, survivor, err := s.awaitLayout(rng)
	if err != nil {
		return err
	}

	b := newBacklog(1)
	satisfied, err := b.grow(s, rng, 1)
	if err != nil {
		return err
	}
	var copies []*pb.ClusterReplica
	err = s.awaitCluster(rng, "replicated", func(cluster *pb.GetClusterResponse) bool {
		copies = shardZero(cluster).GetReadReplicas()
		return clustertest.IsStable(cluster) && (len(copies) == 0 || copies[0].GetLag() == 0)
	})
	if err != nil || len(copies) == 0 {
		return err
	}

	defer s.recordFault("lost voters")()
	s.cluster.isolate(slices.Index(s.cluster.nodes, survivor))
	missed, err := b.grow(s, rng, 1)
	if err != nil {
		return err
	}

	// After a power cut, the other nodes get no response at all.
	end := drawFrom(rng, (*clusterNode).kill, func(n *clusterNode) { n.cutSimulatedPower(100) })
	for _, n := range voters {
		end(n)
	}
	defer s.restartNodes(voters, func(*clusterNode) {})
	time.Sleep(20 * time.Second) // Connections time out, so that no entry in transit reaches the survivor.
	s.cluster.proxy.heal()
	time.Sleep(10 * time.Second)

	for _, n := range []*clusterNode{survivor, s.gateway} {
		if err := checkReadsWithoutVoters(s.ctx, n.daemon(), b.keys[0], satisfied, missed); err != nil {
			return fmt.Errorf("node %s: %w", n.peer, err)
		}
	}
	s.count("read without voters")
	return nil
}

// checkReadsWithoutVoters reads a counter that is 1 as of the token satisfied, and 2 as of the token missed.
func checkReadsWithoutVoters(ctx context.Context, d *daemon, key, satisfied, missed string) error {
	counter := &pb.CounterRef{Key: key}
	read := func(c *pb.Consistency) (int64, error) {
		resp, err := d.counters.Get(ctx, &pb.GetCounterRequest{Counter: counter, Consistency: c})
		if err != nil {
			return 0, err
		}
		return resp.GetCounters()[0].GetValue(), nil
	}

	const day = 86_400_000
	for range 10 {
		if value, err := read(&pb.Consistency{Token: satisfied, MaxStalenessMs: day}); err != nil || value < 1 {
			return fmt.Errorf("a read with a satisfied token returned %d, %v", value, err)
		}
	}

	if value, err := read(&pb.Consistency{Token: missed, MaxStalenessMs: day}); err == nil && value != 2 {
		return fmt.Errorf("a read with a newer token returned %d", value)
	}
	for _, level := range []pb.ReadLevel{pb.ReadLevel_AT_LEAST_AS_FRESH, pb.ReadLevel_LINEARIZABLE} {
		if value, err := read(&pb.Consistency{Level: level, Token: satisfied}); err == nil {
			return fmt.Errorf("a read at level %v returned %d", level, value)
		}
	}
	return nil
}
