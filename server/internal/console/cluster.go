package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
)

// clusterPage is the front page. It shows the health, contents, load, nodes and shards of the cluster.
type clusterPage struct {
	Cluster  *pb.GetClusterResponse
	Problems []problemGroup
	Health   []tile
	Load     []tile
	Contents contents
	Charts   []chart
	Started  string // see historyStart
	Nodes    []nodeRow
	Names    nodeNames
	Shards   []shardRow
	Methods  []*toolsv1.MethodActivity // merged across nodes, highest rate first
}

// nodeRow is a row of the node table.
type nodeRow struct {
	*pb.ClusterNode
	Color    int
	Activity *toolsv1.NodeActivity  // nil if the node did not respond
	Last     *toolsv1.ActivityPoint // the latest point of Activity, if any
	History  *toolsv1.NodeActivity  // Activity, or else the node's last known report, if any
}

// LastSeen says when a node that did not respond was last heard from.
func (n nodeRow) LastSeen() string {
	if n.History == nil {
		return "last report: " + unknown
	}
	at := time.Unix(n.History.GetTime(), 0)
	return fmt.Sprintf("last report: %s UTC, %s", at.UTC().Format(time.TimeOnly), formatAge(at, time.Now()))
}

// shardRow is a row of the shard table, with one cell per node.
type shardRow struct {
	*pb.ClusterShard
	State string
	Cells []replicaCell
	Color int // the leader's color, or -1 without a leader
}

// replicaCell describes the replica of a shard on one node. Role is empty if there is none.
type replicaCell struct {
	Role, Tone, Note string
}

// Slots returns the number of slots that the shard owns.
func (s shardRow) Slots() uint32 { return s.GetLastSlot() - s.GetFirstSlot() + 1 }

// historyMinutes is the period that the charts show.
const historyMinutes = 30

func (c *Console) loadCluster(ctx context.Context, _ *http.Request) (any, error) {
	waitCluster := start(ctx, c.cluster.GetCluster, &pb.GetClusterRequest{})
	waitActivity := start(ctx, c.activity.GetActivity, &toolsv1.GetActivityRequest{Minutes: historyMinutes})
	contents := c.loadContents(ctx)
	activity, activityErr := waitActivity()
	cluster, err := waitCluster()
	if err != nil {
		return nil, err
	}

	report := health.Report{Problems: health.Decode(cluster.GetHealth().GetProblems())}
	names := nameNodes(cluster)
	p := clusterPage{
		Cluster:  cluster,
		Names:    names,
		Problems: append(groupProblems(report, names), warnings(cluster.GetHealth())...),
		Contents: contents,
		Methods:  mergeMethods(activity.GetNodes()),
	}

	nodes := nodeRows(cluster, activity)
	p.Charts = buildCharts(nodes, names)
	p.Started = historyStart(activity, historyMinutes)
	p.Nodes = slices.DeleteFunc(nodes, func(n nodeRow) bool { return n.GetState() == "removed" })

	for _, s := range cluster.GetShards() {
		p.addShard(s, report)
	}

	// A node on its own has no peers or quorum to report, and no placement of a single shard to show.
	if len(p.Nodes) > 1 {
		p.Health = append([]tile{nodesTile(p.Nodes)}, shardTiles(cluster, report)...)
	} else if len(p.Shards) <= 2 { // one data shard and the catalog
		p.Shards = nil
	}

	p.Health = slices.Concat(p.Health, sinkTiles(cluster, p.Nodes), backupTiles(cluster, time.Now()),
		recoveryTiles(cluster.GetHealth()), standbyTiles(cluster.GetHealth()))
	p.Load = loadTiles(p.Nodes)
	return p, activityErr
}

// historyStart returns the time at which the longest-running node started, if that was in the given number of minutes.
// It otherwise returns "", because that node has seen the whole period.
func historyStart(activity *toolsv1.GetActivityResponse, minutes int) string {
	var starts []int64
	for _, n := range activity.GetNodes() {
		starts = append(starts, n.GetStarted())
	}
	if len(starts) == 0 {
		return ""
	}

	first := time.Unix(slices.Min(starts), 0)
	if time.Since(first) > time.Duration(minutes)*time.Minute {
		return ""
	}
	return first.UTC().Format(time.TimeOnly)
}

// nodeRows returns the members of the cluster, and the removed nodes that still appear in the charts.
func nodeRows(cluster *pb.GetClusterResponse, activity *toolsv1.GetActivityResponse) (rows []nodeRow) {
	find := func(reports []*toolsv1.NodeActivity, id string) *toolsv1.NodeActivity {
		if i := slices.IndexFunc(reports, func(r *toolsv1.NodeActivity) bool { return r.GetNode() == id }); i >= 0 {
			return reports[i]
		}
		return nil
	}

	var colors palette
	for _, n := range cluster.GetNodes() {
		row := nodeRow{ClusterNode: n, Activity: find(activity.GetNodes(), n.GetId())}
		row.History = cmp.Or(row.Activity, find(activity.GetLastKnown(), n.GetId()))
		if points := row.Activity.GetPoints(); len(points) > 0 {
			row.Last = points[len(points)-1]
		}

		if n.GetState() != "removed" || len(row.History.GetPoints()) > 0 {
			row.Color = colors.assign(n.GetId())
			rows = append(rows, row)
		}
	}

	return rows
}

