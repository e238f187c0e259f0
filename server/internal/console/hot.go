package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"
	"time"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// hotPage lists the vertices and counter keys with the most accesses.
type hotPage struct {
	Periods     []option
	Vertices    []hotVertex
	Omitted     int    // the number of vertices that the table has no room for
	Started     string // see historyStart
	Unreachable []string
}

// hotVertex holds the highest reads and writes per minute of a vertex or counter key.
type hotVertex struct {
	Target        target
	Slot          uint32
	Shard         string
	Reads, Writes uint32
	LastHot       string
}

// maxHotRows limits the tables of hot vertices and of hot cache keys.
const maxHotRows = 100

// hotPeriods lists the selectable periods. The first is the default.
var hotPeriods = []struct {
	text    string
	minutes int
}{{"15 min", 15}, {"1 h", 60}, {"3 h", 180}, {"6 h", 360}}

func (c *Console) loadHot(ctx context.Context, r *http.Request) (any, error) {
	var p hotPage
	minutes, _ := strconv.Atoi(r.URL.Query().Get("minutes"))
	if !slices.ContainsFunc(hotPeriodOptions(minutes), func(c option) bool { return c.Selected }) {
		minutes = hotPeriods[0].minutes
	}
	p.Periods = hotPeriodOptions(minutes)

	waitCluster := start(ctx, c.cluster.GetCluster, &pb.GetClusterRequest{})
	waitActivity := start(ctx, c.activity.GetActivity, &toolsv1.GetActivityRequest{Minutes: 1})
	hot, err := c.activity.ListHotVertices(ctx, &toolsv1.ListHotVerticesRequest{Minutes: uint32(minutes)})
	cluster, clusterErr := waitCluster()
	activity, activityErr := waitActivity()
	if err != nil {
		return nil, err
	}

	p.Unreachable = nameNodes(cluster).ofAll(hot.GetUnreachableNodes())
	p.addHotVertices(hot.GetHotVertices(), cluster)
	p.Started = historyStart(activity, minutes)
	if clusterErr != nil {
		return p, clusterErr
	}
	return p, activityErr
}

// addHotVertices fills in Vertices. The list must be sorted by minute.
func (p *hotPage) addHotVertices(all []*toolsv1.HotVertex, cluster *pb.GetClusterResponse) {
	type identity struct {
		target target
		slot   uint32
	}

	index := map[identity]int{}
	for _, v := range all {
		t := target{Name: "counter " + quoteIfUnclear(v.GetKey())}
		if v.GetVertex() != nil {
			t = vertexTarget(v.GetVertex())
		}

		id := identity{t, v.GetSlot()}
		if _, ok := index[id]; !ok {
			index[id] = len(p.Vertices)
			p.Vertices = append(p.Vertices,
				hotVertex{Target: t, Slot: v.GetSlot(), Shard: shardOfSlot(cluster, v.GetSlot())})
		}

		row := &p.Vertices[index[id]]
		row.Reads, row.Writes = max(row.Reads, v.GetReads()), max(row.Writes, v.GetWrites())
		row.LastHot = time.Unix(60*v.GetMinute(), 0).UTC().Format("15:04")
	}

	slices.SortStableFunc(p.Vertices, func(a, b hotVertex) int {
		return cmp.Compare(sum(b.Reads, b.Writes), sum(a.Reads, a.Writes))
	})
	p.Omitted = max(0, len(p.Vertices)-maxHotRows)
	p.Vertices = p.Vertices[:len(p.Vertices)-p.Omitted]
}

func sum(reads, writes uint32) uint64 { return uint64(reads) + uint64(writes) }

func shardOfSlot(cluster *pb.GetClusterResponse, slot uint32) string {
	for _, s := range cluster.GetShards() {
		if !s.GetCatalog() && s.GetFirstSlot() <= slot && slot <= s.GetLastSlot() {
			return strconv.FormatUint(uint64(s.GetId()), 10)
		}
	}
	return unknown
}

func hotPeriodOptions(minutes int) []option {
	var out []option
	for _, t := range hotPeriods {
		out = append(out, option{t.text, "/console/hot?minutes=" + strconv.Itoa(t.minutes), t.minutes == minutes})
	}
	return out
}
