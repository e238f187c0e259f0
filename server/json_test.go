package server

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

type httpResponse struct {
	code   int
	header http.Header
	text   string
}

// field returns the JSON value at a path of object keys and array indexes, or nil.
func (r httpResponse) field(path ...any) any {
	var v any
	if json.Unmarshal([]byte(r.text), &v) != nil {
		return nil
	}
	for _, p := range path {
		switch at := v.(type) {
		case map[string]any:
			v = at[fmt.Sprint(p)]
		case []any:
			i, _ := p.(int)
			if i >= len(at) {
				return nil
			}
			v = at[i]
		default:
			return nil
		}
	}
	return v
}

// doHTTP sends a request. headers holds alternating names and values, and may include Host.
func doHTTP(t *testing.T, s *Server, method, path, body string, headers ...string) httpResponse {
	t.Helper()
	req, err := http.NewRequestWithContext(testCtx(t), method, "http://"+s.HTTPAddr()+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	for i := 0; i+1 < len(headers); i += 2 {
		if headers[i] == "Host" {
			req.Host = headers[i+1]
		}
		req.Header.Set(headers[i], headers[i+1])
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return httpResponse{resp.StatusCode, resp.Header, string(b)}
}

// wantHTTPError checks the HTTP status, and the reason and field in the google.rpc.Status body.
func wantHTTPError(t *testing.T, s httpResponse, code int, reason, field string) {
	t.Helper()
	if s.code != code || s.field("details", 0, "reason") != reason || s.field("details", 0, "domain") != "liana.dev" {
		t.Errorf("%d %s; want %d, %s", s.code, s.text, code, reason)
	}
	if got, _ := s.field("details", 0, "metadata", "field").(string); got != field {
		t.Errorf("%s: field %q, want %q", s.text, got, field)
	}
}

const likeJSON = `{"edge": {"src": {"type": "user", "id": "42"}, "type": "like", "dst": {"type": "note", "id": "7"}, "time": "1700000000001000", "properties": {"from": "app"}}}`

const edgePath = "/v1/vertices/user/42/edges/like/note/7"

func TestJSONRoutes(t *testing.T) {
	r := newTestEnv(t, nil)
	for _, step := range []struct {
		method, path, body string
		want               string // substring of the response
	}{
		{"POST", "/v1/edges", likeJSON, `"changed":true`},
		{"POST", "/v1/edges", likeJSON, `"changed":false`},
		{"GET", edgePath + ":exists", "", `"exists":true`},
		{"GET", edgePath, "", `"time":"1700000000001000","properties":{"from":"app"}`},
		{"PATCH", "/v1/edges", strings.Replace(likeJSON, "1000", "2000", 1), `"changed":true`},
		{"GET", edgePath, "", `"time":"1700000000002000"`},
		{
			"POST", "/v1/edges:mutate",
			`{"mutations": [{"op": "ADD", "type": "like", "src_id": "43", "dstId": 7, "time": 5}], "allow1970": true}`,
			`"outcomes":["CHANGED"],"errors":[]`,
		},
		{"POST", "/v1/edges:has", `{"type": "like", "src_ids": [42], "dst_ids": ["7", "8"]}`, `"exists":[true,false]`},
		{"GET", "/v1/vertices/note/7/edges/like:count?direction=IN", "", `"count":"2"`},
		{
			"GET", "/v1/vertices/note/7/edges/like:count?direction=IN&window.since=1000&window.allow1970=true",
			"", `"count":"1"`,
		},
		{
			"POST", "/v1/edges:batchCount",
			`{"vertices": {"types": ["note"], "ids": [7]}, "lists": [{"type": "like", "direction": "IN"}]}`,
			`"counts":["2"]`,
		},
		{
			"GET", "/v1/vertices/note/7/edges/like?direction=IN&order=OLDEST_FIRST&page_size=1", "",
			`"next_page_token":"1"`,
		},
		{"DELETE", edgePath + "?wait=FORWARD", "", `"changed":true`},
		{"DELETE", edgePath, "", `"changed":false`},
		{"POST", "/v1/counters:incr", `{"increment": {"counter": {"key": "a/b:c é"}, "delta": "5"}}`, `"value":"5"`},
		{"GET", "/v1/counters/a%2Fb:c%20%C3%A9", "", `"key":"a/b:c é"`},
		{"PUT", "/v1/counters/a%2Fb:c%20%C3%A9", `{"value": "-9223372036854775808"}`, `"token"`},
		{"GET", "/v1/counters/a%2Fb:c%20%C3%A9", "", `"value":"-9223372036854775808"`},
		{"DELETE", "/v1/counters/a%2Fb:c%20%C3%A9", "", `"changed":true`},
		{"GET", "/v1/counters/a//../b", "", `"key":"a//../b"`},
		{"GET", "/v1/counters/%2Fk%2F", "", `"key":"/k/"`},
		{"GET", "/v1/counters/k:incr", "", `"key":"k:incr"`},
		{"PUT", "/v1/vertices/note/7/counters/views", `{"value": 3}`, `"token"`},
		{
			"GET", "/v1/vertices/note/7/counters?metrics=views&metrics=shares", "",
			`"metric":"views","key":""},"value":"3"`,
		},
		{
			"POST", "/v1/counters:batchIncr",
			`{"increments": [{"counter": {"key": "k"}, "delta": 1}, {"counter": {"key": "k"}, "delta": 1}]}`,
			`"value":"2"`,
		},
		{"POST", "/v1/counters:batchGet", `{"counters": [{"key": "k"}]}`, `"value":"2"`},
		{"DELETE", "/v1/vertices/note/7/counters/views", "", `"changed":true`},
		{"PUT", "/v1/vertices/note/7/counters/views", `{"counter": {"vertex": {"id": 7}}, "value": 3}`, `"token"`},
		{"DELETE", "/v1/vertices/note/7/counters/views", "{}", `"changed":true`},
		{"GET", "/v1/schema", "", `"yaml":"`},
		{"GET", "/v1/status", "", `"version":"test"`},
		{"GET", "/v1/edges:export?type=like", "", `{"result":{"edges":[`},
	} {
		got := doHTTP(t, r.Server, step.method, step.path, step.body)
		if got.code != 200 || !strings.Contains(got.text, step.want) || !strings.HasSuffix(got.text, "\n") {
			t.Errorf("%s %s: %d %s\nwant %s in it", step.method, step.path, got.code, got.text, step.want)
		}
	}
}

func TestJSONAcceptsConsistencyToken(t *testing.T) {
	r := newTestEnv(t, nil)
	token, _ := doHTTP(t, r.Server, "POST", "/v1/edges", likeJSON).field("token").(string)
	if token == "" {
		t.Fatal("the write returned no token")
	}
	if got := doHTTP(t, r.Server, "GET", edgePath+":exists?consistency.token="+token, ""); got.code != 200 {
		t.Errorf("%d %s", got.code, got.text)
	}
	wantHTTPError(t, doHTTP(t, r.Server, "GET", edgePath+":exists?consistency.token=bad", ""), 400, "INVALID_FIELD",
		"consistency.token")
}

func TestJSONErrorListsEnumValues(t *testing.T) {
	r := newTestEnv(t, nil)
	for _, c := range []struct{ method, path, body, field, limit string }{
		{"GET", "/v1/vertices/note/7/edges/like?direction=in", "", "direction", "OUT, IN"},
		{
			"GET", "/v1/vertices/note/7/edges/like?consistency.level=NONE", "", "level",
			"MINIMIZE_LATENCY, AT_LEAST_AS_FRESH, LINEARIZABLE",
		},
		{
			"GET", "/v1/changes:watch?kinds=LIKED", "", "kinds",
			"EDGE_ADDED, EDGE_DELETED, EDGE_UPDATED, COUNTER_CHANGED",
		},
		{"POST", "/v1/edges", `{"wait": "SOMETIME"}`, "wait", "BOTH, FORWARD"},
		{"POST", "/v1/edges:mutate", `{"mutations": [{"op": "add"}]}`, "op", "ADD, DELETE, UPDATE, UPSERT"},
		{"POST", "/v1/edges:combine", `{"op": "union"}`, "op", "INTERSECTION, DIFFERENCE, UNION"},
	} {
		got := doHTTP(t, r.Server, c.method, c.path, c.body)
		wantHTTPError(t, got, 400, "INVALID_FIELD", c.field)
		message, _ := got.field("message").(string)
		if got.field("details", 0, "metadata", "limit") != c.limit ||
			!strings.HasSuffix(message, "(allowed: "+c.limit+")") {
			t.Errorf("%s: %s; want %s", c.path, got.text, c.limit)
		}
	}
}

func TestInvalidJSONReportsField(t *testing.T) {
	r := newTestEnv(t, nil)
	for _, c := range []struct {
		method, path, body string
		code               int
		reason, field      string
	}{
		{"POST", "/v1/edges", `{"egde": {}}`, 400, "INVALID_FIELD", "egde"},
		{"POST", "/v1/edges", `{"edge": {"src": {"typ": "user"}}}`, 400, "INVALID_FIELD", "typ"},
		{
			"POST", "/v1/edges", `{"edge": {"type": "like", "src": {"type": "user", "id": "x"}}}`, 400,
			"INVALID_FIELD", "edge.src.id",
		},
		{
			"POST", "/v1/edges", `{"edge": {"type": "like", "src": {"type": "user", "id": -1}}}`, 400, "INVALID_FIELD",
			"edge.src.id",
		},
		{
			"POST", "/v1/edges", `{"edge": {"type": "like", "src": {"type": "user", "id": 18446744073709551616}}}`,
			400, "INVALID_FIELD", "edge.src.id",
		},
		{"POST", "/v1/edges", `{"wait": "SOMETIME"}`, 400, "INVALID_FIELD", "wait"},
		{"GET", "/v1/counters/%ff", "", 400, "INVALID_FIELD", "counter.key"},
		{"PUT", "/v1/counters/%ff", `{"value": 1}`, 400, "INVALID_FIELD", "counter.key"},
		{
			"POST", "/v1/edges",
			`{"edge": {"src": {"type": "usr", "id": 1}, "type": "like", "dst": {"type": "note", "id": 1}}}`,
			400, "INVALID_FIELD", "edge.src.type",
		},
		{"POST", "/v1/edges", `{"edge": {}} {"edge": {}}`, 400, "INVALID_FIELD", ""},
		{"POST", "/v1/edges", `{"edge": `, 400, "INVALID_FIELD", ""},
		{"POST", "/v1/edges", `[]`, 400, "INVALID_FIELD", ""},
		{"POST", "/v1/edges", " ", 400, "INVALID_FIELD", ""},
		{"POST", "/v1/edges", `{"edge": {"type": "` + "\xff" + `"}}`, 400, "INVALID_FIELD", ""},
		{"POST", "/v1/edges?wait=FORWARD", likeJSON, 400, "INVALID_FIELD", "wait"},
		{"GET", "/v1/vertices/note/7/edges/like:count?direktion=IN", "", 400, "INVALID_FIELD", "direktion"},
		{"GET", "/v1/vertices/note/7/edges/like:count?direction=UP", "", 400, "INVALID_FIELD", "direction"},
		{"GET", "/v1/vertices/note/7/edges/like:count?vertex.id=8", "", 400, "INVALID_FIELD", "vertex.id"},
		{"GET", "/v1/vertices/note/7/edges/like:count?vertexId=8", "", 400, "INVALID_FIELD", "vertexId"},
		{"GET", "/v1/vertices/note/7/edges/like:count?window=8", "", 400, "INVALID_FIELD", "window"},
		{"GET", "/v1/vertices/note/7/edges/like?page_size=1&pageSize=2", "", 400, "INVALID_FIELD", "page_size"},
		{"GET", "/v1/vertices/note/7/edges/like?page_size=%zz", "", 400, "INVALID_FIELD", ""},
		{"GET", "/v1/vertices/note/seven/edges/like", "", 400, "INVALID_FIELD", "vertex.id"},
		{
			"POST", "/v1/edges", strings.Replace(likeJSON, "1700000000001000", "1700000000001", 1), 400,
			"INVALID_FIELD", "edge.time",
		},
		{
			"GET", "/v1/vertices/note/7/edges/like:count?direction=IN&window.since=1700000000000", "", 400,
			"INVALID_FIELD", "window.since",
		},
		{"DELETE", edgePath + "?time=5", "", 400, "INVALID_FIELD", "time"},
		{"DELETE", edgePath, `{"time": 5}`, 400, "INVALID_BODY", ""},
		{"GET", edgePath, `{"consistency": {"level": "LINEARIZABLE"}}`, 400, "INVALID_BODY", ""},
		{"PUT", "/v1/counters/a", `{"counter": {"key": "b"}, "value": 1}`, 400, "INVALID_FIELD", "counter.key"},
		{
			"POST", "/v1/vertices/user/1:hide", `{"vertex": {"type": "user", "id": 2}}`, 400, "INVALID_FIELD",
			"vertex.id",
		},
		{"GET", edgePath, "", 404, "EDGE_NOT_FOUND", ""},
		{"GET", "/v1/nothing", "", 404, "ROUTE_NOT_FOUND", ""},
		{"POST", "/v1/nothing", "{}", 404, "ROUTE_NOT_FOUND", ""},
		{"DELETE", "/v1/schema", "", 405, "ROUTE_NOT_FOUND", ""},
		{"DELETE", "/v1/edges", "", 405, "ROUTE_NOT_FOUND", ""},
	} {
		got := doHTTP(t, r.Server, c.method, c.path, c.body)
		t.Logf("%s %s %s: %s", c.method, c.path, c.body, strings.TrimSpace(got.text))
		wantHTTPError(t, got, c.code, c.reason, c.field)
	}
	if len(r.fake.edges) != 0 {
		t.Errorf("edges %v, want none", r.fake.edges)
	}
}

func TestNestedJSONIsBounded(t *testing.T) {
	r := newTestEnv(t, nil)
	deep := strings.Repeat(`{"edge":`, 10_000) + "{}" + strings.Repeat("}", 10_000)
	wantHTTPError(t, doHTTP(t, r.Server, "POST", "/v1/edges", deep), 400, "INVALID_FIELD", "edge")
	deep = `{"edge":` + strings.Repeat(`[`, 100_000)
	wantHTTPError(t, doHTTP(t, r.Server, "POST", "/v1/edges", deep), 400, "INVALID_FIELD", "")
}

// A page from another origin can post forms and plain text without a CORS preflight.
func TestCrossSiteRequestsAreRejected(t *testing.T) {
	r := newTestEnv(t, func(c *Config) { c.HTTP.CORSOrigins = "https://app.example.com, http://localhost:3000" })
	for _, kind := range []string{
		"text/plain", "application/x-www-form-urlencoded", "multipart/form-data; boundary=x", "",
		"text/plain; application/json", "application/jsonx",
	} {
		wantHTTPError(t, doHTTP(t, r.Server, "POST", "/v1/edges", likeJSON, "Content-Type", kind), 415,
			"INVALID_BODY", "")
	}
	wantHTTPError(t, doHTTP(t, r.Server, "POST", "/v1/edges", likeJSON, "Content-Encoding", "gzip"), 415,
		"INVALID_BODY", "")
	if got := doHTTP(t, r.Server, "POST", "/v1/edges", "", "X-HTTP-Method-Override", "DELETE", "Content-Type",
		"application/x-www-form-urlencoded"); got.code != 415 {
		t.Errorf("method override: got status %d, want 415", got.code)
	}
	for _, headers := range [][]string{
		{"Origin", "https://evil.example.com"}, {"Origin", "null"}, {"Origin", "http://localhost"},
		{"Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "no-cors"}, {"Sec-Fetch-Site", "same-site"},
		{"Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "navigate", "Sec-Fetch-Dest", "iframe"},
	} {
		wantHTTPError(t, doHTTP(t, r.Server, "GET", "/v1/status", "", headers...), 403, "ORIGIN_NOT_ALLOWED", "")
		wantHTTPError(t, doHTTP(t, r.Server, "GET", "/debug/pprof/cmdline", "", headers...), 403,
			"ORIGIN_NOT_ALLOWED", "")
		wantHTTPError(t, doHTTP(t, r.Server, "OPTIONS", "/v1/edges", "", headers...), 403, "ORIGIN_NOT_ALLOWED", "")
	}
	if len(r.fake.edges) != 0 {
		t.Errorf("edges %v, want none", r.fake.edges)
	}
	for _, headers := range [][]string{
		{"Origin", "http://" + r.HTTPAddr()}, {"Sec-Fetch-Site", "same-origin"}, {"Sec-Fetch-Site", "none"},
		{"Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "navigate", "Sec-Fetch-Dest", "document"},
		{"Content-Type", "application/json; charset=utf-8"},
	} {
		got := doHTTP(t, r.Server, "GET", "/v1/status", "", headers...)
		if got.code != 200 || got.header.Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("%v: %d %s", headers, got.code, got.text)
		}
	}
}

func TestConfiguredOriginsAreAllowed(t *testing.T) {
	const app = "https://app.example.com"
	r := newTestEnv(t, func(c *Config) { c.HTTP.CORSOrigins = "http://localhost:3000," + app })
	requested := doHTTP(t, r.Server, "OPTIONS", "/v1/edges", "", "Origin", app, "Access-Control-Request-Method",
		"PATCH", "Access-Control-Request-Headers", "content-type")
	for name, want := range map[string]string{
		"Access-Control-Allow-Origin": app, "Access-Control-Allow-Methods": "PATCH",
		"Access-Control-Allow-Headers": "Authorization, Content-Type", "Access-Control-Max-Age": "600",
		"Vary": "Origin",
	} {
		if requested.code != 204 || !strings.Contains(requested.header.Get(name), want) {
			t.Errorf("preflight: %d, %s %q, want %q", requested.code, name, requested.header.Get(name), want)
		}
	}
	for _, path := range []string{"/v1/status", "/v1/nothing", "/openapi.json"} {
		got := doHTTP(t, r.Server, "GET", path, "", "Origin", app)
		if got.header.Get("Access-Control-Allow-Origin") != app ||
			got.header.Get("Access-Control-Allow-Credentials") != "" {
			t.Errorf("%s: %v", path, got.header)
		}
	}
	open := newTestEnv(t, func(c *Config) { c.HTTP.CORSOrigins = "*" })
	got := doHTTP(t, open.Server, "GET", "/v1/status", "", "Origin", "https://any.example.org")
	if got.header.Get("Access-Control-Allow-Origin") != "https://any.example.org" {
		t.Errorf("%v", got.header)
	}
}

func TestUnknownHostIsRejected(t *testing.T) {
	r := newTestEnv(t, func(c *Config) { c.HTTP.Hosts = "liana.internal" })
	for _, path := range []string{"/v1/status", "/docs", "/openapi.json", "/debug/pprof/", "/"} {
		for _, host := range []string{
			"evil.example.com", "evil.example.com:7401", "localhost.evil.example.com", "127.0.0.1.evil.example.com",
		} {
			wantHTTPError(t, doHTTP(t, r.Server, "GET", path, "", "Host", host), 421, "HOST_NOT_ALLOWED", "")
		}
		for _, host := range []string{
			"localhost", "localhost:9", "127.0.0.1", "[::1]:7401", "[::1]", "10.1.2.3:80", "Liana.Internal:7401",
		} {
			if got := doHTTP(t, r.Server, "GET", path, "", "Host", host); got.code != 200 {
				t.Errorf("%s with Host %s: got status %d, want 200", path, host, got.code)
			}
		}
	}
	for _, path := range []string{"/healthz", "/readyz", "/metrics"} {
		if got := doHTTP(t, r.Server, "GET", path, "", "Host", "pod-7.liana:7401"); got.code != 200 {
			t.Errorf("%s: %d", path, got.code)
		}
	}
}

func TestJSONErrorsUseRPCStatus(t *testing.T) {
	r := newTestEnv(t, nil)
	r.fake.hook(func(f *fakeBackend) {
		f.onMutate = func(context.Context, []graph.Mutation) ([]graph.MutationResult, error) {
			return nil, graph.ErrBacklogged
		}
	})
	got := doHTTP(t, r.Server, "POST", "/v1/edges", likeJSON)
	wantHTTPError(t, got, 429, "OVERLOADED", "")
	if got.header.Get("Retry-After") != "1" || got.field("code") != 8.0 ||
		got.field("details", 1, "retry_delay") != "1s" {
		t.Errorf("%v %s", got.header, got.text)
	}
	r.fake.hook(func(f *fakeBackend) { f.onMutate = nil; f.onRead = func(context.Context) error { panic("oh") } })
	wantHTTPError(t, doHTTP(t, r.Server, "GET", edgePath, ""), 500, "INTERNAL", "")
	if n := r.interceptor.shared.calls.Used() + r.interceptor.shared.requestBytes.Used(); n != 0 {
		t.Errorf("%d calls and bytes are still counted", n)
	}
	_, body := get(t, r.Server, "/metrics")
	if !strings.Contains(body, `liana_grpc_calls_total{code="Internal",method="liana.v1.Graph/GetEdge"} 1`) {
		t.Error("the JSON call is missing from the metrics")
	}
}

func TestLimitsApplyToJSON(t *testing.T) {
	r := newTestEnv(t, func(c *Config) { c.Limits.MaxCalls, c.Limits.MaxMessageBytes = 1, 64<<10 })
	large := `{"edge": {"type": "` + strings.Repeat("x", 64<<10) + `"}}`
	wantHTTPError(t, doHTTP(t, r.Server, "POST", "/v1/edges", large), 413, "BODY_TOO_LARGE", "")
	if got := doHTTP(t, r.Server, "GET", "/v1/status", "", "X-Long", strings.Repeat("x", 32<<10)); got.code != 431 {
		t.Errorf("oversized header: got status %d, want 431", got.code)
	}

	start, release := make(chan struct{}), make(chan struct{})
	r.fake.hook(func(f *fakeBackend) {
		f.onRead = func(context.Context) error { close(start); <-release; return nil }
	})
	first := make(chan httpResponse, 1)
	go func() { first <- doHTTP(t, r.Server, "GET", edgePath, "") }()
	<-start
	wantHTTPError(t, doHTTP(t, r.Server, "GET", edgePath, ""), 429, "OVERLOADED", "")
	close(release)
	wantHTTPError(t, <-first, 404, "EDGE_NOT_FOUND", "")
}

func TestDeadlinesApplyToJSON(t *testing.T) {
	waits := func(f *fakeBackend) { f.onRead = func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() } }
	r := newTestEnv(t, func(c *Config) { c.Limits.RequestTimeout = 100 * time.Millisecond })
	r.fake.hook(waits)
	wantHTTPError(t, doHTTP(t, r.Server, "GET", edgePath, ""), 504, "DEADLINE_EXCEEDED", "")
	r = newTestEnv(t, nil)
	r.fake.hook(waits)
	start := time.Now()
	wantHTTPError(t, doHTTP(t, r.Server, "GET", edgePath, "", "Grpc-Timeout", "20m"), 504, "DEADLINE_EXCEEDED", "")
	if elapsed := time.Since(start); elapsed > promptLimit {
		t.Errorf("a call with a deadline of 20 ms took %v", elapsed)
	}
	wantHTTPError(t, doHTTP(t, r.Server, "GET", edgePath, "", "Grpc-Timeout", "soon"), 400, "INVALID_FIELD", "")
}

// A client that sends half a body must not hold its connection indefinitely.
func TestSlowBodyTimesOut(t *testing.T) {
	r := newTestEnv(t, func(c *Config) { c.Limits.RequestTimeout = 200 * time.Millisecond })
	conn, err := net.Dial("tcp", r.HTTPAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn,
		"POST /v1/edges HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n{")
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body)
	wantHTTPError(t, httpResponse{resp.StatusCode, resp.Header, string(b)}, 408, "BODY_TIMEOUT", "")
}

// The JSON adapter buffers a body before the interceptor counts the call. Incomplete bodies must
// therefore have their own memory limit.
func TestHalfSentBodiesAreBounded(t *testing.T) {
	r := newTestEnv(t, func(c *Config) {
		c.Limits.MaxMessageBytes = minMessageBytes
		c.Limits.MaxCallBytes = minMessageBytes
	})
	conn, err := net.Dial("tcp", r.HTTPAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	const part = minMessageBytes - 10
	fmt.Fprintf(conn, "POST /v1/edges HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"+
		"Content-Length: %d\r\n\r\n%s", minMessageBytes, strings.Repeat(" ", part))
	poll.Until(t, "the partial body to be counted",
		func() bool { return r.interceptor.shared.bodyBytes.Used() == part })
	got := doHTTP(t, r.Server, "POST", "/v1/edges", likeJSON)
	wantHTTPError(t, got, 429, "OVERLOADED", "")
	if got.header.Get("Retry-After") == "" {
		t.Errorf("headers %v lack Retry-After", got.header)
	}
	_ = conn.Close()
	poll.Until(t, "the body bytes to be released", func() bool { return r.interceptor.shared.bodyBytes.Used() == 0 })
	if got := doHTTP(t, r.Server, "POST", "/v1/edges", likeJSON); got.code != 200 {
		t.Errorf("%d %s", got.code, got.text)
	}
}

// net/http drains a request body before it responds, even if the handler ignores the body.
func TestMissingBodyDoesNotBlockResponse(t *testing.T) {
	t.Parallel()
	r := newTestEnv(t, func(c *Config) { c.Limits.RequestTimeout = 2 * time.Second })
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, c := range []struct {
		request string
		code    int
	}{
		{"GET /healthz", 200}, {"POST /readyz", 404}, {"GET /v1/status", 408}, {"POST /v1/edges", 415},
		{"GET /docs", 200},
	} {
		conn, err := net.Dial("tcp", r.HTTPAddr())
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(conn, c.request+" HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n\r\n")
		_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
		wg.Go(func() {
			defer conn.Close()
			resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Errorf("%s: %v", c.request, err)
				return
			}
			_ = resp.Body.Close()
			if resp.StatusCode != c.code {
				t.Errorf("%s: got status %d, want %d", c.request, resp.StatusCode, c.code)
			}
		})
	}
}

func TestKeepAliveOutlastsRequestDeadline(t *testing.T) {
	t.Parallel()
	r := newTestEnv(t, func(c *Config) { c.Limits.RequestTimeout = 2 * time.Second })
	conn, err := net.Dial("tcp", r.HTTPAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	in := bufio.NewReader(conn)
	for i := range 2 {
		if i > 0 {
			time.Sleep(2100 * time.Millisecond) // Outlast the deadlines of the previous call.
		}
		fmt.Fprintf(conn, "POST /v1/edges HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"+
			"Content-Length: %d\r\n\r\n%s", len(likeJSON), likeJSON)
		resp, err := http.ReadResponse(in, nil)
		if err != nil {
			t.Fatalf("call %d: %v", i, err)
		}
		if b, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != 200 {
			t.Fatalf("call %d: %d %s %v", i, resp.StatusCode, b, err)
		}
	}
}

func TestJSONExportIsNewlineDelimited(t *testing.T) {
	r := newTestEnv(t, nil)
	const edges = 2*exportMessageRows + 1
	for i := range uint64(edges) {
		r.fake.seed(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: i + 1, Dst: 1, Time: 1})
	}
	got := doHTTP(t, r.Server, "GET", "/v1/edges:export", "")
	lines, n := strings.Split(strings.TrimSpace(got.text), "\n"), 0
	for _, l := range lines {
		var msg struct {
			Result struct{ Edges []json.RawMessage }
		}
		if err := json.Unmarshal([]byte(l), &msg); err != nil {
			t.Fatalf("%.100s: %v", l, err)
		}
		n += len(msg.Result.Edges)
	}
	if n != edges || len(lines) < 3 || got.header.Get("Content-Type") != "application/x-ndjson" {
		t.Errorf("%d edges in %d lines of %s, want %d", n, len(lines), got.header.Get("Content-Type"), edges)
	}
	wantHTTPError(t, doHTTP(t, r.Server, "GET", "/v1/edges:export?type=lik", ""), 400, "INVALID_FIELD", "type")
}

func TestStopWaitsForJSONCalls(t *testing.T) {
	r := newTestEnv(t, nil)
	start, release := make(chan struct{}), make(chan struct{})
	r.fake.hook(func(f *fakeBackend) {
		f.onRead = func(context.Context) error { close(start); <-release; return nil }
	})
	response := make(chan httpResponse, 1)
	go func() { response <- doHTTP(t, r.Server, "GET", edgePath+":exists", "") }()
	<-start
	stopped := make(chan error, 1)
	go func() { stopped <- r.Stop(testCtx(t)) }()
	for doHTTP(t, r.Server, "GET", "/v1/status", "").code == 200 {
	}
	wantHTTPError(t, doHTTP(t, r.Server, "GET", "/v1/status", ""), 503, "STOPPING", "")
	wantHTTPError(t, doHTTP(t, r.Server, "GET", "/v1/edges:export", ""), 503, "STOPPING", "")
	close(release)
	if got := <-response; got.code != 200 {
		t.Errorf("call in flight: got %d %s, want 200", got.code, got.text)
	}
	if err := <-stopped; err != nil {
		t.Error(err)
	}
}

func TestStopTimeoutCancelsJSONCalls(t *testing.T) {
	r := newTestEnv(t, nil)
	start := make(chan struct{})
	r.fake.hook(func(f *fakeBackend) {
		f.onRead = func(ctx context.Context) error { close(start); <-ctx.Done(); return ctx.Err() }
	})
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		resp, err := http.Get("http://" + r.HTTPAddr() + edgePath)
		if err == nil {
			resp.Body.Close()
		}
	}()
	<-start
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if err := r.Stop(ctx); err == nil || !strings.Contains(err.Error(), "1 calls") {
		t.Errorf("got %v, want an error about one canceled call", err)
	}
	<-ended
}

func TestExportEndsWhenClientDisconnects(t *testing.T) {
	r := newTestEnv(t, nil)
	for i := range uint64(40 * exportMessageRows) {
		r.fake.seed(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: i + 1, Dst: 1, Time: 1})
	}
	conn, err := net.Dial("tcp", r.HTTPAddr())
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(conn, "GET /v1/edges:export HTTP/1.1\r\nHost: localhost\r\n\r\n")
	if _, err := io.CopyN(io.Discard, conn, 1<<10); err != nil {
		t.Fatal(err)
	}
	conn.Close()
	deadline := time.Now().Add(time.Minute)
	for r.interceptor.shared.streams.Used() > 0 {
		if time.Now().After(deadline) {
			t.Fatal("the export is still running")
		}
		time.Sleep(time.Millisecond)
	}
}

