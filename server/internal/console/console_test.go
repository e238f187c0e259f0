package console

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func admitAll(*http.Request) (string, error) { return "ops (1f)", nil }

// get requests a page from a console backed by f.
func get(t *testing.T, f *fakeConn, path string) (int, string, http.Header) {
	t.Helper()
	c := New(Config{
		Conn:     f,
		Admit:    admitAll,
		HasCache: func() bool { return !f.noCache },
		LogError: func(err error) { t.Errorf("%s: %v", path, err) },
	})
	w := httptest.NewRecorder()
	c.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w.Code, w.Body.String(), w.Header()
}

// wantContent lists the strings that each page must contain.
var wantContent = map[string][]string{
	"/console/": {
		"3f0c51d2", `bad">unhealthy<`, `warn">unknown<`, "<dt>outbox_stuck</dt><dd><p>node 10.0.0.1:7400: ",
		">leader<", "1 behind", "splitting at slot 3500", "Graph/HasEdges", "2,436", `"title":"Reads per second"`,
		`list=like%3Ain&amp;vertex=note%3A7">note:7<`, "<td>liked_by</td>", "104,857,600", "Redis batches/s", ">Caches<",
		`like</th><td>user</td><td>note</td><td class="n">987,654,321<`, `<td>comment</td><td class="n">0<`,
		`views</th><td>note</td><td class="n">55,555<`, `shares</th><td>note</td><td class="n">unknown<`,
		"?ranking=hot_notes", "<dt>backups</dt><dd><p>not configured",
	},
	"/console/explore":                   {"user:42", "?ranking=hot_notes", "<td>followed_by</td>", "2,345,678"},
	"/console/explore?ranking=hot_notes": {`vertex=note%3A7">note:7<`, "9,876", "start at 2033-05-18 03:33:20"},
	"/console/explore?vertex=note:7": {
		"note:7", ">liked_by<", ">reaction:in<", "2,468", "30 days", "1,234,567", "periods of shares are too new",
	},
	"/console/explore?src=user:42&type=reaction&dst=note:7": {
		"<option selected>reaction<", `vertex=user%3A42">user:42<`, "<dd>yes<", "2033-05-18 03:33:20", ">heart<",
		">device<",
	},
	"/console/explore?src=user:43&type=like&dst=note:7": {"This edge does not exist"},
	"/console/explore?key=%3Cimg%20src=x%FF":            {"Counter &#34;&lt;img src=x", "4,321", "2033-05-18 03:33:20"},
	"/console/explore?key=missing":                      {"No counter has this key"},
	"/console/explore?vertex=note:7&list=like:in": {
		"B-tree", "height 1", "user:1007", "device", "page=second",
	},
	"/console/explore?vertex=note:7&list=like:in&order=id&page=second": {"First page"},
	"/console/explore?vertex=note:7&list=reaction:in&label=heart": {
		"all edges (5,000)", `aria-current="true">heart (4,000)`, "other labels (321)", ">of heart<",
		"2033-05-18 03:33:20", "label=heart&amp;list=reaction%3Ain&amp;page=second",
	},
	"/console/jobs": {
		"user:42", "hide vertex", "45,000", "likes_received", "37.0%", "becomes shard 4", "user:77", "8,765",
		"4.2 s", "0, 1, 2, 3",
	},
	"/console/caches": {"95.7%", "counts and metrics", "window of like in", "230 ms"},
	"/console/hot": {
		">post:at://a/1</a>", "89,000", "post with unknown ID",
		"counter &lt;/script",
	},
	"/console/hot?minutes=360": {`aria-current="true">6 h`},
}

func TestPageContent(t *testing.T) {
	for path, wants := range wantContent {
		code, body, h := get(t, newFakeConn(), path)
		if code != http.StatusOK {
			t.Errorf("%s: %d", path, code)
		}
		for _, want := range append(wants, `aria-current="page"`, "</html>") {
			if !strings.Contains(body, want) {
				t.Errorf("%s does not contain %q", path, want)
			}
		}
		if strings.Contains(body, "<img src=x") || strings.Contains(body, "<script>alert") ||
			strings.Contains(body, "ZgotmplZ") {
			t.Errorf("%s: user input is not escaped correctly", path)
		}
		p := h.Get("Content-Security-Policy")
		if !strings.Contains(p, "default-src 'none'") || strings.Contains(p, "unsafe") ||
			h.Get("Cache-Control") != "no-store" {
			t.Errorf("%s: unexpected security or cache headers: %v", path, h)
		}
		if strings.Contains(body, "style=") || strings.Contains(body, "http://") || strings.Contains(body, "https://") {
			t.Errorf("%s has an inline style or external URL, which its Content Security Policy forbids", path)
		}
	}
}

