package commands

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/importer"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// poll waits for most conditions, and slowPoll for those that write or that read much data.
var (
	poll     = polltest.Poller{Interval: 20 * time.Millisecond, Timeout: time.Minute}
	slowPoll = polltest.Poller{Interval: 100 * time.Millisecond, Timeout: time.Minute}
)

// lianadProcess is a node that can run commands.
type lianadProcess struct {
	*clustertest.Node
	endpoint
}

// startLianad is like clustertest.StartNode. A new cluster has four shards, whose leaders are spread over its
// nodes. With the defaults, no edge would cross shards or nodes.
func startLianad(t testing.TB, flags ...string) *lianadProcess {
	t.Helper()
	if !slices.Contains(flags, "--join") {
		flags = append([]string{"--shards", "4"}, flags...)
	}
	n := clustertest.StartNode(t, append(flags, "--spread-leaders")...)
	return &lianadProcess{n, endpoint{t, n.Addr}}
}

// startThreeNodes starts a cluster and waits until every shard has a leader and three voters. All nodes get
// the flags.
func startThreeNodes(t testing.TB, flags ...string) []*lianadProcess {
	t.Helper()
	return startThreeNodesWithShards(t, 4, flags...)
}

func startThreeNodesWithShards(t testing.TB, shards int, flags ...string) []*lianadProcess {
	t.Helper()
	layout := clustertest.Layout{Nodes: 3, Replication: 3, Shards: shards}
	return clustertest.Form(t, layout, func(own ...string) *lianadProcess {
		return startLianad(t, slices.Concat(own, flags)...)
	})
}

// startThreeEmptyNodes starts nodes that wait for a cluster, which only the first one can create.
func startThreeEmptyNodes(t testing.TB, shards int, flags ...string) []*lianadProcess {
	t.Helper()
	first := startLianad(t, append([]string{"--replication", "3", "--shards", strconv.Itoa(shards)}, flags...)...)
	join := append([]string{"--join", first.Peer()}, flags...)
	return []*lianadProcess{first, startLianad(t, join...), startLianad(t, join...)}
}

// loseData kills the node and deletes its data directory.
func (p *lianadProcess) loseData() {
	p.t.Helper()
	p.Kill()
	if err := os.RemoveAll(p.Dir); err != nil {
		p.t.Fatal(err)
	}
}

// run runs a command line against the server, once it is ready.
func (p *lianadProcess) run(line string) string {
	p.t.Helper()
	p.WaitReady(p.t)
	return p.endpoint.run(line)
}

