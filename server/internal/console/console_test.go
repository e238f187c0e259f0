package console

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// get asks for a page of a console over f.
func get(t *testing.T, f *fake, path string) (int, string, http.Header) {
	t.Helper()
	c := New(f, func(err error) { t.Errorf("%s: %v", path, err) })
	w := httptest.NewRecorder()
	c.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w.Code, w.Body.String(), w.Header()
}

// shown are the pages with what must be on them.
var shown = map[string][]string{
	"/console/":                                   {"3f0c51d2", `bad">unhealthy<`, `warn">unknown<`, "outbox_stuck on node", "leads", "1 behind", "splits at slot 3500", "Graph/HasEdges", "2,436", `"title":"Calls a second"`},
	"/console/explore":                            {"user:42"},
	"/console/explore?vertex=note:7":              {"note:7", "like in", "2,468", "30 days", "1,234,567"},
	"/console/explore?vertex=note:7&list=like:in": {"trees", "height 1", "user:1007", "device", "page=second"},
	"/console/explore?vertex=note:7&list=like:in&order=id&page=second": {"First page"},
	"/console/jobs":             {"user:42", "hiding", "45,000", "likes_received", "37.0 %", "becomes shard 4"},
	"/console/caches":           {"95.7 %", "104,857,600", "counts and metrics", "window of like in", "230 ms"},
	"/console/heat":             {"1232–1247", "90,000", `"slotsPerRange":16`},
	"/console/heat?minutes=360": {`aria-current="true">6 h`},
}

func TestPagesShowWhatTheClusterTells(t *testing.T) {
	for path, wants := range shown {
		code, body, h := get(t, newFake(), path)
		if code != http.StatusOK {
			t.Errorf("%s: %d", path, code)
		}
		for _, want := range append(wants, `aria-current="page"`, "</html>") {
			if !strings.Contains(body, want) {
				t.Errorf("%s: no %s", path, want)
			}
		}
		if strings.Contains(body, "<img src=x") || strings.Contains(body, "<script>alert") || strings.Contains(body, "ZgotmplZ") {
			t.Errorf("%s: text of users came through", path)
		}
		if p := h.Get("Content-Security-Policy"); !strings.Contains(p, "default-src 'none'") || strings.Contains(p, "unsafe") || h.Get("Cache-Control") != "no-store" {
			t.Errorf("%s: headers %v", path, h)
		}
		if strings.Contains(body, "style=") || strings.Contains(body, "http://") || strings.Contains(body, "https://") {
			t.Errorf("%s: the page has a style or an address that its policy forbids", path)
		}
	}
}

func TestWhatIsWrongIsTold(t *testing.T) {
	silent := newFake()
	for method := range silent.answers {
		silent.answers[method] = func(proto.Message) (proto.Message, error) {
			return nil, status.Error(codes.Unavailable, "not ready yet")
		}
	}
	noCache := newFake()
	noCache.answers[pb.Cache_GetCacheStats_FullMethodName] = func(proto.Message) (proto.Message, error) {
		return nil, status.Error(codes.FailedPrecondition, "no cache: start with --redis")
	}
	young := newFake()
	young.answers[pb.Activity_GetActivity_FullMethodName] = func(proto.Message) (proto.Message, error) {
		return &pb.GetActivityResponse{Nodes: []*pb.NodeActivity{{Node: nodeIDs[0]}}, UnreachableNodes: nodeIDs[1:]}, nil
	}
	for _, c := range []struct {
		f    *fake
		path string
		code int
		want string
	}{
		{silent, "/console/", http.StatusServiceUnavailable, "not ready yet"},
		{silent, "/console/heat", http.StatusServiceUnavailable, "not ready yet"},
		{noCache, "/console/caches", http.StatusOK, "no cache: start with --redis"},
		{young, "/console/", http.StatusOK, "Charts begin"},
		{newFake(), "/console/explore?vertex=" + "%3Cscript%3Ealert(1)", http.StatusBadRequest, "a vertex is written"},
		{newFake(), "/console/explore?vertex=note:7&list=like:in&page=%3Cimg%20src=x", http.StatusBadRequest, "&lt;img src=x"},
		{newFake(), "/console/nothing", http.StatusNotFound, "not found"},
	} {
		if code, body, _ := get(t, c.f, c.path); code != c.code || !strings.Contains(body, c.want) || strings.Contains(body, "<script>alert(1)") {
			t.Errorf("%s: %d, want %d with %q: %s", c.path, code, c.code, c.want, body)
		}
	}
}

func TestNumbersAreWrittenForPeople(t *testing.T) {
	for got, want := range map[string]string{
		count(1234567): "1,234,567", count(-1000): "-1,000", count(999): "999", count(2.5e6): "2,500,000",
		rateText(0.25): "0.2", rateText(1234.6): "1,235", took(0): "–", took(0.00021): "210 µs", took(0.0021): "2.1 ms", took(0.021): "21 ms", took(2.1): "2.1 s",
		size(0): "–", size(999): "999 B", size(1500): "1.5 kB", size(53e9): "53 GB", size(530e9): "530 GB", percent(1, 3): "33.3 %", percent(0, 0): "–",
	} {
		if got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}