func TestErrorsAndEmptyStates(t *testing.T) {
	unavailable := newFakeConn()
	for method := range unavailable.handlers {
		unavailable.handlers[method] = func(proto.Message) (proto.Message, error) {
			return nil, status.Error(codes.Unavailable, "not ready yet")
		}
	}
	noCache := newFakeConn()
	noCache.handlers[pb.Cache_GetCacheStats_FullMethodName] = func(proto.Message) (proto.Message, error) {
		return nil, status.Error(codes.FailedPrecondition, "no cache: start with --redis")
	}
	justStarted := newFakeConn()
	justStarted.handlers[toolsv1.Activity_GetActivity_FullMethodName] = func(proto.Message) (proto.Message, error) {
		return &toolsv1.GetActivityResponse{
			Nodes: []*toolsv1.NodeActivity{{Node: nodeIDs[0]}}, UnreachableNodes: nodeIDs[1:],
		}, nil
	}
	for _, c := range []struct {
		f    *fakeConn
		path string
		code int
		want string
	}{
		{unavailable, "/console/", http.StatusServiceUnavailable, "not ready yet"},
		{unavailable, "/console/hot", http.StatusServiceUnavailable, "not ready yet"},
		{noCache, "/console/caches", http.StatusOK, "no cache: start with --redis"},
		{justStarted, "/console/", http.StatusOK, "Charts appear"},
		{newFakeConn(), "/console/explore?vertex=" + "%3Cscript%3Ealert(1)", http.StatusBadRequest, "invalid vertex"},
		{
			newFakeConn(), "/console/explore?vertex=note:7&list=like:in&page=%3Cimg%20src=x", http.StatusBadRequest,
			"&lt;img src=x",
		},
		{newFakeConn(), "/console/explore?src=user:42&type=like&dst=7", http.StatusBadRequest, "invalid vertex"},
		{unavailable, "/console/explore?key=a", http.StatusServiceUnavailable, "not ready yet"},
		{newFakeConn(), "/console/nothing", http.StatusNotFound, "not found"},
	} {
		code, body, _ := get(t, c.f, c.path)
		if code != c.code || !strings.Contains(body, c.want) || strings.Contains(body, "<script>alert(1)") {
			t.Errorf("%s: got status %d, want %d with %q in the body: %s", c.path, code, c.code, c.want, body)
		}
	}
}

