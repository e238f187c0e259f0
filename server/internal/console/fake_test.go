package console

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
)

// fakeConn simulates a three-node cluster that has data for every page.
type fakeConn struct {
	grpc.ClientConnInterface
	handlers map[string]func(req proto.Message) (proto.Message, error)
	noCache  bool
}

func (f *fakeConn) Invoke(_ context.Context, method string, req, reply any, _ ...grpc.CallOption) error {
	handler, ok := f.handlers[method]
	if !ok {
		return status.Errorf(codes.Unimplemented, "no fake handler for %s", method)
	}
	m, err := handler(req.(proto.Message))
	if err == nil {
		proto.Merge(reply.(proto.Message), m)
	}
	return err
}

// xssPayload is placed in fields that users control.
const xssPayload = `</script><script>alert("x")</script><img src=x onerror=alert(1)>'"`

// fakeSchemaTail adds an edge type and a ranking to the default schema.
const fakeSchemaTail = `    - {name: reaction, from: user, to: note, labels: many}
rankings: [{name: hot_notes, count: liked_by, window: 24h}]
`

// fakePeriods adds periods to the metrics of the default schema. Those of shares are not complete yet.
var fakePeriods = []string{
	"name: views\n", "name: views\n          periods: {step: 1d, keep: 90d}\n",
	"name: replies\n", "name: replies\n          periods: {step: 6h, keep: 3d, utc_offset: '+08:00'}\n",
	"name: shares\n", "name: shares\n          periods: {step: 1d, keep: 90d, since: '2026-04-01T00:00:00Z'}\n",
}

// fakeNow is the cluster time.
var fakeNow = time.Date(2026, 3, 31, 12, 0, 0, 0, time.UTC)

var nodeIDs = []string{"3f0c51d2a9", "91be7704cd", "d4e8a12f63"}

func newFakeConn() *fakeConn {
	f := &fakeConn{handlers: map[string]func(proto.Message) (proto.Message, error){}}
	schema := strings.NewReplacer(fakePeriods...).Replace(graph.DefaultSchema().YAML()) + fakeSchemaTail
	for method, m := range map[string]proto.Message{
		pb.Admin_GetSchema_FullMethodName:           &pb.GetSchemaResponse{Yaml: schema, Time: fakeNow.UnixMicro()},
		pb.Cluster_GetCluster_FullMethodName:        fakeCluster(),
		toolsv1.Activity_GetActivity_FullMethodName: fakeActivity(),
		pb.Graph_ListJobs_FullMethodName: &pb.ListJobsResponse{
			Vertices: []*pb.VertexJob{
				{
					Vertex: &pb.Vertex{Type: "user", Id: "42"}, State: pb.VertexState_VERTEX_HIDING,
					StartTime: time.Now().UnixMicro(), Total: 120_000, Done: 45_000,
				},
			},
			Backfills: []*pb.Backfill{{VertexType: "user", Metric: "likes_received", Done: 0.37}},
		},
		toolsv1.Activity_ListFinishedJobs_FullMethodName: fakeFinishedJobs(),
		pb.Graph_GetVertexJob_FullMethodName:             &pb.VertexJob{State: pb.VertexState_VERTEX_ACTIVE},
		pb.Graph_GetTotals_FullMethodName: &pb.GetTotalsResponse{
			Edges: []*pb.EdgeTotal{
				{Type: "like", DstType: "note", Count: 987_654_321}, {Type: "like", DstType: "comment"},
			},
			Metrics: []*pb.MetricTotal{{VertexType: "note", Metric: "views", Sum: 55_555}},
		},
		pb.Cache_GetCacheStats_FullMethodName: fakeCaches(),
		pb.Cache_ListHotKeys_FullMethodName: &pb.ListHotKeysResponse{Keys: []*pb.HotKey{
			{Kind: "row", Vertex: &pb.Vertex{Type: "note", Id: "7"}, Reads: 5120},
			{
				Kind: "window", Vertex: &pb.Vertex{Type: "note", Id: "7"}, Type: "like",
				Direction: pb.Direction_IN, Reads: 890,
			},
		}},
		toolsv1.Activity_ListLongest_FullMethodName: &toolsv1.ListLongestResponse{Lists: []*toolsv1.LongList{
			{Vertex: &pb.Vertex{Type: "note", Id: "7"}, Type: "like", Direction: pb.Direction_IN, Count: 104_857_600},
			{Vertex: &pb.Vertex{Type: "user", Id: "3"}, Type: "follow", Direction: pb.Direction_IN, Count: 2_345_678},
		}},
		toolsv1.Activity_GetListShape_FullMethodName: &toolsv1.GetListShapeResponse{
			Count: 1234, Pages: 12, PropertyBytes: 4096, Trees: []*toolsv1.TreeShape{
				{Order: "id", Height: 1, Leaves: 5, Branches: 1}, {Order: "time", Height: 1, Leaves: 4, Branches: 1},
			},
		},
		toolsv1.Activity_ListHotVertices_FullMethodName: fakeHotVertices(),
		pb.Graph_GetRanking_FullMethodName: &pb.GetRankingResponse{Since: 2e15, Entries: []*pb.RankedVertex{
			{Vertex: &pb.Vertex{Type: "note", Id: "7"}, Count: 9876},
			{Vertex: &pb.Vertex{Type: "note", Id: xssPayload}, Count: 5},
		}},
	} {
		f.handlers[method] = func(proto.Message) (proto.Message, error) { return m, nil }
	}
	f.handlers[pb.Graph_CountEdges_FullMethodName] = func(req proto.Message) (proto.Message, error) {
		return fakeCount(req.(*pb.CountEdgesRequest)), nil
	}
	f.handlers[pb.Graph_BatchCountEdges_FullMethodName] = func(req proto.Message) (proto.Message, error) {
		return fakeCounts(req.(*pb.BatchCountEdgesRequest)), nil
	}
	f.handlers[pb.Counters_Get_FullMethodName] = func(req proto.Message) (proto.Message, error) {
		return &pb.GetCounterResponse{Counters: fakeCounters(req.(*pb.GetCounterRequest))}, nil
	}
	f.handlers[pb.Graph_GetEdge_FullMethodName] = func(req proto.Message) (proto.Message, error) {
		if req.(*pb.GetEdgeRequest).GetSrc().GetId() != "42" {
			return nil, status.Error(codes.NotFound, "no such edge")
		}
		return &pb.GetEdgeResponse{Edge: &pb.Edge{
			Time: 2e15, Labels: []string{"heart"}, Properties: map[string]string{"device": xssPayload},
		}}, nil
	}
	f.handlers[pb.Graph_ListEdges_FullMethodName] = func(req proto.Message) (proto.Message, error) {
		return fakePage(req.(*pb.ListEdgesRequest))
	}
	return f
}

