package migrate_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/importer"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// modelEdge holds the two vertices of an edge, such as "user:1" and "note:7".
type modelEdge struct{ src, dst string }

// bulkModel is the expected content of a cluster that has clitest.ClipSchema.
type bulkModel struct {
	likes   map[modelEdge]int64 // times in seconds, all distinct
	authors map[string]string   // by note or clip
	clock   int64
	rows    strings.Builder // import file with the likes that were added
}

func (m *bulkModel) add(user int, dst string) {
	m.clock++
	e, seconds := modelEdge{fmt.Sprint("user:", user), dst}, 1e9+m.clock*7919%100_003
	fmt.Fprintf(&m.rows, "%d,%s,%d\n", user, strings.Replace(dst, ":", ",", 1), seconds)
	m.likes[e] = cmp.Or(m.likes[e], seconds)
}

// list returns the peers of a vertex, newest first.
func (m *bulkModel) list(vertex string) (peers []string) {
	byTime := map[int64]string{}
	for e, seconds := range m.likes {
		switch vertex {
		case e.src:
			byTime[-seconds] = e.dst
		case e.dst:
			byTime[-seconds] = e.src
		}
	}
	for _, key := range slices.Sorted(maps.Keys(byTime)) {
		peers = append(peers, byTime[key])
	}
	return peers
}

func (m *bulkModel) likesReceived(user string) (n int64) {
	for e := range m.likes {
		if m.authors[e.dst] == user {
			n++
		}
	}
	return n
}

// compare reads a vertex's count, newest likes and derived counter in the ways that the caches serve.
func (m *bulkModel) compare(ctx context.Context, conn *grpc.ClientConn, vertex string) error {
	const pageSize = 20
	typ, id, _ := strings.Cut(vertex, ":")
	v, dir, want := &lianav1.Vertex{Type: typ, Id: id}, lianav1.Direction_IN, m.list(vertex)
	if typ == "user" {
		dir = lianav1.Direction_OUT
		res, err := lianav1.NewCountersClient(conn).Get(ctx,
			&lianav1.GetCounterRequest{Counter: &lianav1.CounterRef{Vertex: v, Metric: "total"}})
		if err != nil || res.Counters[0].Value != m.likesReceived(vertex) {
			return fmt.Errorf("got counter %v and error %v, want %d", res.GetCounters(), err, m.likesReceived(vertex))
		}
	}
	client := lianav1.NewGraphClient(conn)
	count, err := client.CountEdges(ctx, &lianav1.CountEdgesRequest{Vertex: v, Type: "like", Direction: dir})
	if err != nil || count.Count != uint64(len(want)) {
		return fmt.Errorf("got count %d and error %v, want %d", count.GetCount(), err, len(want))
	}
	page, err := client.ListEdges(ctx, &lianav1.ListEdgesRequest{
		Vertex: v, Type: "like", Direction: dir, PageSize: pageSize,
	})
	var got []string
	for _, e := range page.GetEdges() {
		neighbor := e.Src
		if dir == lianav1.Direction_OUT {
			neighbor = e.Dst
		}
		got = append(got, neighbor.Type+":"+neighbor.Id)
	}
	want = want[:min(len(want), pageSize)]
	if err != nil || !slices.Equal(got, want) {
		return fmt.Errorf("got list %v and error %v, want %v", got, err, want)
	}
	return nil
}

// await waits until all nodes agree with the model. Cached entries stay in Redis for an hour, so an
// entry that was not invalidated fails the test.
func (m *bulkModel) await(t *testing.T, nodes []*clitest.Process) {
	t.Helper()
	for i, s := range nodes {
		conn := s.Dial()
		for n := range 8 {
			for _, prefix := range []string{"user:", "note:", "clip:c"} {
				vertex := fmt.Sprint(prefix, n)
				err := clitest.SlowPoll.Retry(func() error { return m.compare(t.Context(), conn, vertex) })
				if err != nil {
					t.Fatalf("node %d, %s: %v", i, vertex, err)
				}
			}
		}
	}
}

