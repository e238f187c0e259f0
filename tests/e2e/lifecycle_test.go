package e2e

import (
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

func TestDataAndTokensSurviveRestart(t *testing.T) {
	dir, ctx := filepath.Join(t.TempDir(), "data"), testCtx(t)
	d := startDaemon(t, dir)
	if d.info["data-dir"] != dir || d.info["shards"] != "4" || !strings.HasPrefix(d.info["resp"], "127.0.0.1:") ||
		!strings.HasPrefix(d.info["peer"], "127.0.0.1:") || d.info["pid"] != pidText(d.process) {
		t.Errorf("unexpected startup line: %v", d.info)
	}
	for i := range uint64(20) {
		d.addLike(i+1, 7)
	}
	incr, err := d.counters.IncrBy(ctx,
		&pb.IncrByRequest{Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "k"}, Delta: 3}})
	if err != nil || incr.Value != 3 {
		t.Fatalf("incr: %v, %v", incr, err)
	}
	page, err := d.graph.ListEdges(ctx, &pb.ListEdgesRequest{
		Vertex: &pb.Vertex{Type: "note", Id: "7"}, Type: "like", Direction: pb.Direction_IN, PageSize: 15,
	})
	if err != nil || len(page.Edges) != 15 {
		t.Fatalf("page: %v, %v", page, err)
	}
	status1, err := d.admin.GetStatus(ctx, &pb.GetStatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"/healthz": "ok", "/readyz": `"ready":true`, "/metrics": `liana_store_disk_bytes{store="log"}`,
	} {
		if body := d.get(path); !strings.Contains(body, want) {
			t.Errorf("%s: %.300s", path, body)
		}
	}
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK, "msg=stopped")

	d = startDaemon(t, dir)
	if n := d.countLikes(7); n != 20 {
		t.Errorf("got %d likes after a restart, want 20", n)
	}
	// Consistency tokens and page tokens stay valid after a restart.
	rest, err := d.graph.ListEdges(ctx, &pb.ListEdgesRequest{
		Vertex: &pb.Vertex{Type: "note", Id: "7"}, Type: "like", Direction: pb.Direction_IN, PageSize: 15,
		PageToken: page.NextPageToken, Consistency: &pb.Consistency{Token: incr.Token},
	})
	if err != nil || len(rest.Edges) != 5 || rest.NextPageToken != "" {
		t.Errorf("second page: %v, %v", rest, err)
	}
	status2, err := d.admin.GetStatus(ctx, &pb.GetStatusRequest{})
	if err != nil || status2.ClusterId != status1.ClusterId || status2.NodeId != status1.NodeId ||
		status1.NodeId == "" {
		t.Errorf("the identity changed from %v to %v: %v", status1, status2, err)
	}
	d.signal(syscall.SIGINT)
	d.wantExit(exitOK)
}

// gRPC's own logging must not add plain text to a JSON log.
func TestJSONLogContainsOnlyJSON(t *testing.T) {
	args := testenv.StartArgs(filepath.Join(t.TempDir(), "data"), "--log-format", "json", "--shards", "2")
	d := launchWith(t, []string{"GRPC_GO_LOG_SEVERITY_LEVEL=info"}, args...).daemon()
	d.addLike(1, 7)
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)
	for line := range strings.Lines(d.stderr.String()) {
		if !json.Valid([]byte(line)) {
			t.Fatalf("log line is not JSON: %s", line)
		}
	}
}

func TestDataDirectoryIsLocked(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	d := startDaemon(t, dir)
	second := launch(t, testenv.StartArgs(dir)...)
	second.wantExit(exitFailed, "in use by another process (process "+pidText(d.process)+")", dir)
	d.addLike(1, 1)
	if n := d.countLikes(1); n != 1 {
		t.Errorf("got %d likes, want 1", n)
	}
}

func TestBusyPortLeavesNoDataDirectory(t *testing.T) {
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	dir := filepath.Join(t.TempDir(), "data")
	p := launch(t, testenv.StartArgs(dir, "--grpc-addr", busy.Addr().String())...)
	p.wantExit(exitFailed, "grpc_addr", "address already in use", "choose another address")
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("the data directory was created: %v", err)
	}
}

func TestNewClusterHasOneShard(t *testing.T) {
	d := launchWith(t, []string{"GOMAXPROCS=5"}, testenv.StartArgs(t.TempDir())...).daemon()
	if d.info["shards"] != "1" {
		t.Errorf("unexpected startup line: %v", d.info)
	}
}

