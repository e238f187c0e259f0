package e2e

import (
	"bytes"
	"cmp"
	"context"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// adminOp is an administrative operation. Any of its functions may be nil.
type adminOp struct {
	name  string
	rpcs  string // the RPCs that it exercises, separated by spaces
	needs systemConfig
	// The before and after hooks run while no client or fault is active. Only they may add or remove nodes.
	before, after func(*systemRun, *rand.Rand) error
	// run performs the operation, possibly while clients are running and a fault is active.
	run func(*systemRun, *rand.Rand) error
	// replacesState is true if the operation replaces the cluster. Clients start only after run has returned.
	replacesState bool
	// usesCLI is true if the operation runs the liana command, which cannot reach a simulated cluster.
	usesCLI bool
}

func systemAdminOps() []adminOp {
	type s = systemRun
	cluster := systemConfig{cluster: true}
	return []adminOp{
		{
			name: "backup", run: (*s).backup,
			rpcs: "Backup.BeginBackup Backup.ReadBackup Backup.RenewBackupLease " +
				"Backup.RecordBackup Backup.ReadChangeLogs",
		},
		restoreOp(),
		{name: "split", rpcs: "Cluster.SplitShard", run: (*s).split},
		{name: "extend the schema", rpcs: "Admin.PutSchema", run: (*s).extendSchema},
		{name: "rename and drop", before: (*s).prepareRenameAndDrop, run: (*s).renameAndDrop},
		{name: "change the limits and periods", before: (*s).readDuringBackfill, run: (*s).changeLimits},
		{name: "import", run: forToolEdgeTypes((*s).importEdges), usesCLI: true},
		bulkLoadOp(),
		{name: "export and import", before: (*s).exportAndImport, usesCLI: true},
		{name: "undo", rpcs: "Backup.DecodeChanges", before: (*s).undoDeletion, usesCLI: true},
		{name: "idle", run: (*s).idle},
		{
			name: "verify --repair", run: forToolEdgeTypes((*s).repairFromSource),
			usesCLI: true,
		},
		{name: "check --repair", rpcs: "Admin.Check", run: (*s).checkAndRepair},
		{
			name: "cache warm and drop", rpcs: "Cache.WarmCache Cache.DropCached", needs: systemConfig{cache: true},
			run: (*s).warmAndDropCache,
		},
		{name: "join a gateway", needs: cluster, before: (*s).joinGateway},
		{
			name: "join and rebalance", rpcs: "Cluster.Rebalance", needs: cluster, before: (*s).joinSpareNode,
			run: (*s).rebalance,
		},
		{
			name: "drain", rpcs: "Cluster.DrainNode Cluster.ActivateNode Cluster.RemoveNode", needs: cluster,
			before: (*s).joinSpareNode, run: (*s).drain, after: (*s).endDrain,
		},
		{
			name: "change replication", rpcs: "Cluster.SetReplication", needs: cluster, before: replicateTo(1),
			run: replicateTo(3),
		},
	}
}

// runCLI runs the liana command until it succeeds, as an operator would during a fault.
func (s *systemRun) runCLI(rng *rand.Rand, args ...string) error {
	return s.eventually(rng, func(_ context.Context, d *daemon) error { return s.runCLIOnce(d, args...) })
}

func (s *systemRun) runCLIOnce(d *daemon, args ...string) error {
	ctx, cancel := context.WithTimeout(s.ctx, systemTimeout)
	defer cancel()
	go func() { // Cancel the command if the node exits; it will restart on another port.
		select {
		case <-d.exited:
			cancel()
		case <-ctx.Done():
		}
	}()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, s.cli, append([]string{"--addr", d.info["grpc"]}, args...)...)
	cmd.Dir, cmd.Stderr = s.dir, &stderr
	out, err := cmd.Output()
	s.logf("  liana %v via %s: error %v: %q %q", args, d.info["peer"], err, out, &stderr)
	if err != nil {
		return fmt.Errorf("liana %v: %w: %s%s", args, err, out, &stderr)
	}
	return nil
}

// pauseClients waits until all clients are between operations. The caller may use their models
// until it calls resume. Inverse edges may still be in transit.
func (s *systemRun) pauseClients() (resume func()) { return s.holdOperating(systemClients) }

func (s *systemRun) holdOperating(units int64) (release func()) {
	_ = s.operating.Acquire(context.Background(), units) // Only a canceled context causes an error.
	return func() { s.operating.Release(units) }
}