func TestPagesDuringOutage(t *testing.T) {
	unconfirmed, cluster := newFakeConn(), fakeCluster()
	cluster.Health = &pb.Health{
		State: "unknown",
		Problems: []*pb.HealthProblem{
			{Condition: "unconfirmed"}, {Condition: "from_a_newer_version", Message: "details"},
		},
	}
	unconfirmed.respond(pb.Cluster_GetCluster_FullMethodName, cluster, nil)
	failing := newFakeConn()
	for _, method := range []string{
		toolsv1.Activity_GetActivity_FullMethodName, pb.Cache_GetCacheStats_FullMethodName,
		toolsv1.Activity_ListLongest_FullMethodName, pb.Graph_GetTotals_FullMethodName,
		pb.Graph_GetEdge_FullMethodName,
	} {
		failing.respond(method, nil, status.Error(codes.Unavailable, "injected"))
	}
	noSchema := newFakeConn()
	noSchema.respond(pb.Admin_GetSchema_FullMethodName, nil, status.Error(codes.Unavailable, "injected"))
	tile := func(label, value string) string { return "<dt>" + label + "</dt><dd>" + value + " <" }
	for _, c := range []struct {
		name       string
		f          *fakeConn
		path       string
		want, omit []string
	}{
		{"all nodes up", newFakeConn(), "/console/", []string{
			tile("Under-replicated shards", "0"), tile("Sink lag", "1.3 s"), tile("Last backup", "3 h ago"),
		}, nil},
		{"one node down", newFakeConnWithNodesDown(1), "/console/", []string{
			">degraded</span></h1>", tile("Unreachable nodes", "1"), tile("Shards without quorum", "0"),
			tile("Under-replicated shards", "4"),
			tile("Sink lag", "unknown"), "Reads/s (2 of 3 nodes)", "5 min ago", "<summary>3 more</summary>",
		}, []string{">failed<", ">healthy<"}},
		{"no quorum", newFakeConnWithNodesDown(2), "/console/", []string{
			">unhealthy</span></h1>", tile("Shards without quorum", "4"), tile("Under-replicated shards", "4"),
			tile("Sink lag", "unknown"), tile("Last backup", "unknown"), "last known: ", "waiting for a leader",
		}, []string{">follower<", ">learner<"}},
		{
			"no quorum", newFakeConnWithNodesDown(2), "/console/jobs",
			[]string{"unknown which jobs are running", "user:77", "<td>shards 1, 3</td>"},
			[]string{"No background jobs"},
		},
		{"partly finished backfill", newFakeConn(), "/console/jobs", nil, []string{"<td>shards 1, 3</td>"}},
		{"unconfirmed", unconfirmed, "/console/", []string{
			tile("Shards without quorum", "unknown"), tile("Under-replicated shards", "unknown"),
			"<dt>from_a_newer_version</dt><dd><p>details",
		}, []string{">healthy<", "not configured"}},
		{
			"failed RPC", failing, "/console/",
			[]string{
				"injected", ">unhealthy</span></h1>", tile("Reads/s", "unknown"), tile("Sink lag", "unknown"),
				"lists are unknown", `like</th><td>user</td><td>note</td><td class="n">unknown<`,
			},
			nil,
		},
		{
			"failed RPC", failing, "/console/explore?src=user:42&type=like&dst=note:7", []string{"injected"},
			[]string{"does not exist"},
		},
		{
			"no schema", noSchema, "/console/", []string{"The schema is unknown", "104,857,600"},
			[]string{"defines none"},
		},
		{
			"failed RPC", failing, "/console/caches", []string{"statistics are unknown", "note:7"},
			[]string{"Audit mismatches"},
		},
	} {
		_, body, _ := get(t, c.f, c.path)
		for _, want := range c.want {
			if !strings.Contains(body, want) {
				t.Errorf("%s: %s does not contain %q", c.name, c.path, want)
			}
		}
		for _, text := range c.omit {
			if strings.Contains(body, text) {
				t.Errorf("%s: %s contains %q", c.name, c.path, text)
			}
		}
	}
}

// Missing backups get a warning, but no tile.
func TestFrontPageOmitsWhatIsNotConfigured(t *testing.T) {
	f, cluster, activity := newFakeConn(), fakeCluster(), fakeActivity()
	f.noCache = true
	cluster.Nodes, cluster.Shards = cluster.Nodes[:1], []*pb.ClusterShard{cluster.Shards[0], cluster.Shards[4]}
	cluster.Replication, cluster.LastBackupTime = 1, 0
	activity.Nodes = activity.Nodes[:1]
	activity.Nodes[0].HasSink = false
	for _, p := range activity.Nodes[0].Points {
		p.Resp = nil
	}
	f.respond(pb.Cluster_GetCluster_FullMethodName, cluster, nil)
	f.respond(toolsv1.Activity_GetActivity_FullMethodName, activity, nil)

	code, body, _ := get(t, f, "/console/")
	if code != http.StatusOK || !strings.Contains(body, "104,857,600") || !strings.Contains(body, "outbox_stuck") {
		t.Errorf("got status %d, want a page with the longest list and the problem: %s", code, body)
	}
	for _, text := range []string{
		"Unreachable", "quorum", "replicated", "Sink", "Last backup", "Recoverable", "Standby", "Redis", "Caches",
		"Shards",
	} {
		if strings.Contains(body, text) {
			t.Errorf("the page contains %q", text)
		}
	}
}