// fakeCount gives each day of a series as many edges as its day of the month.
func fakeCount(req *pb.CountEdgesRequest) *pb.CountEdgesResponse {
	if req.GetByPeriod().GetStep() != pb.CalendarStep_DAY {
		return &pb.CountEdgesResponse{Count: 5000, Labels: &pb.LabelCounts{
			Top: []*pb.LabelCount{{Label: "heart", Count: 4000}, {Label: xssPayload, Count: 900}}, Other: 321,
		}}
	}

	out := &pb.CountEdgesResponse{}
	for at := req.GetWindow().GetSince(); at < req.GetWindow().GetUntil(); at += day.Microseconds() {
		out.Periods = append(out.Periods, &pb.PeriodCount{Count: uint64(time.UnixMicro(at).UTC().Day())})
	}
	return out
}

// fakeCounts gives the second list no edges in any window.
func fakeCounts(req *pb.BatchCountEdgesRequest) *pb.BatchCountEdgesResponse {
	out := &pb.BatchCountEdgesResponse{}
	for i := range req.GetLists() {
		count := 1234 * (i + 1)
		if req.GetWindow() != nil && i == 1 {
			count = 0
		}
		out.Counts = append(out.Counts, uint64(count))
	}
	return out
}

// fakeCounters gives the periods of a window the values 1, 2, 3 and so on.
func fakeCounters(req *pb.GetCounterRequest) []*pb.Counter {
	switch key := string(req.GetCounter().GetBinaryKey()); {
	case key != "":
		return []*pb.Counter{{Value: 4321, Exists: key != "missing", ExpireAt: 2e15}}
	case !req.GetByPeriod():
		return []*pb.Counter{
			{Counter: &pb.CounterRef{Metric: "views"}, Value: 1_234_567, Exists: true},
			{Counter: &pb.CounterRef{Metric: "shares"}, Value: 12},
		}
	}

	step := map[string]time.Duration{"views": day, "replies": 6 * time.Hour}[req.GetCounter().GetMetric()]
	c := new(pb.Counter)
	until := min(req.GetWindow().GetUntil(), fakeNow.UnixMicro()+1)
	for at := req.GetWindow().GetSince(); at < until; at += step.Microseconds() {
		c.Periods = append(c.Periods, int64(len(c.Periods)+1))
	}
	return []*pb.Counter{c}
}