// awaitFromRedis repeats await until Redis has served a read on every node.
func (m *bulkModel) awaitFromRedis(t *testing.T, nodes []*clitest.Process) {
	t.Helper()
	rounds := 0
	clitest.Poll.Until(t, "every node has read from Redis", func() bool {
		// A node that has loaded all entries itself keeps them in its memory. It reads from Redis only after a change.
		// The change adds a "wrote" edge, which the model ignores.
		if rounds++; rounds > 1 {
			nodes[0].Retry(fmt.Sprint("edge add user:7 wrote note:", 1_000_000+rounds))
		}

		m.await(t, nodes)
		res, _ := lianav1.NewCacheClient(nodes[0].Dial()).GetCacheStats(t.Context(), new(lianav1.GetCacheStatsRequest))
		return len(res.GetNodes()) == len(nodes) &&
			!slices.ContainsFunc(res.GetNodes(), func(n *lianav1.NodeCacheStats) bool {
				return !slices.ContainsFunc(n.GetStats(), func(s *lianav1.CacheStat) bool {
					return s.GetTier() == "redis" && s.GetName() == "hits_total" && s.GetValue() > 0
				})
			})
	})
}

// hookedLoadClient calls a function before it uploads the third part.
type hookedLoadClient struct {
	toolsv1.UploadsClient
	parts int
	hook  func()
}

func (c *hookedLoadClient) StageUpload(
	ctx context.Context, req *toolsv1.StageUploadRequest, _ ...grpc.CallOption,
) (*toolsv1.StageUploadResponse, error) {
	c.parts++
	if c.parts == 3 {
		c.hook()
	}
	return c.UploadsClient.StageUpload(ctx, req)
}

const bulkModelColumns = "src,dst_type,dst,time_s"

func loadWithHook(t *testing.T, addr, rows string, hook func()) {
	env := &cli.Env{Console: cli.Console{Stderr: t.Output()}, Conn: cli.Conn{Addr: addr}}
	defer env.Conn.Close()
	file := datasource.EdgeFileOptions{Mapping: datasource.Mapping{Type: "like", From: "user", To: "note,clip"}}
	file.Columns = bulkModelColumns
	source, err := datasource.OpenEdgeFile("-", strings.NewReader(rows), file, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	target := datasource.NewTarget(env)
	target.Uploads = &hookedLoadClient{UploadsClient: target.Uploads, hook: hook}
	opts := importer.Options{Mode: "bulk", Policy: "stop", BatchOptions: load.BatchOptions{BatchSize: 1000}}
	if _, err := importer.Run(t.Context(), source, target, opts, env.Console); err != nil {
		t.Fatal(err)
	}
}

// The caches hold empty results when the load starts. One node is killed during the load and another
// right after it. Ordinary writes then change the loaded lists.
func TestBulkImportMatchesModelAfterCrashes(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	redis := clitest.StartCacheRedis(t).Addr
	nodes := clitest.StartThreeNodes(t, "--redis", redis, "--schema", clitest.ClipSchemaFile(t))
	first := nodes[0]

	m, rng := &bulkModel{likes: map[modelEdge]int64{}, authors: map[string]string{}}, rand.New(rand.NewPCG(1, 2))
	randomDst := func() string { return fmt.Sprint([]string{"note:", "clip:c"}[rng.IntN(2)], rng.IntN(12)) }
	for n := range 6 {
		for _, dst := range []string{fmt.Sprint("note:", n), fmt.Sprint("clip:c", n)} {
			m.authors[dst] = fmt.Sprint("user:", n%4)
			first.Retry("edge add " + m.authors[dst] + " wrote " + dst)
		}
	}
	m.awaitFromRedis(t, nodes)

	for n := range 1500 { // Note 0 and user 0 get lists of several pages.
		m.add(n, "note:0")
		m.add(0, fmt.Sprint("note:", n))
		m.add(rng.IntN(100), randomDst())
	}
	loadWithHook(t, first.Addr, m.rows.String(), nodes[1].Kill)
	nodes[1].Restart(t)
	first.Kill()
	first.Restart(t)
	m.await(t, nodes)

	m.rows.Reset()
	for range 300 { // About half of these likes exist already.
		m.add(rng.IntN(20), randomDst())
		m.add(1400+rng.IntN(200), "note:0")
	}
	clitest.MustRun(t, clitest.ImportArgs(nodes[1].Addr, clitest.WriteTempFile(t, m.rows.String()), "--to", "note,clip",
		"--columns", bulkModelColumns, "--duplicates", "first")...)
	for _, dst := range []string{"note:0", "note:1", "clip:c2"} {
		newest := m.list(dst)[0]
		delete(m.likes, modelEdge{newest, dst})
		nodes[2].Retry("edge delete " + newest + " like " + dst)
	}
	m.awaitFromRedis(t, nodes)
	first.Retry("check")
}