func TestFrontPageHasNoWarningAboutWorkingSafeguards(t *testing.T) {
	f, cluster := newFakeConn(), fakeCluster()
	cluster.Health.Recoverable = &pb.RecoverableRange{StartTime: 60, EndTime: 120}
	cluster.Health.Check = &pb.CheckStatus{SuccessTime: 60}
	f.respond(pb.Cluster_GetCluster_FullMethodName, cluster, nil)

	_, body, _ := get(t, f, "/console/")
	if strings.Contains(body, "<dt>backups<") || strings.Contains(body, "<dt>check<") {
		t.Errorf("the page has a warning: %s", body)
	}
}

func TestVertexCharts(t *testing.T) {
	_, body, _ := get(t, newFakeConn(), "/console/explore?vertex=note:7")
	var got []barChart
	for _, match := range regexp.MustCompile(`application/json">(.*)</script>`).FindAllStringSubmatch(body, -1) {
		var c barChart
		if err := json.Unmarshal([]byte(match[1]), &c); err != nil {
			t.Fatal(err)
		}
		got = append(got, c)
	}

	march := func(day int) int64 { return time.Date(2026, 3, day, 0, 0, 0, 0, time.UTC).Unix() }
	var dates, ordinals []int64
	for i := range int64(30) {
		dates, ordinals = append(dates, i+2), append(ordinals, i+1)
	}
	want := []barChart{
		{"views per day", march(2), 86400, ordinals},
		// It is 20:00 at that offset. The three days that are kept include only a part of March 28.
		{"replies per day (UTC+08:00)", march(29), 86400, []int64{1 + 2 + 3 + 4, 5 + 6 + 7 + 8, 9 + 10 + 11 + 12}},
		{"liked_by per day", march(2), 86400, dates},
		{"published_by per day", march(2), 86400, dates},
		{"reaction:in per day", march(2), 86400, dates},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got the charts\n%v, want\n%v", got, want)
	}
}

// Only the ID column of the node table shows IDs.
func TestNodesAreNamedByAddress(t *testing.T) {
	for path, ids := range map[string]int{
		"/console/": 2, "/console/jobs": 0, "/console/caches": 0, "/console/hot": 0,
	} {
		_, body, _ := get(t, newFakeConnWithNodesDown(1), path)
		for _, id := range nodeIDs {
			if got := strings.Count(body, abbreviateID(id)); got != ids {
				t.Errorf("%s shows the ID %s %d times, want %d", path, id, got, ids)
			}
		}
	}
	names := nameNodes(&pb.GetClusterResponse{Nodes: []*pb.ClusterNode{
		{Id: nodeIDs[0], GrpcAddr: "[::]:7400", PeerAddr: "db1:7403"},
		{Id: nodeIDs[1], GrpcAddr: "db2:7400", State: "removed"},
		{Id: nodeIDs[2], GrpcAddr: "db2:7400"},
	}})
	got := names.In("3f0c51d2a9, 91be7704, d4e8a12f63 and 00000000: run `liana cluster drain 3f0c51d2a9`")
	want := "db1:7403, db2:7400 (91be7704), db2:7400 and 00000000: run `liana cluster drain 3f0c51d2a9`"
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestNodeColorsAreDistinct(t *testing.T) {
	var colors palette
	used := map[int]bool{}
	for range 3 * numColors { // Equal IDs are the worst case for the hash.
		if len(used) == numColors {
			clear(used)
		}
		color := colors.assign("node")
		if used[color] || color >= numColors {
			t.Fatalf("got color %d after %v", color, used)
		}
		used[color] = true
	}
}

func TestNumberFormatting(t *testing.T) {
	for got, want := range map[string]string{
		formatCount(1234567): "1,234,567", formatCount(-1000): "-1,000", formatCount(999): "999",
		formatCount(2.5e6): "2,500,000",
		formatRate(0.25):   "0.2", formatRate(1234.6): "1,235", formatSeconds(0): "–", formatSeconds(0.00021): "210 µs",
		formatSeconds(0.0021): "2.1 ms", formatSeconds(0.021): "21 ms", formatSeconds(2.1): "2.1 s",
		formatBytes(0): "–", formatBytes(999): "999 B", formatBytes(1500): "1.5 kB", formatBytes(53e9): "53 GB",
		formatBytes(530e9): "530 GB", formatPercent(1, 3): "33.3%", formatPercent(0, 0): "–",
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