func TestOpenAPIDocumentAndDocsPage(t *testing.T) {
	r := newTestEnv(t, nil)
	doc := doHTTP(t, r.Server, "GET", "/openapi.json", "")
	if doc.field("paths", "/v1/edges", "post") == nil ||
		!bytes.Contains([]byte(doc.header.Get("Content-Type")), []byte("application/json")) {
		t.Errorf("%d %.300s", doc.code, doc.text)
	}
	got := doHTTP(t, r.Server, "GET", "/docs", "")
	if got.code != 200 || !strings.Contains(got.header.Get("Content-Security-Policy"), "default-src 'none'") {
		t.Errorf("%d %v", got.code, got.header)
	}
	if _, err := r.graph.HasEdge(testCtx(t), &pb.HasEdgeRequest{Src: user(1), Type: "like", Dst: note(1)}); err != nil {
		t.Error(err)
	}
}

func TestStalledHTTPClientIsDisconnected(t *testing.T) {
	r := newTestEnv(t, func(c *Config) { c.Limits.RequestTimeout = 500 * time.Millisecond })
	conn, err := net.Dial("tcp", r.HTTPAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	// Pipeline requests without reading the responses, until the server closes the connection.
	_ = conn.SetWriteDeadline(time.Now().Add(time.Minute))
	requests := strings.Repeat("GET /openapi.json HTTP/1.1\r\nHost: localhost\r\n\r\n", 1000)
	for err == nil {
		_, err = io.WriteString(conn, requests)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the server did not close the connection")
	}
}