// changeCluster retries a cluster change, because changes are rejected while a node is down or a shard is moving.
func (s *systemRun) changeCluster(
	rng *rand.Rand, change func(context.Context, *daemon, *pb.GetClusterResponse) error,
) error {
	return s.retry(rng, func(ctx context.Context, d *daemon) error {
		cluster, err := d.cluster.GetCluster(ctx, &pb.GetClusterRequest{})
		if err == nil {
			err = change(ctx, d, cluster)
		}
		s.logf("  cluster change via %s: error %v", d.info["peer"], err)
		return transientIf("CLUSTER_OPERATION_REJECTED", err)
	})
}

func (s *systemRun) split(rng *rand.Rand) error { return s.splitAt(rng, uint32(1+rng.Intn(4095))) }

// splitAt moves a slot and the following slots of its shard to a new shard, unless a shard already starts there.
func (s *systemRun) splitAt(rng *rand.Rand, slot uint32) error {
	return s.changeCluster(rng, func(ctx context.Context, d *daemon, cluster *pb.GetClusterResponse) (err error) {
		for _, shard := range cluster.GetShards() {
			if shard.GetFirstSlot() < slot && slot <= shard.GetLastSlot() {
				_, err = receiveAll(d.cluster.SplitShard(ctx, &pb.SplitShardRequest{Shard: shard.GetId(), At: slot}))
			}
		}
		return transientIf("SPLIT_REJECTED", err) // The node's cluster map may be outdated.
	})
}

// recordToolWrites applies the writes of a CLI command to the model. The command may have retried any of them.
func (c *systemClient) recordToolWrites(ms []edgeMutation) {
	c.logf("  written by the command: %v", ms)
	for _, m := range ms {
		c.model.mutate(m, false)
		c.inDoubt[m.edge] = true
	}
	c.token = ""
}

// drawToolEdgeTypes returns a type with many labels, one that resolves conflicts by time, and another one. It
// prefers likes of posts, which combine string IDs and several destination types.
func (s *systemRun) drawToolEdgeTypes(rng *rand.Rand) []modelEdgeType {
	others := slices.DeleteFunc(s.schema.unlimitedEdgeTypes(),
		func(t modelEdgeType) bool { return t.name == "react" || t.name == "rate" })
	t := drawFrom(rng, s.schema.variants("like")[1], drawFrom(rng, others...))
	s.count(fmt.Sprintf("tool on %s:%s:%s", t.from, t.name, t.to))
	return []modelEdgeType{t, drawFrom(rng, s.schema.variants("react")...), drawFrom(rng, s.schema.variants("rate")...)}
}

// forToolEdgeTypes returns an operation that pauses the clients and runs a tool on several edge types.
func forToolEdgeTypes(tool func(*systemRun, *rand.Rand, modelEdgeType) error) func(*systemRun, *rand.Rand) error {
	return func(s *systemRun, rng *rand.Rand) error {
		defer s.pauseClients()()
		for _, t := range s.drawToolEdgeTypes(rng) {
			if err := tool(s, rng, t); err != nil {
				return err
			}
		}
		return nil
	}
}

func (s *systemRun) importEdges(rng *rand.Rand, t modelEdgeType) error {
	c := drawFrom(rng, s.clients...)
	ms := c.drawImport(80, t)
	args, err := s.writeImportFile(t, ms)
	if err != nil || len(ms) == 0 {
		return err
	}
	err = s.runCLI(rng, append(args, "--batch", "8")...)
	c.recordToolWrites(ms)
	return err
}

// drawImport returns up to n additions of edges that have no properties.
func (c *systemClient) drawImport(n int, t modelEdgeType) []edgeMutation {
	ms := c.drawMutations(n, c.model.schema.variants(t.name)...)
	for i := range ms {
		ms[i].value.tag, ms[i].allowOld = "", true
	}

	// The command rejects a row that is older than the ttl by the time that it is read.
	oldest := time.Now().Add(time.Hour - t.ttl).UnixMicro()
	return slices.DeleteFunc(ms, func(m edgeMutation) bool {
		mayBeTooOld := t.ttl > 0 && m.value.expireAt == 0 && m.value.time < oldest
		mayBeRejected := mayBeTooOld || c.model.mayRememberDeletion(m.edge) || len(c.model.rejections(m)) > 0
		return m.op != pb.MutationOp_ADD || mayBeRejected
	})
}

// mayRememberDeletion reports whether the type of e may remember the deletion of one of its vertices. An import
// rejects such a row, because it would lose.
func (m *systemModel) mayRememberDeletion(e modelEdge) bool {
	for _, l := range e.lists() {
		if _, hadJob := m.jobEnded[l.vertex()]; hadJob && m.clearedAt[l] != 0 {
			return true
		}
	}
	return false
}