func TestIncompatibleDataDirectoryIsRejected(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	d := startDaemon(t, dir, "--shards", "2")
	d.addLike(1, 1)
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)

	launch(t, testenv.StartArgs(dir, "--shards", "3")...).
		wantExit(exitFailed, "the directory has 2, but 3 were requested")

	d = launch(t, testenv.StartArgs(dir)...).daemon() // Without --shards, the stored count applies.
	if d.info["shards"] != "2" || d.countLikes(1) != 1 {
		t.Errorf("unexpected startup line: %v", d.info)
	}
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)

	identity := filepath.Join(dir, "LIANA")
	b, err := os.ReadFile(identity)
	if err != nil {
		t.Fatal(err)
	}
	other := strings.Replace(string(b), `"format": 11`, `"format": 12`, 1)
	if err := os.WriteFile(identity, []byte(other), 0o600); err != nil {
		t.Fatal(err)
	}
	launch(t, testenv.StartArgs(dir)...).wantExit(exitFailed, "format 11", "use the version of Liana that wrote it")

	// Combine the identity file of one node with the data of another.
	if err := os.Remove(identity); err != nil {
		t.Fatal(err)
	}
	foreign := filepath.Join(t.TempDir(), "data")
	second := startDaemon(t, foreign, "--shards", "2")
	second.signal(syscall.SIGTERM)
	second.wantExit(exitOK)
	b, err = os.ReadFile(filepath.Join(foreign, "LIANA"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(identity, b, 0o600); err != nil {
		t.Fatal(err)
	}
	launch(t, testenv.StartArgs(dir)...).wantExit(exitFailed, "does not belong to this node")
}

func TestSchemaFileOnlyCreatesCluster(t *testing.T) { simulate(t, testSchemaFileOnlyCreatesCluster) }

func testSchemaFileOnlyCreatesCluster(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	const schema = `
vertices:
  - {name: user, id: 1}
  - {name: note, id: 2, metrics: [{name: views, id: 1}]}
edges:
  - {name: like, id: 1, from: user, to: note}
`
	good := testenv.WriteFile(t, "schema.yaml", schema)
	d := startDaemon(t, dir, "--schema", good)
	got, err := d.admin.GetSchema(testCtx(t), &pb.GetSchemaRequest{})
	if err != nil || strings.Contains(got.Yaml, "favorite") || !strings.Contains(got.Yaml, "like") {
		t.Errorf("schema: %v, %v", got, err)
	}
	limited := strings.NewReplacer("to: note", "to: note, max_out_degree: 1", "views,",
		"views, min: 0,").Replace(schema)
	if _, err := d.admin.PutSchema(testCtx(t), &pb.PutSchemaRequest{Yaml: limited, Confirm: true}); err != nil {
		t.Fatal(err)
	}
	want := d.schema().GetYaml()
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)

	added := testenv.WriteFile(t, "added.yaml", limited+"  - {name: follow, from: user, to: user}\n")
	for file, difference := range map[string]string{good: "max_out_degree 1 -> unset", added: "add edge type follow"} {
		d = startDaemon(t, dir, "--schema", file)
		poll.Until(t, "a warning about the file", func() bool {
			return strings.Contains(d.stderr.String(), difference) &&
				strings.Contains(d.stderr.String(), "liana schema put")
		})
		if got := d.schema().GetYaml(); got != want {
			t.Errorf("the restart changed the schema to\n%s\nwant\n%s", got, want)
		}
		d.signal(syscall.SIGTERM)
		d.wantExit(exitOK)
	}
	broken := testenv.WriteFile(t, "broken.yaml", schema+"colour: red\n")
	launch(t, testenv.StartArgs(dir, "--schema", broken)...).wantExit(exitUsage, "colour", "broken.yaml")
	launch(t, testenv.StartArgs(dir, "--schema", "/does/not/exist.yaml")...).wantExit(exitUsage, "/does/not/exist.yaml")
}

// watchUnusedVertex opens a stream that receives nothing but heartbeats.
func watchUnusedVertex(t *testing.T, d *daemon) pb.Changes_WatchClient {
	t.Helper()
	watch, err := pb.NewChangesClient(d.conn).Watch(testCtx(t), &pb.WatchRequest{Vertex: user(1 << 40)})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := watch.Recv(); err != nil {
		t.Fatal(err)
	}
	return watch
}

// streamError waits for the end of a watch.
func streamError(watch pb.Changes_WatchClient) error {
	for {
		if _, err := watch.Recv(); err != nil {
			return err
		}
	}
}

