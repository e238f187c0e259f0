package server

import (
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/diskspace"
)

func get(t *testing.T, s *Server, path string) (int, string) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + s.HTTPAddr() + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

func TestHTTPOperationalEndpoints(t *testing.T) {
	r := newTestEnv(t, nil)
	for path, want := range map[string]string{
		"/": "Liana", "/healthz": "ok", "/readyz": `"ready":true`, "/debug/pprof/": "goroutine",
		"/debug/pprof/cmdline": "test",
	} {
		if code, body := get(t, r.Server, path); code != 200 || !strings.Contains(body, want) {
			t.Errorf("%s: %d %.200s", path, code, body)
		}
	}
	if code, _ := get(t, r.Server, "/nothing"); code != 404 {
		t.Errorf("/nothing returned %d, want 404", code)
	}
	_, body := get(t, r.Server, "/readyz")
	var ready readyzResponse
	if err := json.Unmarshal([]byte(body), &ready); err != nil || len(ready.Shards) != 2 || !ready.Shards[0].Leader {
		t.Errorf("/readyz: %s, %v", body, err)
	}
}

// Dashboards and alerts depend on metric names. List changes to the golden file in the changelog.
func TestProfileContentionRecordsWaits(t *testing.T) {
	t.Cleanup(func() {
		runtime.SetMutexProfileFraction(0)
		runtime.SetBlockProfileRate(0)
	})
	r := newTestEnv(t, func(c *Config) { c.ProfileContention = true })

	if got := runtime.SetMutexProfileFraction(-1); got != mutexProfileFraction {
		t.Errorf("the process samples one of %d waits for a lock, want one of %d", got, mutexProfileFraction)
	}

	<-time.After(10 * blockProfileInterval) // The runtime samples every wait that exceeds the interval.
	code, profile := get(t, r.Server, "/debug/pprof/block?debug=1")
	if code != http.StatusOK || !strings.Contains(profile, t.Name()) {
		t.Errorf("got status %d and a block profile without the wait of this test:\n%s", code, profile)
	}
}

func TestMetricNamesMatchGoldenFile(t *testing.T) {
	cfg := testConfig()
	s, err := Listen(net.Listen, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer stop(t, s)
	monitor := diskspace.NewMonitor(t.TempDir(), 1, slog.New(slog.DiscardHandler))
	defer monitor.Close()
	now := clock.New(clock.System(), "n")
	now.Observe(nil, 0)
	s.Attach(Attachment{Cluster: fakeCluster{}, Backend: newFakeBackend(), Node: Node{Version: "v"}, Disk: monitor,
		Clock:   now,
		Metrics: []prometheus.Collector{ClusterMetrics(fakeCluster{})},
		Stores:  []Store{{Name: "state", Stats: func() kv.Stats { return kv.Stats{DiskBytes: 77} }}}})
	conn := dial(t, s)
	if _, err := pb.NewGraphClient(conn).HasEdge(testCtx(t), hasRequest); err != nil {
		t.Fatal(err)
	}
	_, body := get(t, s, "/metrics")
	for _, want := range []string{
		`liana_grpc_calls_total{code="OK",method="liana.v1.Graph/HasEdge"} 1`,
		`liana_grpc_call_seconds_count{method="liana.v1.Graph/HasEdge"} 1`,
		`liana_shard_leader{shard="1"} 1`, `liana_shard_failed{shard="2"} 1`, `liana_shard_applied_index{shard="1"} 7`,
		`liana_store_disk_bytes{store="state"} 77`, `liana_build_info{version="v"} 1`, `go_goroutines`,
		`process_cpu_seconds_total`,
	} {
		if !strings.Contains(body, want) {
			t.Errorf("/metrics does not contain %s", want)
		}
	}
	// On macOS, the Prometheus library needs cgo for this metric.
	if runtime.GOOS == "linux" && !strings.Contains(body, "process_resident_memory_bytes") {
		t.Error("/metrics does not contain process_resident_memory_bytes")
	}
	// These are the checks of "promtool check metrics".
	if problems, err := promlint.New(strings.NewReader(body)).Lint(); err != nil || len(problems) > 0 {
		t.Errorf("promlint: %v, %v", problems, err)
	}
	var names []string
	for line := range strings.Lines(body) {
		if f := strings.Fields(line); len(f) == 4 && f[1] == "TYPE" && strings.HasPrefix(f[2], "liana_") {
			names = append(names, f[2]+" "+f[3])
		}
	}
	slices.Sort(names)
	goldentest.Check(t, "metrics.txt", []byte(strings.Join(names, "\n")+"\n"))
}