// writeImportFile writes edges to a file and returns the arguments of the command that imports it.
func (s *systemRun) writeImportFile(t modelEdgeType, ms []edgeMutation) (args []string, _ error) {
	var rows [][]string
	for _, m := range ms {
		labels, err := json.Marshal(append([]string{}, m.value.labels.list()...))
		if err != nil {
			return nil, err
		}
		time, expireAt := fmt.Sprint(m.value.time), ""
		if m.value.expireAt != 0 {
			expireAt = fmt.Sprint(m.value.expireAt)
		}
		rows = append(rows, []string{m.src.Id, m.dst.Type, m.dst.Id, time, "up", expireAt, string(labels)},
			[]string{m.src.Id, m.dst.Type, "999999", time, "down", "", ""})
	}
	var file bytes.Buffer
	if err := csv.NewWriter(&file).WriteAll(rows); err != nil {
		return nil, err
	}
	columns := "src,dst_type,dst,time_us,-,expire_at_us,labels"
	if t.labels == "" {
		columns = strings.Replace(columns, "labels", "-", 1)
	}
	args = []string{
		"import", "edges", "edges.csv", "--edge-type", t.name, "--from", t.from,
		"--to", strings.Join(s.schema.destinations(t.name), ","), "--columns", columns,
		"--where", "5=up", "--duplicates", "first", "--id-wrapper", "none", "--yes",
		"--restore-erased", // The clients reuse the vertices that they have deleted.
	}
	if t.labels == "" {
		args = append(args, "--ignore-columns", "7")
	}
	return args, os.WriteFile(filepath.Join(s.dir, "edges.csv"), file.Bytes(), 0o600)
}

// repairFromSource copies the edges of one type to Redis, including hidden ones, changes a few
// there, and has `liana migrate verify --repair` make the same changes in the cluster.
func (s *systemRun) repairFromSource(rng *rand.Rand, t modelEdgeType) error {
	prefix := fmt.Sprintf("source%d:", rng.Int63())
	source := s.source.NewClient()
	defer source.Close()
	pipe, changes := source.Pipeline(), map[*systemClient][]edgeMutation{}
	for _, c := range s.clients {
		edges := maps.Clone(c.model.stored)
		for _, m := range c.drawMutations(12, t) {
			// The copy in Redis has only times, so the repair must keep everything else.
			old, time := edges[m.edge], m.value.time
			m.value = old
			if old.expireAt == old.time+t.ttl.Microseconds() {
				m.value.expireAt = 0
			}
			m.value.time = time
			m.mask = []pb.EdgeField{pb.EdgeField_ALL_FIELDS}
			if m.op == pb.MutationOp_DELETE {
				m = c.deleteOf(m.edge)
			}
			if !c.model.isHidden(m.edge) && old.exists() != (m.op == pb.MutationOp_ADD) &&
				m.applyTo(old, c.model.lastDelete(m.edge)) != old {
				edges[m.edge], changes[c] = m.written(), append(changes[c], m)
			}
		}
		for e, v := range edges {
			if e.kind == t && v.exists() {
				src, dst := c.drawEnds(e)
				pipe.ZAdd(s.ctx, fmt.Sprint(prefix, src.Id), redis.Z{Score: float64(v.time / 1e6), Member: dst.Id})
			}
		}
	}
	if added, err := pipe.Exec(s.ctx); err != nil || len(added) == 0 {
		return err
	}

	file := filepath.Join(s.t.TempDir(), "migration.yaml")
	text := fmt.Sprintf("urls: [redis://%s]\nsources:\n  edges: {id_wrapper: none, zset: '%s{src}=%s:%s:%s'}\n",
		s.source.Addr, prefix, t.from, t.name, t.to)
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		return err
	}

	// The clients reuse the vertices that they have deleted.
	err := s.runCLI(rng, "migrate", "verify", file, "--full", "--repair", "--trust-source", "--restore-erased", "--yes")
	for c, ms := range changes {
		c.recordToolWrites(ms)
	}
	return err
}

// checkAndRepair runs a repair on intact data. The model verifies that it changes nothing.
func (s *systemRun) checkAndRepair(rng *rand.Rand) error {
	return s.eventually(rng, func(_ context.Context, d *daemon) error {
		ctx, cancel := context.WithTimeout(s.ctx, systemTimeout)
		defer cancel()
		report, err := d.runCheck(ctx, &pb.CheckRequest{Cluster: true, Repair: true})
		s.logf("  check via %s: error %v: %v", d.info["peer"], err, report)
		return cmp.Or(err, checkOneOf(report, report.GetFaults(), 0))
	})
}