func TestCommandsAgainstRealServer(t *testing.T) {
	s := startNode(t, "")
	for _, step := range []struct{ line, want string }{
		{"edge add user:42 like note:7 --time 2013-09-01", "yes"},
		{"edge add user:42 like note:7", "no"},
		{"edge add user:43 like note:7 --prop device=phone --prop place=x", "yes"},
		{"edge has user:42 like note:7 --linearizable", "yes"},
		{"edge has user:42 like note:7 note:8", "note:8  no"},
		{"edge count note:7 like --in", "2"},
		{"edge count note:7 like --in --until 2014-01-01", "1"},
		{"edge list note:7 like --in --oldest --limit 1", "2013-09-01T00:00:00Z"},
		{"edge list note:7 like --in --by-id --descending", "user:43"},
		{"edge get user:43 like note:7", `{"device":"phone","place":"x"}`},
		{"edge update user:42 like note:7 --time 2013-09-02 --prop device=tv", "yes"},
		{"edge get user:42 like note:7", `2013-09-02T00:00:00Z  {"device":"tv"}`},
		{"edge delete user:43 like note:7", "yes"},
		{"edge delete user:43 like note:7", "no"},
		{"edge add user:44 like note:7 --ack forward", "yes"},
		{"edge has user:44 like note:7", "yes"},
		{"counter incr note:7 views 10", "10"},
		{"counter incr note:7 views -3", "7"},
		{"counter incr note:7 views 4 --max 10", "limit reached"},
		{"counter incr --key invites --max 1 --expire-at 2100-01-01 --request-id r1", "1"},
		{"counter incr --key invites --max 1 --expire-at 2100-01-01 --request-id r1", "yes"},
		{"counter set note:7 shares 5", "VALUE"},
		{"counter get note:7", "note:7 shares   5      yes"},
		{"counter delete note:7 shares", "yes"},
		{"schema get", "like"},
		{"status", "LEADER"},
		{"check", "clean"},
	} {
		if out := s.run(step.line); !strings.Contains(out, step.want) {
			t.Errorf("liana %s: no %q in\n%s", step.line, step.want, out)
		}
	}
	for line, text := range map[string]string{
		"edge add user:1 love note:1":                            "field: edge.type",
		"edge add user:1 like user:1":                            "field: edge.dst.type",
		"edge has note:1 like user:1 user:2":                     "field: src_type",
		"edge has note:1 like user:1":                            "field: src.type",
		"edge add user:1 like note:1 --time 2100-01-01":          "field: edge.time",
		"edge add user:1 like note:1 --time 9223372036854775807": "field: edge.time",
		"edge list note:7 like --in --page-token x":              "field: page_token",
		"edge count note:7 like --in --token x":                  "field: consistency.token",
		"edge get user:1 like note:1":                            "reason: EDGE_NOT_FOUND",
		"counter incr note:7 likes":                              "field: increment.counter.metric",
		"counter incr --key invites 9223372036854775807":         "reason: OVERFLOW",
		"export edges --edge-type love":                          "field: type",
	} {
		liana(strings.Fields("--addr "+s.addr+" "+line)...).expect(t, exitFailed, text)
	}
}

func TestPaginationReturnsEachEdgeOnce(t *testing.T) {
	s := startNode(t, "")
	const n, page = 200, 7
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, "%d,1,1365029107\n", 1+i*7919%n) // Equal times, and shuffled IDs.
	}
	mustRun(t, importArgs(s.addr, writeTempFile(t, text.String()), "--columns", "src,dst,time_s")...)
	list := func(flags ...string) *lianav1.ListEdgesResponse {
		return runJSON(t, new(lianav1.ListEdgesResponse),
			append([]string{"--addr", s.addr, "edge", "list", "note:1", "like", "--in"}, flags...)...)
	}
	newest := list("--all").Edges
	oldest := list("--all", "--oldest").Edges
	slices.Reverse(oldest)
	if len(newest) != n || srcIDs(newest) != srcIDs(oldest) {
		t.Errorf("got %d edges; want all of them, with --oldest reversing the order", len(newest))
	}
	var paged []*lianav1.Edge
	calls := 0
	for token := ""; calls == 0 || token != ""; calls++ {
		resp := list("--limit", strconv.Itoa(page), "--page-token", token)
		paged, token = append(paged, resp.Edges...), resp.NextPageToken
	}
	if srcIDs(paged) != srcIDs(newest) || calls > n/page+2 {
		t.Errorf("%d edges in %d calls", len(paged), calls)
	}
	if skipped := list("--skip", "150").Edges; srcIDs(skipped) != srcIDs(newest[150:]) {
		t.Errorf("skip: got %s", srcIDs(skipped))
	}
	if byID := list("--by-id", "--limit", "3").Edges; srcIDs(byID) != "1 2 3" {
		t.Errorf("by id: got %s", srcIDs(byID))
	}
}

func srcIDs(edges []*lianav1.Edge) string {
	var ids []string
	for _, e := range edges {
		ids = append(ids, strconv.FormatUint(lianav1.IntID(e.Src.Id), 10))
	}
	return strings.Join(ids, " ")
}

