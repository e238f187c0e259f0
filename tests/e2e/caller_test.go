package e2e

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc/metadata"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// A gateway receives the calls, and another node runs their jobs. The nodes are processes, because the test reads
// their logs, and their trace exporter dials the collector on the real network.
func TestCallsAreAttributedToTheirKeyAndTrace(t *testing.T) {
	const traceID, caller = "0123456789abcdef0123456789abcdef", "admin_key_file (own)"
	c, secret := startCollector(t), strings.Repeat("secret", 6)
	cfg := testenv.WriteFile(t, "liana.yaml", fmt.Sprintf(`
insecure: true
slow_call_threshold: 1ns
tracing: {endpoint: %q, sample_ratio: 0}
auth: {admin_key_file: %q}`, c.addr, testenv.WriteFile(t, "key", secret)))
	storage := startDaemon(t, t.TempDir())
	gateway := launch(t,
		testenv.StartArgs(t.TempDir(), "--config", cfg, "--join", storage.info["peer"], "--roles", "gateway")...,
	).daemon()
	callJSON := func(method, path string) string {
		req, err := http.NewRequestWithContext(testCtx(t), method, "http://"+gateway.info["http"]+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Close = true
		req.Header.Set("Authorization", "Bearer "+secret)
		req.Header.Set("traceparent", "00-"+traceID+"-0123456789abcdef-01")
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		return string(body)
	}
	if job := callJSON("DELETE", "/v1/vertices/note/7"); !strings.Contains(job, caller) {
		t.Errorf("the job does not name its key: %s", job)
	}
	callJSON("GET", "/v1/edges:export?type=like")
	const clears = 40 // more than the server log allows for other messages
	ctx := metadata.AppendToOutgoingContext(testCtx(t), "authorization", "Bearer "+secret)
	for i := range uint64(clears) {
		if _, err := gateway.graph.ClearEdges(ctx, &pb.ClearEdgesRequest{Vertex: user(i), Type: "like"}); err != nil {
			t.Fatal(err)
		}
	}
	slowPoll.UntilSuccess(t, "the jobs have finished", func() error {
		if jobs := callJSON("GET", "/v1/activity/jobs"); strings.Count(jobs, caller) != clears+1 {
			return fmt.Errorf("not all finished jobs name their key: %s", jobs)
		}
		return nil
	})
	gateway.signal(syscall.SIGTERM)
	gateway.wantExit(exitOK)

	log := gateway.stderr.String()
	for pattern, want := range map[string]int{
		`sensitive call.*DeleteVertex caller="admin_key_file.*vertex=note:7.*code=OK`: 1,
		`sensitive call.*ClearEdges caller="admin_key_file`:                           clears,
		`slow call.*DeleteVertex.*caller="admin_key_file`:                             1,
	} {
		if got := len(regexp.MustCompile(pattern).FindAllString(log, -1)); got != want {
			t.Errorf("%d lines match %s, want %d:\n%s", got, pattern, want, log)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	traces := map[string]string{}
	for _, s := range c.spans {
		traces[s.GetName()] = fmt.Sprintf("%x", s.GetTraceId())
	}
	if traces["liana.v1.Graph/DeleteVertex"] != traceID || traces["liana.v1.Admin/ExportEdges"] != traceID {
		t.Errorf("the JSON calls did not continue trace %s: %v", traceID, traces)
	}
}