func fakePage(req *pb.ListEdgesRequest) (*pb.ListEdgesResponse, error) {
	if token := req.GetPageToken(); token != "" && token != "second" {
		return nil, status.Error(codes.InvalidArgument, "page_token: "+token)
	}
	out := &pb.ListEdgesResponse{NextPageToken: "second"}
	for i := range uint64(edgesPerPage) {
		e := &pb.Edge{
			Src: &pb.Vertex{Type: "user", Id: pb.FormatID(1000 + i)}, Type: req.GetType(), Dst: req.GetVertex(),
			Time: time.Now().Add(-time.Duration(i) * time.Hour).UnixMicro(),
		}
		if i%7 == 0 {
			e.Properties = map[string]string{"device": "phone", "note": xssPayload}
		}
		if req.GetType() == "reaction" {
			e.Labels, e.ExpireAt = []string{"of " + req.GetLabel(), xssPayload}, int64(i%2)*2e15
		}
		out.Edges = append(out.Edges, e)
	}
	return out, nil
}

func fakeCluster() *pb.GetClusterResponse {
	c := &pb.GetClusterResponse{
		ClusterId: "c1a5e0f7b3", Replication: 3,
		Warnings:   []string{"Shard 2 is waiting for a node with free space: " + xssPayload},
		AutoSplits: []string{"shard 1 needs a split because " + xssPayload},
	}
	c.Health = &pb.Health{
		State:    "unhealthy",
		Problems: []*pb.HealthProblem{{Condition: "outbox_stuck", Node: nodeIDs[0], Message: xssPayload}},
	}
	for i, id := range nodeIDs {
		c.Nodes = append(c.Nodes, &pb.ClusterNode{
			Id: id, GrpcAddr: fmt.Sprintf("10.0.0.%d:7400", i+1), State: "active", Reachable: true,
			Zone: string(rune('a' + i)), Replicas: 4, Leaders: uint32(2 - i%2), Roles: []string{"gateway", "storage"},
		})
	}
	for i := range uint32(4) {
		s := &pb.ClusterShard{Id: i, FirstSlot: 1024 * i, LastSlot: 1024*i + 1023, Leader: nodeIDs[i%3]}
		for j, id := range nodeIDs {
			s.Replicas = append(s.Replicas, &pb.ClusterReplica{Node: id, Voter: true, Lag: uint64(j) * uint64(i%2)})
		}
		c.Shards = append(c.Shards, s)
	}
	c.Shards = append(c.Shards, &pb.ClusterShard{
		Id: math.MaxUint32, Catalog: true, Leader: nodeIDs[0], Replicas: c.Shards[0].Replicas,
	})
	c.LastBackupTime = time.Now().Add(-210 * time.Minute).Unix()
	c.Shards[1].MovingFrom, c.Shards[1].MovingTo = nodeIDs[0], nodeIDs[2]
	c.Shards[3].SplittingInto, c.Shards[3].SplittingAt = 4, 3500
	return c
}

func fakeActivity() *toolsv1.GetActivityResponse {
	out := &toolsv1.GetActivityResponse{}
	end := time.Now().Unix() / 10 * 10
	for n, id := range nodeIDs {
		node := &toolsv1.NodeActivity{
			Node: id, Version: "v1.2.3", Started: end - 7200, Ready: true, DiskFreeBytes: 53e9,
			DiskUsedBytes: uint64(12e9 + 1e9*n), MemoryBytes: 812e6,
			Methods: []*toolsv1.MethodActivity{
				{Method: "liana.v1.Graph/HasEdges", Calls: &toolsv1.CallActivity{Rate: 812, P50: 210e-6, P99: 1.9e-3}},
				{
					Method: "liana.v1.Graph/MutateEdges",
					Calls:  &toolsv1.CallActivity{Rate: 120, Failures: 0.4, P50: 2.1e-3, P99: 14e-3},
				},
			},
		}
		node.Time, node.HasSink, node.SinkLagSeconds = end, true, map[uint32]float64{}
		for shard := n; shard < 4; shard += 3 {
			node.SinkLagSeconds[uint32(shard)] = 1 + float64(shard)/10
		}
		for i := range 90 {
			wave := math.Sin(float64(i)/9+float64(n)) + 1.5
			node.Points = append(node.Points, &toolsv1.ActivityPoint{
				Time: end - int64(89-i)*10, Cpu: 0.3 * wave,
				Reads:  &toolsv1.CallActivity{Rate: 900 * wave, P50: 200e-6, P99: 1.5e-3 * wave},
				Writes: &toolsv1.CallActivity{Rate: 210 * wave, P50: 2e-3, P99: 9e-3 * wave},
				Resp:   &toolsv1.CallActivity{Rate: 60 * wave, P50: 90e-6, P99: 500e-6},
			})
		}
		out.Nodes = append(out.Nodes, node)
	}
	return out
}

