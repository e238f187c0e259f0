package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"golang.org/x/sync/errgroup"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// clusterPage is the map of the cluster, and how it is doing.
type clusterPage struct {
	Cluster *pb.GetClusterResponse
	Nodes   []nodeRow
	Shards  []shardRow
	Notes   []string // what should worry somebody
	Total   total
	Charts  []chart
	Methods []*pb.MethodActivity // of all nodes, by rate
}

// nodeRow is a node with what it tells of itself; Own is nil where it does not answer.
type nodeRow struct {
	*pb.ClusterNode
	Color int
	Own   *pb.NodeActivity
	Last  *pb.ActivityPoint
}

// shardRow is a shard with a cell for each node.
type shardRow struct {
	*pb.ClusterShard
	Cells []*pb.ClusterReplica // nil: the node has none
	Color int                  // of its leader; -1: it has none
}

// Slots is the number of its slots.
func (s shardRow) Slots() uint32 { return s.GetLastSlot() - s.GetFirstSlot() + 1 }

// total sums up the last point of all nodes; times are those of the slowest.
type total struct {
	Answering, Nodes    int
	Led, Shards         int
	Reads, Writes       float64
	ReadP99, WriteP99   float64
	Redis, Failures     float64
	DiskUsed, LeastFree uint64
}

// look asks for the cluster's map and the activity of its nodes.
func (c *Console) look(ctx context.Context) (cluster *pb.GetClusterResponse, busy *pb.GetActivityResponse, err error) {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		cluster, err = c.cluster.GetCluster(ctx, &pb.GetClusterRequest{})
		return err
	})
	g.Go(func() (err error) {
		busy, err = c.activity.GetActivity(ctx, &pb.GetActivityRequest{})
		return err
	})
	return cluster, busy, g.Wait()
}

func (c *Console) loadCluster(ctx context.Context, _ *http.Request) (any, error) {
	cluster, busy, err := c.look(ctx)
	if err != nil {
		return nil, err
	}
	p := clusterPage{Cluster: cluster, Notes: notes(cluster), Charts: charts(busy.GetNodes()), Methods: methodsOf(busy.GetNodes())}
	for _, n := range cluster.GetNodes() {
		if n.GetState() != "removed" {
			p.addNode(n, busy.GetNodes())
		}
	}
	for _, s := range cluster.GetShards() {
		p.addShard(s)
	}
	return p, nil
}

// notes lists the health problems, followed by the remarks.
func notes(cluster *pb.GetClusterResponse) []string {
	var out []string
	for _, p := range cluster.GetHealth().GetProblems() {
		text := p.GetCondition()
		if p.GetNode() != "" {
			text += " on node " + short(p.GetNode())
		}
		out = append(out, text+": "+p.GetMessage())
	}
	return append(out, cluster.GetWarnings()...)
}

func (p *clusterPage) addNode(n *pb.ClusterNode, busy []*pb.NodeActivity) {
	row := nodeRow{ClusterNode: n, Color: len(p.Nodes)}
	p.Total.Nodes++
	if n.GetReachable() {
		p.Total.Answering++
	}
	if i := slices.IndexFunc(busy, func(b *pb.NodeActivity) bool { return b.GetNode() == n.GetId() }); i >= 0 {
		row.Own = busy[i]
		if points := row.Own.GetPoints(); len(points) > 0 {
			row.Last = points[len(points)-1]
		}
		p.Total.add(row.Own, row.Last)
	}
	p.Nodes = append(p.Nodes, row)
}

func (t *total) add(n *pb.NodeActivity, last *pb.ActivityPoint) {
	t.DiskUsed += n.GetDiskUsedBytes()
	if free := n.GetDiskFreeBytes(); free > 0 && (t.LeastFree == 0 || free < t.LeastFree) {
		t.LeastFree = free
	}
	t.Reads += last.GetReads().GetRate()
	t.Writes += last.GetWrites().GetRate()
	t.Redis += last.GetResp().GetRate()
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
		p.Total.Led++
	}
	p.Shards = append(p.Shards, row)
}

// methodsOf puts the methods of all nodes together. Times are those of the slowest node.
func methodsOf(nodes []*pb.NodeActivity) []*pb.MethodActivity {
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