func nodesTile(nodes []nodeRow) tile {
	down := 0
	for _, n := range nodes {
		if !n.GetReachable() {
			down++
		}
	}
	return tile{"Unreachable nodes", formatCount(down), fmt.Sprintf("of %d", len(nodes)), toneIf(down > 0, "bad")}
}

// loadTiles sums the latest samples of the nodes that responded. Latencies are those of the slowest node.
func loadTiles(nodes []nodeRow) []tile {
	var reads, writes, redis toolsv1.CallActivity
	var used, minFree uint64
	sampled := 0
	for _, n := range nodes {
		if n.Last == nil {
			continue
		}

		sampled++
		addCalls(&reads, n.Last.GetReads())
		addCalls(&writes, n.Last.GetWrites())
		addCalls(&redis, n.Last.GetResp())

		used += n.Activity.GetDiskUsedBytes()
		if free := n.Activity.GetDiskFreeBytes(); free > 0 && (minFree == 0 || free < minFree) {
			minFree = free
		}
	}

	rate := func(label string, c *toolsv1.CallActivity) tile {
		if c.GetP99() == 0 {
			return tile{Label: label, Value: formatRate(c.GetRate()), Note: "no requests"}
		}
		return tile{Label: label, Value: formatRate(c.GetRate()), Note: "p99 " + formatSeconds(c.GetP99())}
	}

	failures := reads.GetFailures() + writes.GetFailures()
	tiles := []tile{rate("Writes/s", &writes), rate("Reads/s", &reads)}
	if usesRESP(nodes) {
		tiles = append(tiles, rate("Redis batches/s", &redis))
	}
	tiles = append(tiles,
		tile{"Failed requests/s", formatRate(failures), "server errors and overload", toneIf(failures > 0, "bad")},
		tile{Label: "Disk used", Value: formatBytes(used), Note: "min. free " + formatBytes(minFree)})

	for i := range tiles {
		if sampled == 0 {
			tiles[i] = tile{Label: tiles[i].Label, Value: unknown, Note: "no node has reported a sample"}
		} else if sampled < len(nodes) {
			tiles[i].Label += fmt.Sprintf(" (%d of %d nodes)", sampled, len(nodes))
		}
	}

	return tiles
}

func (p *clusterPage) addShard(s *pb.ClusterShard, report health.Report) {
	row := shardRow{ClusterShard: s, State: shardState(report, s), Cells: make([]replicaCell, len(p.Nodes)), Color: -1}
	for i, n := range p.Nodes {
		if n.GetId() == s.GetLeader() {
			row.Color = n.Color
		}
		for _, r := range slices.Concat(s.GetReplicas(), s.GetReadReplicas()) {
			if r.GetNode() == n.GetId() {
				row.Cells[i] = describeReplica(s, r, n.GetReachable(), report)
			}
		}
	}
	p.Shards = append(p.Shards, row)
}

func describeReplica(s *pb.ClusterShard, r *pb.ClusterReplica, reachable bool, report health.Report) replicaCell {
	switch {
	case !reachable:
		return replicaCell{Role: "unreachable", Tone: "bad"}
	case r.GetFault() != "" && isOnlySlow(report, s, r.GetNode()):
		return replicaCell{Role: "slow", Tone: "warn", Note: r.GetFault()}
	case r.GetFault() != "":
		return replicaCell{Role: "failed", Tone: "bad", Note: r.GetFault()}
	case s.GetLeader() == "": // Only a leader reports the roles and the lag of the replicas.
		return replicaCell{Role: "waiting for a leader", Tone: "warn"}
	case s.GetLeader() == r.GetNode():
		return replicaCell{Role: "leader", Tone: "lead"}
	}

	cell := replicaCell{Role: "follower"}
	if slices.Contains(s.GetReadReplicas(), r) {
		cell.Role = "read replica"
	} else if !r.GetVoter() {
		cell.Role = "learner"
	}
	if r.GetLag() > 0 {
		cell.Note = "(" + formatCount(r.GetLag()) + " behind)"
	}
	return cell
}

// addCalls adds one node's calls to sum. Latencies are those of the slowest node.
func addCalls(sum, c *toolsv1.CallActivity) {
	sum.Rate, sum.Failures = sum.GetRate()+c.GetRate(), sum.GetFailures()+c.GetFailures()
	sum.P50, sum.P99 = max(sum.GetP50(), c.GetP50()), max(sum.GetP99(), c.GetP99())
}

// mergeMethods sums the per-method rates of all nodes.
func mergeMethods(nodes []*toolsv1.NodeActivity) []*toolsv1.MethodActivity {
	var out []*toolsv1.MethodActivity
	for _, n := range nodes {
		for _, m := range n.GetMethods() {
			i := slices.IndexFunc(out, func(o *toolsv1.MethodActivity) bool { return o.GetMethod() == m.GetMethod() })
			if i < 0 {
				i = len(out)
				out = append(out, &toolsv1.MethodActivity{Method: m.GetMethod(), Calls: &toolsv1.CallActivity{}})
			}
			addCalls(out[i].GetCalls(), m.GetCalls())
		}
	}
	slices.SortStableFunc(out, func(a, b *toolsv1.MethodActivity) int {
		return cmp.Compare(b.GetCalls().GetRate(), a.GetCalls().GetRate())
	})
	return out
}