func TestShutdownFinishesWritesAndEndsStreams(t *testing.T) {
	simulate(t, testShutdownFinishesWritesAndEndsStreams)
}

func testShutdownFinishesWritesAndEndsStreams(t *testing.T) {
	d, ctx := startDaemon(t, filepath.Join(t.TempDir(), "data")), testCtx(t)
	idle := watchUnusedVertex(t, d)
	var wg sync.WaitGroup
	for i := range uint64(16) {
		wg.Go(func() {
			for n := uint64(0); ; n++ {
				_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(i+1, n+1)})
				if err == nil {
					continue
				}
				// A graceful shutdown completes or rejects each write. No outcome may be unknown.
				if code := status.Code(err); code != codes.Unavailable {
					t.Errorf("write during shutdown: got %v, want Unavailable", err)
				}
				return
			}
		})
	}
	poll.Until(t, "all writers are running", func() bool { return d.countLikes(2) == 16 })
	d.signal(syscall.SIGTERM)
	err := streamError(idle)
	if status.Code(err) != codes.Unavailable || reason(err) != "STOPPING" {
		t.Errorf("idle stream: got %v, want STOPPING", err)
	}
	d.wantExit(exitOK)
	wg.Wait()
}

func TestSecondSignalForcesExit(t *testing.T) {
	t.Parallel()
	tc := newEmptyCluster(t)
	tc.addNode("--shards", "2")
	d := tc.node(0)
	idle := watchUnusedVertex(t, d)
	tc.stallAndWait(0)
	var write sync.WaitGroup
	write.Go(func() { _, _ = d.graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(1, 1)}) })
	poll.Until(t, "a write is blocked on the disk", func() bool {
		return strings.Contains(d.get("/metrics"), "\nliana_grpc_calls_in_flight 1\n")
	})
	d.signal(syscall.SIGTERM)
	if err := streamError(idle); reason(err) != "STOPPING" {
		t.Errorf("idle stream: got %v, want STOPPING", err)
	}
	for ended := false; !ended; { // On a busy machine, the first signals may count as duplicates.
		select {
		case <-d.exited:
			ended = true
		case <-time.After(100 * time.Millisecond):
			_ = d.cmd.Process.Signal(syscall.SIGTERM)
		}
	}
	d.wantExit(exitForced, "exiting immediately")
	write.Wait()
}

func TestDuplicateSignalStopsGracefully(t *testing.T) {
	// A busy machine can deliver the signals too far apart, so the test retries.
	// TestSuperviseBoundsTheShutdown checks the exact timing.
	poll.Until(t, "two simultaneous signals cause a graceful shutdown", func() bool {
		d := startDaemon(t, filepath.Join(t.TempDir(), "data"))
		d.signal(syscall.SIGTERM)
		_ = d.cmd.Process.Signal(syscall.SIGINT) // The kernel would merge two identical signals.
		return d.wait() == exitOK
	})
}

func TestFullDiskRejectsOnlyWrites(t *testing.T) { simulate(t, testFullDiskRejectsOnlyWrites) }

func testFullDiskRejectsOnlyWrites(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	d := startDaemon(t, dir)
	d.addLike(1, 1)
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)

	// No disk has this much free space.
	cfg := testenv.WriteFile(t, "liana.yaml", "disk:\n  reserve_bytes: 4611686018427387904\n")
	d = startDaemon(t, dir, "--config", cfg)
	ctx := testCtx(t)
	_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, 2)})
	if status.Code(err) != codes.ResourceExhausted || reason(err) != "DISK_FULL" {
		t.Errorf("add: %v", err)
	}
	_, err = d.counters.IncrBy(ctx, &pb.IncrByRequest{
		Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "k"}, Delta: 1},
	})
	if status.Code(err) != codes.ResourceExhausted || reason(err) != "DISK_FULL" {
		t.Errorf("increment: %v", err)
	}
	if n := d.countLikes(1); n != 1 {
		t.Errorf("got %d likes, want 1", n)
	}
	if body := d.get("/metrics"); !strings.Contains(body, "liana_disk_writes_rejected 2") {
		t.Error("the metrics do not report that writes are rejected")
	}
}

func TestSignalDuringJoinStopsGracefully(t *testing.T) {
	p := launch(t, testenv.StartArgs(t.TempDir(), "--join", "127.0.0.1:1")...)
	poll.Until(t, "the node starts", func() bool { return strings.Contains(p.stderr.String(), "msg=starting") })
	p.signal(syscall.SIGTERM)
	p.wantExit(exitOK)
}
