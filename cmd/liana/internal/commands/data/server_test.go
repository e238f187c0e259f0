package data_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestCommandsAgainstRealServer(t *testing.T) {
	s := clitest.StartNode(t, "")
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
		{"counter incr note:8 views --receipt user:1 --receipt-ttl 1h", "yes"},
		{"counter set note:7 shares 5", "VALUE"},
		{"counter get note:7", "note:7 shares   5      yes"},
		{"counter delete note:7 shares", "yes"},
		{"schema get", "like"},
		{"status", "LEADER"},
		{"check", "clean"},
	} {
		if out := s.Run(step.line); !strings.Contains(out, step.want) {
			t.Errorf("liana %s: no %q in\n%s", step.line, step.want, out)
		}
	}
	for line, text := range map[string]string{
		"counter incr note:8 views --receipt user:1":             "already has the receipt",
		"counter incr note:8 views --receipt-ttl 1h":             "field: increment.receipt_ttl_seconds",
		"counter incr note:8 views --expire-at +1h":              "receipt_ttl_seconds instead",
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
		clitest.Run(strings.Fields("--addr "+s.Addr+" "+line)...).Expect(t, clitest.ExitFailed, text)
	}
}

func TestPaginationReturnsEachEdgeOnce(t *testing.T) {
	s := clitest.StartNode(t, "")
	const n, page = 200, 7
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, "%d,1,1365029107\n", 1+i*7919%n) // Equal times, and shuffled IDs.
	}
	clitest.MustRun(t, clitest.ImportArgs(s.Addr, clitest.WriteTempFile(t, text.String()),
		"--columns", "src,dst,time_s")...)
	list := func(flags ...string) *lianav1.ListEdgesResponse {
		return clitest.RunJSON(t, new(lianav1.ListEdgesResponse),
			append([]string{"--addr", s.Addr, "edge", "list", "note:1", "like", "--in"}, flags...)...)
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
	s := clitest.StartNode(t, "")
	for i := range 20 {
		added := clitest.RunJSON(t, new(lianav1.AddEdgeResponse), "--addr", s.Addr, "edge", "add",
			fmt.Sprintf("user:%d", i+1), "like", "note:1")
		count := clitest.RunJSON(t, new(lianav1.CountEdgesResponse), "--addr", s.Addr, "edge", "count", "note:1",
			"like", "--in", "--token", added.Token)
		if count.Count != uint64(i+1) {
			t.Errorf("after %d adds: got count %d", i+1, count.Count)
		}
	}
}
