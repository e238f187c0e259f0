package console

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// wantPage checks that a page contains the texts, except those that start with "!", which it must not contain.
func wantPage(t *testing.T, f *fakeConn, path string, texts ...string) (body string) {
	t.Helper()
	_, body, _ = get(t, f, path)
	plain := html.UnescapeString(body)
	for _, text := range texts {
		text, absent := strings.CutPrefix(text, "!")
		if strings.Contains(plain, text) == absent {
			t.Errorf("%s: contains %q is %t, want %t", path, text, absent, !absent)
		}
	}
	return body
}

// linkOf returns the target of the first link of a page that has the given text.
func linkOf(t *testing.T, body, text string) string {
	t.Helper()
	for _, m := range regexp.MustCompile(`<a href="([^"]*)"[^>]*>([^<]*)</a>`).FindAllStringSubmatch(body, -1) {
		if html.UnescapeString(m[2]) == text {
			return html.UnescapeString(m[1])
		}
	}
	t.Fatalf("the page has no link %q", text)
	return ""
}

// spy makes f store each request of a method in last.
func spy[Req proto.Message](f *fakeConn, method string, last *Req) {
	handle := f.handlers[method]
	f.handlers[method] = func(req proto.Message) (proto.Message, error) {
		*last = req.(Req)
		return handle(req)
	}
}

func TestJobsIncludeBulkLoadsAndClearedLists(t *testing.T) {
	f := newFakeConn()
	f.respond(pb.Graph_ListJobs_FullMethodName, &pb.ListJobsResponse{LoadingTypes: []string{"like"}}, nil)
	f.respond(toolsv1.Activity_ListFinishedJobs_FullMethodName, &toolsv1.ListFinishedJobsResponse{
		Jobs: []*toolsv1.FinishedJob{{
			Kind: "clear edges", Vertex: &pb.Vertex{Type: "note", Id: "7"}, Description: "incoming like",
			Shards: []uint32{0},
		}},
	}, nil)
	wantPage(t, f, "/console/jobs", "bulk load", "edge type like", "incoming like", "<td>shard 0</td>")
}

func TestLostHistoryHasNotice(t *testing.T) {
	const notice = "earlier load may be missing"
	f, activity := newFakeConn(), fakeActivity()
	f.respond(toolsv1.Activity_GetActivity_FullMethodName, activity, nil)
	wantPage(t, f, "/console/hot?minutes=360", notice)

	for i, n := range activity.Nodes {
		wantPage(t, f, "/console/", "!"+notice)
		wantPage(t, f, "/console/hot", "!"+notice)
		n.Started = time.Now().Unix() - int64(i)
	}
	wantPage(t, f, "/console/", notice)
	wantPage(t, f, "/console/hot", notice)
}

func TestSlowReplicaIsNotFailed(t *testing.T) {
	f, cluster := newFakeConn(), fakeCluster()
	cluster.Shards[1].Replicas[0].Fault = "unhealthy disk: syncs are slow"
	cluster.Health.Problems = []*pb.HealthProblem{{Condition: "disk_slow", Node: nodeIDs[0]}}
	f.respond(pb.Cluster_GetCluster_FullMethodName, cluster, nil)
	wantPage(t, f, "/console/", `warn">slow<`, "!>failed<")

	failed := &pb.HealthProblem{Condition: "replica_failed", Node: nodeIDs[0], Shard: new(uint32(1))}
	cluster.Health.Problems = append(cluster.Health.Problems, failed)
	wantPage(t, f, "/console/", `bad">failed<`, "!>slow<")
}

func TestOverviewExplainsWhatIsUnknown(t *testing.T) {
	wantPage(t, newFakeConnWithNodesDown(2), "/console/", "Start the nodes that are down", "<td>gateway, storage</td>")
	wantPage(t, newFakeConnWithNodesDown(1), "/console/", "!Start the nodes that are down")

	f := newFakeConn()
	f.respond(pb.Graph_GetTotals_FullMethodName, nil, status.Error(codes.Unavailable, "reach is being computed"))
	wantPage(t, f, "/console/", "The totals are unknown: reach is being computed")

	f.respond(pb.Graph_GetTotals_FullMethodName,
		&pb.GetTotalsResponse{Overflowed: []*pb.MetricTotal{{VertexType: "note", Metric: "views"}}}, nil)
	wantPage(t, f, "/console/", `views</th><td>note</td><td class="n">does not fit in 64 bits<`)
}

func TestCacheTilesNameTheirPeriod(t *testing.T) {
	wantPage(t, newFakeConn(), "/console/caches", "95.7% <small>since startup<")
}

func TestTablesSayWhereTheyEnd(t *testing.T) {
	f := newFakeConn()
	vertex := func(i uint32) *pb.Vertex { return &pb.Vertex{Type: "note", Id: pb.FormatID(uint64(i + 1))} }
	f.handlers[pb.Graph_GetRanking_FullMethodName] = func(req proto.Message) (proto.Message, error) {
		resp := new(pb.GetRankingResponse)
		for i := range req.(*pb.GetRankingRequest).GetLimit() {
			resp.Entries = append(resp.Entries, &pb.RankedVertex{Vertex: vertex(i), Count: 1})
		}
		return resp, nil
	}
	wantPage(t, f, "/console/explore?ranking=hot_notes", ">note:1000<", "ends at rank 1,000", ">liked_by</th>")
	wantPage(t, newFakeConn(), "/console/explore?ranking=hot_notes", "!ends at rank")

	f.handlers[toolsv1.Activity_ListLongest_FullMethodName] = func(req proto.Message) (proto.Message, error) {
		resp := new(toolsv1.ListLongestResponse)
		for i := range req.(*toolsv1.ListLongestRequest).GetLimit() {
			resp.Lists = append(resp.Lists, &toolsv1.LongList{Vertex: vertex(i), Type: "like", Count: 11})
		}
		return resp, nil
	}
	front := wantPage(t, f, "/console/", "These are the first 8.", "is missing, however long it is")
	wantPage(t, f, linkOf(t, front, "Show more"), "These are the first 100.")

	hot, keys := new(toolsv1.ListHotVerticesResponse), new(pb.ListHotKeysResponse)
	for i := range uint32(maxHotRows + 3) {
		hot.HotVertices = append(hot.HotVertices, &toolsv1.HotVertex{Vertex: vertex(i), Reads: 1})
		keys.Keys = append(keys.Keys, &pb.HotKey{Kind: "row", Vertex: vertex(i)})
	}
	keys.Keys = keys.Keys[:maxHotRows]
	f.respond(toolsv1.Activity_ListHotVertices_FullMethodName, hot, nil)
	f.respond(pb.Cache_ListHotKeys_FullMethodName, keys, nil)
	wantPage(t, f, "/console/hot", "omits 3 with less load")
	wantPage(t, f, "/console/caches", "These are the first 100.")
}