func TestReadYourWriteByToken(t *testing.T) {
	s := startNode(t, "")
	for i := range 20 {
		added := runJSON(t, new(lianav1.AddEdgeResponse), "--addr", s.addr, "edge", "add", fmt.Sprintf("user:%d", i+1),
			"like", "note:1")
		count := runJSON(t, new(lianav1.CountEdgesResponse), "--addr", s.addr, "edge", "count", "note:1",
			"like", "--in", "--token", added.Token)
		if count.Count != uint64(i+1) {
			t.Errorf("after %d adds: got count %d", i+1, count.Count)
		}
	}
}

func TestImportSurvivesServerCrashes(t *testing.T) {
	t.Parallel()
	s := startLianad(t)
	const n = 30_000
	name := writeTempFile(t, bigFile(n, 1, n/2, n))
	args := importArgs(s.Addr, name, "--policy", "skip", "--batch", "200")
	done := make(chan result, 1)
	go func() { done <- liana(args...) }()
	// The import does not retry its setup calls, so let it reach its first checkpoint.
	poll.Until(t, "the import has started", func() bool {
		_, err := os.Stat(name + ".liana-progress")
		return err == nil || len(done) > 0
	})
	for range 3 {
		time.Sleep(200 * time.Millisecond)
		s.Kill()
		s.Restart(t)
	}
	first := <-done
	first.expect(t, exitPartial)
	if !strings.HasPrefix(first.stdout, fmt.Sprintf("read %d = ", n)) ||
		!strings.HasSuffix(first.stdout, " + rejected 3\n") {
		t.Errorf("got %q", first.stdout)
	}
	again := importJSON(t, exitPartial, args...)
	if again != (importer.Counts{Read: n, Created: 0, Existing: n - 3, Rejected: 3}) {
		t.Errorf("second import: got %+v", again)
	}
	if out := s.run("check"); !strings.Contains(out, fmt.Sprintf("%d edges: clean", 2*(n-3))) {
		t.Errorf("check printed %s, want a clean result", out)
	}
}

func TestExportImportRoundTripOnRealServer(t *testing.T) {
	s := startNode(t, "")
	s.run("demo --likes 3000")
	s.run("edge add user:1 like note:1000000 --time 2013-01-01 --prop device=phone")
	s.run("edge add user:1 follow user:1")
	name := filepath.Join(t.TempDir(), "likes.csv")
	s.run("export edges --edge-type like --file " + name)
	to := startNode(t, "")
	importLine := "import edges " + name +
		" --edge-type like --from user --to note --columns src,type,dst,time,properties --header"
	if out := to.run(importLine); out != "read 3001 = created 3001 + existing 0 + rejected 0\n" {
		t.Errorf("got %s", out)
	}
	if a, b := s.run("export edges --edge-type like"), to.run("export edges"); a != b {
		t.Errorf("the exports differ: %d and %d bytes", len(a), len(b))
	}
	for _, line := range []string{"edge list user:1 like --all -o json", "edge get user:1 like note:1000000"} {
		a, b := s.run(line), to.run(line)
		if cut, _, found := strings.Cut(a, `"next_page_token"`); found {
			a, b = cut, strings.SplitN(b, `"next_page_token"`, 2)[0] // Tokens differ between clusters.
		}
		if a != b {
			t.Errorf("liana %s:\n%s\nand\n%s", line, a, b)
		}
	}
}

func TestImportIsolatesRowsRejectedByRealServer(t *testing.T) {
	s := startNode(t, "")
	name := writeTempFile(t, futureRows(500, 1, 77, 78, 300, 500))
	r := liana(importArgs(s.addr, name, "--columns", "src,dst,time_s", "--batch", "64", "--policy", "skip")...)
	r.expect(t, exitPartial, "line 1: time: ", "line 77: ", "line 78: ", "line 300: ", "line 500: ")
	if !strings.Contains(r.stdout, "rejected 5") || s.run("check") != "990 lists, 990 edges: clean\n" {
		t.Errorf("got %s\n%s", r.stdout, s.run("check"))
	}
}
