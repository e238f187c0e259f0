package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"golang.org/x/sync/errgroup"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// clusterPage shows the nodes, shards, health and load of the cluster.
type clusterPage struct {
	Cluster  *pb.GetClusterResponse
	Nodes    []nodeRow
	Shards   []shardRow
	Warnings []string
	Total    clusterTotals
	Charts   []chart
	Methods  []*pb.MethodActivity // merged across nodes, highest rate first
}

// nodeRow is a row of the node table. Activity is nil if the node is unreachable.
type nodeRow struct {
	*pb.ClusterNode
	Color    int
	Activity *pb.NodeActivity
	Last     *pb.ActivityPoint
}

// shardRow is a row of the shard table, with one cell per node.
type shardRow struct {
	*pb.ClusterShard
	Cells []*pb.ClusterReplica // nil if the node has no replica
	Color int                  // the leader's color, or -1 without a leader
}

// Slots returns the number of slots that the shard owns.
func (s shardRow) Slots() uint32 { return s.GetLastSlot() - s.GetFirstSlot() + 1 }

// clusterTotals holds cluster-wide totals, computed from each node's latest activity sample.
// Latencies are those of the slowest node.
type clusterTotals struct {
	Reachable, Nodes      int
	WithLeader, Shards    int
	Reads, Writes         float64
	ReadP99, WriteP99     float64
	Failures              float64
	DiskUsed, MinDiskFree uint64
}

// fetchCluster requests the cluster map and the node activity concurrently.
func (c *Console) fetchCluster(ctx context.Context) (cluster *pb.GetClusterResponse, activity *pb.GetActivityResponse, err error) {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		cluster, err = c.cluster.GetCluster(ctx, &pb.GetClusterRequest{})
		return err
	})
	g.Go(func() (err error) {
		activity, err = c.activity.GetActivity(ctx, &pb.GetActivityRequest{})
		return err
	})
	return cluster, activity, g.Wait()
}

func (c *Console) loadCluster(ctx context.Context, _ *http.Request) (any, error) {
	cluster, activity, err := c.fetchCluster(ctx)
	if err != nil {
		return nil, err
	}
	p := clusterPage{Cluster: cluster, Warnings: clusterWarnings(cluster), Charts: buildCharts(activity.GetNodes()), Methods: mergeMethods(activity.GetNodes())}
	for _, n := range cluster.GetNodes() {
		if n.GetState() != "removed" {
			p.addNode(n, activity.GetNodes())
		}
	}
	for _, s := range cluster.GetShards() {
		p.addShard(s)
	}
	return p, nil
}

// clusterWarnings lists the health problems, followed by the other warnings.
func clusterWarnings(cluster *pb.GetClusterResponse) []string {
	var out []string
	for _, p := range cluster.GetHealth().GetProblems() {
		text := p.GetCondition()
		if p.GetNode() != "" {
			text += " on node " + abbreviateID(p.GetNode())
		}
		out = append(out, text+": "+p.GetMessage())
	}
	return append(out, cluster.GetWarnings()...)
}

func (p *clusterPage) addNode(n *pb.ClusterNode, activity []*pb.NodeActivity) {
	row := nodeRow{ClusterNode: n, Color: len(p.Nodes)}
	p.Total.Nodes++
	if n.GetReachable() {
		p.Total.Reachable++
	}
	if i := slices.IndexFunc(activity, func(b *pb.NodeActivity) bool { return b.GetNode() == n.GetId() }); i >= 0 {
		row.Activity = activity[i]
		if points := row.Activity.GetPoints(); len(points) > 0 {
			row.Last = points[len(points)-1]
		}
		p.Total.add(row.Activity, row.Last)
	}
	p.Nodes = append(p.Nodes, row)
}

func (t *clusterTotals) add(n *pb.NodeActivity, last *pb.ActivityPoint) {
	t.DiskUsed += n.GetDiskUsedBytes()
	if free := n.GetDiskFreeBytes(); free > 0 && (t.MinDiskFree == 0 || free < t.MinDiskFree) {
		t.MinDiskFree = free
	}
	t.Reads += last.GetReads().GetRate()
	t.Writes += last.GetWrites().GetRate()
	t.Failures += last.GetReads().GetFailures() + last.GetWrites().GetFailures()
	t.ReadP99 = max(t.ReadP99, last.GetReads().GetP99())
	t.WriteP99 = max(t.WriteP99, last.GetWrites().GetP99())
}

func (p *clusterPage) addShard(s *pb.ClusterShard) {
	row := shardRow{ClusterShard: s, Cells: make([]*pb.ClusterReplica, len(p.Nodes)), Color: -1}
	if !s.GetCatalog() {
		p.Total.Shards++
	}
	for i, n := range p.Nodes {
		if n.GetId() == s.GetLeader() {
			row.Color = i
		}
		for _, r := range s.GetReplicas() {
			if r.GetNode() != n.GetId() {
				continue
			}
			row.Cells[i] = r
		}
	}
	if s.GetLeader() != "" && !s.GetCatalog() {
		p.Total.WithLeader++
	}
	p.Shards = append(p.Shards, row)
}

// mergeMethods sums the per-method rates of all nodes. Latencies are those of the slowest node.
func mergeMethods(nodes []*pb.NodeActivity) []*pb.MethodActivity {
	var out []*pb.MethodActivity
	for _, n := range nodes {
		for _, m := range n.GetMethods() {
			i := slices.IndexFunc(out, func(o *pb.MethodActivity) bool { return o.GetMethod() == m.GetMethod() })
			if i < 0 {
				i = len(out)
				out = append(out, &pb.MethodActivity{Method: m.GetMethod(), Calls: &pb.CallActivity{}})
			}
			all, one := out[i].GetCalls(), m.GetCalls()
			all.Rate, all.Failures = all.GetRate()+one.GetRate(), all.GetFailures()+one.GetFailures()
			all.P50, all.P99 = max(all.GetP50(), one.GetP50()), max(all.GetP99(), one.GetP99())
		}
	}
	slices.SortStableFunc(out, func(a, b *pb.MethodActivity) int { return cmp.Compare(b.GetCalls().GetRate(), a.GetCalls().GetRate()) })
	return out
}