func fakeCaches() *pb.GetCacheStatsResponse {
	out := &pb.GetCacheStatsResponse{}
	for _, id := range nodeIDs {
		out.Nodes = append(out.Nodes, &pb.NodeCacheStats{Node: id, Stats: []*pb.CacheStat{
			{Tier: "reader", Name: "hits_total", Value: 912_345},
			{Tier: "reader", Name: "storage_reads_total", Value: 40_123},
			{Tier: "reader", Name: "linearizable_reads_total", Value: 1200},
			{Tier: "memory", Name: "hits_total", Value: 500_000},
			{Tier: "memory", Name: "misses_total", Reason: "absent", Value: 400_000},
			{Tier: "memory", Name: "misses_total", Reason: "stale", Value: 20_000},
			{Tier: "redis", Name: "hits_total", Value: 380_000},
			{Tier: "redis", Name: "misses_total", Reason: "absent", Value: 39_000},
			{Tier: "redis", Name: "misses_total", Reason: "unavailable", Value: 12},
			{Tier: "audit", Name: "audit_matches_total", Value: 9000},
			{Tier: "audit", Name: "audits_total", Value: 100},
			{Tier: "audit", Name: "audit_staleness_seconds_total", Value: 23},
			{Tier: "feeder", Name: "lag_seconds", Value: 0.08},
		}})
	}
	return out
}

func fakeHotVertices() *toolsv1.ListHotVerticesResponse {
	out := new(toolsv1.ListHotVerticesResponse)
	for age := int64(59); age >= 0; age-- {
		minute := time.Now().Unix()/60 - age
		out.HotVertices = append(out.HotVertices,
			&toolsv1.HotVertex{
				Minute: minute, Vertex: &pb.Vertex{Type: "post", Id: "at://a/1"}, Slot: 1240, Reads: 89_000,
				Writes: 3900,
			},
			&toolsv1.HotVertex{Minute: minute, Key: xssPayload, Slot: 20, Reads: 48},
			&toolsv1.HotVertex{Minute: minute, Vertex: &pb.Vertex{Type: "post"}, Slot: 3000, Reads: 48})
	}
	return out
}

func fakeFinishedJobs() *toolsv1.ListFinishedJobsResponse {
	end := time.Now().UnixMicro()
	return &toolsv1.ListFinishedJobsResponse{Jobs: []*toolsv1.FinishedJob{
		{
			Kind: "delete vertex", Vertex: &pb.Vertex{Type: "user", Id: "77"}, Shards: []uint32{2},
			StartTime: end - 4_200_000, EndTime: end, Edges: 8765,
		},
		{Kind: "delete dropped data", Description: "edge type favorite", Shards: []uint32{0, 1, 2, 3}, EndTime: end},
		// Is still running.
		{Kind: "backfill counter", Description: "user likes_received", Shards: []uint32{1, 3}, EndTime: end},
	}}
}

func (f *fakeConn) respond(method string, m proto.Message, err error) {
	f.handlers[method] = func(proto.Message) (proto.Message, error) { return m, err }
}

// newFakeConnWithNodesDown simulates a cluster whose first n nodes stopped five minutes ago. With
// two nodes down, no shard has a quorum.
func newFakeConnWithNodesDown(n int) *fakeConn {
	f, cluster, activity, hot := newFakeConn(), fakeCluster(), fakeActivity(), fakeHotVertices()
	down := nodeIDs[:n]
	polled := &health.Cluster{Replication: 3, Unreachable: down}
	for _, s := range cluster.Shards {
		s.Leader = ""
		if n == 1 {
			s.Leader = nodeIDs[2]
		}
		for _, r := range s.Replicas[:n] {
			r.Fault = "node is unreachable"
		}
		group := health.Group{HasLeader: s.Leader != "", Voters: 3, Available: 3 - n}
		if !s.Catalog {
			group.Shard = &s.Id
		}
		polled.Groups = append(polled.Groups, group)
	}
	cluster.Health, cluster.Warnings = health.Evaluate(health.Node{ID: nodeIDs[2]}, polled).Proto(), nil
	for i := range n {
		cluster.Nodes[i].Reachable = false
		activity.Nodes[i].Points, activity.Nodes[i].Time = activity.Nodes[i].Points[:60], activity.Nodes[i].Time-300
	}
	activity.LastKnown, activity.Nodes, activity.UnreachableNodes = activity.Nodes[:n], activity.Nodes[n:], down
	hot.UnreachableNodes = down
	f.respond(pb.Cluster_GetCluster_FullMethodName, cluster, nil)
	f.respond(toolsv1.Activity_GetActivity_FullMethodName, activity, nil)
	f.respond(toolsv1.Activity_ListHotVertices_FullMethodName, hot, nil)
	if n > 1 {
		f.respond(pb.Graph_ListJobs_FullMethodName, nil, status.Error(codes.Unavailable, "shard 0 has no leader"))
	}
	return f
}