func (s *systemRun) warmAndDropCache(rng *rand.Rand) error {
	v := drawFrom(rng, s.clients...).model.vertices(drawFrom(rng, "note", "post"))[0]
	return s.retry(rng, func(ctx context.Context, d *daemon) error {
		_, warmErr := d.cache.WarmCache(ctx, &pb.WarmCacheRequest{})
		_, dropErr := d.cache.DropCached(ctx, &pb.DropCachedRequest{Vertex: v.ref()})
		return errors.Join(warmErr, dropErr)
	})
}

func (s *systemRun) storageNodes() []*clusterNode {
	return slices.DeleteFunc(slices.Clone(s.cluster.nodes), func(n *clusterNode) bool { return n == s.gateway })
}

func (s *systemRun) joinGateway(*rand.Rand) error {
	if s.gateway == nil {
		args := []string{"--join", s.cluster.nodes[0].peer, "--roles", "gateway"}
		s.gateway = s.cluster.addNode(args...)
		s.gateway.args = args
	}
	return nil
}

// joinSpareNode adds a fourth storage node. Replicas move to it during the round.
func (s *systemRun) joinSpareNode(*rand.Rand) error {
	if len(s.storageNodes()) == 3 {
		s.cluster.join()
	}
	return nil
}

func (s *systemRun) rebalance(rng *rand.Rand) error {
	return s.changeCluster(rng, func(ctx context.Context, d *daemon, _ *pb.GetClusterResponse) error {
		_, err := receiveAll(d.cluster.Rebalance(ctx, &pb.RebalanceRequest{}))
		return err
	})
}

// member returns the node's entry in a cluster overview, or nil.
func (n *clusterNode) member(cluster *pb.GetClusterResponse) *pb.ClusterNode {
	for _, member := range slices.Backward(cluster.GetNodes()) {
		if member.GetPeerAddr() == n.daemon().info["peer"] {
			return member
		}
	}
	return nil
}

func (s *systemRun) drain(rng *rand.Rand) error {
	s.draining = drawFrom(rng, s.storageNodes()...)
	return s.changeCluster(rng, func(ctx context.Context, d *daemon, cluster *pb.GetClusterResponse) error {
		n := s.draining.member(cluster)
		if n == nil {
			return fmt.Errorf("%w: the new node is not in the map yet", errTransient)
		}
		_, err := d.cluster.DrainNode(ctx, &pb.DrainNodeRequest{Node: n.GetId()})
		return err
	})
}

// endDrain waits until the node is empty, and then removes or reactivates it.
func (s *systemRun) endDrain(rng *rand.Rand) error {
	node, remove := s.draining, rng.Intn(3) > 0
	err := s.awaitCluster(rng, "drained", func(cluster *pb.GetClusterResponse) bool {
		member := node.member(cluster)
		return clustertest.IsStable(cluster) && member.GetReplicas()+member.GetReadReplicas() == 0
	})
	if err != nil {
		return err
	}
	if remove {
		node.markDown()
	}
	err = s.changeCluster(rng, func(ctx context.Context, d *daemon, cluster *pb.GetClusterResponse) (err error) {
		n := node.member(cluster)
		if !remove {
			_, err = d.cluster.ActivateNode(ctx, &pb.ActivateNodeRequest{Node: n.GetId()})
		} else if n != nil && n.GetState() != "removed" {
			_, err = d.cluster.RemoveNode(ctx, &pb.RemoveNodeRequest{Node: n.GetId()})
		}
		return err
	})
	if err == nil && remove {
		node.daemon().wait() // A removed node exits.
		s.cluster.forget(node)
	}
	return err
}

func replicateTo(replicas uint32) func(*systemRun, *rand.Rand) error {
	return func(s *systemRun, rng *rand.Rand) error {
		err := s.changeCluster(rng, func(ctx context.Context, d *daemon, _ *pb.GetClusterResponse) error {
			_, err := d.cluster.SetReplication(ctx, &pb.SetReplicationRequest{Replicas: replicas})
			return err
		})
		if err != nil {
			return err
		}
		return s.awaitCluster(rng, "replicated", func(cluster *pb.GetClusterResponse) bool {
			return !slices.ContainsFunc(cluster.GetShards(), func(shard *pb.ClusterShard) bool {
				return !shard.GetCatalog() && len(shard.GetReplicas()) != int(replicas)
			})
		})
	}
}