func TestEdgeLookupNamesHiddenVertex(t *testing.T) {
	const path = "/console/explore?src=user:43&type=like&dst=note:7"
	f := newFakeConn()
	wantPage(t, f, path, "This edge does not exist.", "!hidden edges")

	f.handlers[pb.Graph_GetVertexJob_FullMethodName] = func(req proto.Message) (proto.Message, error) {
		if req.(*pb.GetVertexJobRequest).GetVertex().GetType() == "note" {
			return &pb.VertexJob{State: pb.VertexState_VERTEX_HIDDEN}, nil
		}
		return &pb.VertexJob{State: pb.VertexState_VERTEX_ACTIVE}, nil
	}
	wantPage(t, f, path, "note:7 has the state hidden", "!user:43 has", "!does not exist")
}

func TestIDsStayUnchanged(t *testing.T) {
	const schema = `
vertices: [{name: user}, {name: note, ids: string}]
edges: [{name: like, from: user, to: note}]
`
	parsed, err := graph.ParseSchema([]byte(schema))
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct{ id, shown, field string }{
		{"a ", `note:"a "`, "note:a "},
		{" a", `note:" a"`, "note: a"},
		{"a\u3000", `note:"a\u3000"`, "note:a\u3000"},
		{"a%20b+c&d#e", "note:a%20b+c&d#e", "note:a%20b+c&d#e"},
		{`"a"`, `note:"\"a\""`, `note:"a"`},
		{"a\nb", `note:"a\nb"`, ""}, // A browser would remove the line break from a field.
	} {
		f, v := newFakeConn(), &pb.Vertex{Type: "note", Id: c.id}
		f.respond(pb.Admin_GetSchema_FullMethodName, &pb.GetSchemaResponse{Yaml: parsed.YAML()}, nil)
		f.respond(toolsv1.Activity_ListLongest_FullMethodName,
			&toolsv1.ListLongestResponse{Lists: []*toolsv1.LongList{{Vertex: v, Type: "like", Count: 11}}}, nil)
		var req *pb.GetVertexJobRequest
		spy(f, pb.Graph_GetVertexJob_FullMethodName, &req)

		link := linkOf(t, wantPage(t, f, "/console/explore"), c.shown)
		wantPage(t, f, link, "<title>"+c.shown+" · ", `name="vertex" value="`+c.field+`"`)
		if got := req.GetVertex().GetId(); got != c.id {
			t.Errorf("the link to %q opened %q", c.id, got)
		}
	}

	wantPage(t, newFakeConn(), "/console/explore?key="+url.QueryEscape("visits "), `Counter "visits "`)
	wantPage(t, newFakeConn(), "/console/explore?vertex=note:abc", "must be a number", `"abc"`)
}

func TestListHasPositionAndLinkBack(t *testing.T) {
	f := newFakeConn()
	var req *pb.ListEdgesRequest
	spy(f, pb.Graph_ListEdges_FullMethodName, &req)

	body := wantPage(t, f, "/console/explore?vertex=note:7&list=reaction:in&order=oldest",
		"Edges 1 to 50", "!Previous page", `name="order" value="oldest"`)
	if strings.Index(body, `id="edges"`) > strings.Index(body, `class="charts"`) {
		t.Error("the list is below the charts")
	}

	body = wantPage(t, f, linkOf(t, body, "Next page"), "Edges 51 to 100")
	body = wantPage(t, f, linkOf(t, body, "Next page"), "Edges 101 to 150")
	if req.GetPageToken() == "" || req.GetSkip() != 0 {
		t.Errorf("the next page was read with %v, want only a token", req)
	}

	wantPage(t, f, linkOf(t, body, "Previous page"), "Edges 51 to 100")
	if req.GetPageToken() != "" || req.GetSkip() != 50 || req.GetOrder() != pb.Order_OLDEST_FIRST {
		t.Errorf("the previous page was read with %v, want to skip the 50 oldest edges", req)
	}
}

func TestPaths(t *testing.T) {
	for path, want := range map[string]int{
		"/console/static/":                    http.StatusNotFound,
		"/console/static/uplot":               http.StatusNotFound,
		"/console/static/uplot/uPlot.min.css": http.StatusOK,
	} {
		if got, _, _ := get(t, newFakeConn(), path); got != want {
			t.Errorf("%s: got status %d, want %d", path, got, want)
		}
	}

	_, _, header := get(t, newFakeConn(), "/console/hot/?minutes=60")
	if got, want := header.Get("Location"), "/console/hot?minutes=60"; got != want {
		t.Errorf("a trailing slash leads to %q, want %q", got, want)
	}
}
