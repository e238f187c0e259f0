package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// tcpBalancer assigns each new connection to the next backend, as a ClusterIP Service does.
type tcpBalancer struct {
	addr     string
	backends atomic.Pointer[[]string]
	accepted atomic.Int64
}

func startTCPBalancer(t *testing.T, backends ...string) *tcpBalancer {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	b := &tcpBalancer{addr: l.Addr().String()}
	b.route(backends...)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			backends := *b.backends.Load()
			go relayTCP(conn, backends[int(b.accepted.Add(1))%len(backends)])
		}
	}()
	return b
}

func (b *tcpBalancer) route(backends ...string) { b.backends.Store(&backends) }

func relayTCP(front net.Conn, addr string) {
	defer front.Close()
	back, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer back.Close()
	go func() {
		_, _ = io.Copy(back, front)
		_ = back.(*net.TCPConn).CloseWrite()
	}()
	_, _ = io.Copy(front, back)
}

// Clients behind a TCP load balancer move to a gateway that is added later. No call fails, although
// retries are disabled, and the streams on the old connections keep working.
func TestConnectionAgeMovesClientsToNewGateway(t *testing.T) {
	testenv.Integration(t)
	config := testenv.WriteFile(t, "age.yaml", "limits: {max_connection_age: 100ms}")
	storage := startDaemon(t, t.TempDir(), "--config", config)
	grpcFront, httpFront := startTCPBalancer(t, storage.info["grpc"]), startTCPBalancer(t, storage.info["http"])
	c, err := client.New(client.Config{Addrs: []string{grpcFront.addr}, DisableRetries: true})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	plain, err := grpc.NewClient(grpcFront.addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	checks := []func(){openIdleWatch(t, c.Conn(), 1), openIdleWatch(t, plain, 2)}

	// Each kind of client uses its own method, so that the gateway's metrics show which ones have moved.
	ctx, views := testCtx(t), client.Counter{Key: "views"}
	var increments atomic.Int64
	calls := map[string]func() error{
		"IncrBy": func() error {
			increments.Add(1)
			_, err := c.IncrBy(ctx, views, 1)
			return err
		},
		"ToggleEdge": func() error {
			_, err := pb.NewGraphClient(plain).ToggleEdge(ctx, &pb.ToggleEdgeRequest{Edge: like(3, 3)})
			return err
		},
		"GetSchema": func() error { return httpGetOK("http://" + httpFront.addr + "/v1/schema") },
	}
	var load sync.WaitGroup
	var stopped atomic.Bool
	stop := func() { stopped.Store(true); load.Wait() }
	defer stop()
	for method, call := range calls {
		for range 2 {
			load.Go(func() {
				for ; !stopped.Load(); time.Sleep(time.Millisecond) {
					if err := call(); err != nil {
						t.Errorf("%s: %v", method, err)
						return
					}
				}
			})
		}
	}

	gateway := launch(t, testenv.StartArgs(t.TempDir(), "--config", config, "--roles", "gateway",
		"--join", storage.info["peer"])...).daemon()
	grpcFront.route(storage.info["grpc"], gateway.info["grpc"])
	httpFront.route(storage.info["http"], gateway.info["http"])
	for method := range calls {
		poll.Until(t, "the new gateway serves "+method, func() bool { return t.Failed() || hasServed(gateway, method) })
	}
	// The streams must stay silent for longer than the Go client waits for a silent node.
	since := time.Now()
	poll.Until(t, "many connections have been replaced", func() bool {
		done := grpcFront.accepted.Load() > 40 && time.Since(since) > 2*time.Second
		return t.Failed() || done
	})
	stop()
	for _, check := range checks {
		check()
	}
	stored, err := storage.counters.Get(ctx, &pb.GetCounterRequest{Counter: &pb.CounterRef{Key: views.Key}})
	if err != nil || stored.Counters[0].Value != increments.Load() {
		t.Errorf("got %v, %v; want %d increments", stored, err, increments.Load())
	}
	checkTransfersAcrossConnections(t, grpcFront.addr, storage)
}

func httpGetOK(url string) error {
	resp, err := http.Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK {
		return errors.Join(err, fmt.Errorf("%s: %s", resp.Status, body))
	}
	return nil
}

// hasServed reports whether a call of the method has succeeded on the node.
func hasServed(d *daemon, method string) bool {
	label := regexp.MustCompile(`\b` + method + `"`) // IncrBy must not match BatchIncrBy.
	for line := range strings.Lines(d.get("/metrics")) {
		if strings.HasPrefix(line, `liana_grpc_calls_total{code="OK"`) && label.MatchString(line) {
			return !strings.HasSuffix(line, " 0\n")
		}
	}
	return false
}

// openIdleWatch opens a watch. The returned function writes an edge of the given user, and expects it
// from the watch.
func openIdleWatch(t *testing.T, conn grpc.ClientConnInterface, src uint64) (check func()) {
	t.Helper()
	ctx := testCtx(t)
	watch, err := pb.NewChangesClient(conn).Watch(ctx, &pb.WatchRequest{Vertex: user(src)})
	if err == nil {
		_, err = watch.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		_, err := pb.NewGraphClient(conn).AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(src, 1)})
		if err != nil {
			t.Fatalf("like of user %d: %v", src, err)
		}
		for resp := (&pb.WatchResponse{}); len(resp.GetChanges()) == 0; {
			if resp, err = watch.Recv(); err != nil {
				t.Fatalf("watch of user %d: %v", src, err)
			}
		}
	}
}

// checkTransfersAcrossConnections runs the commands that outlast many connections, each of which leads
// to another node than the one before.
func checkTransfersAcrossConnections(t *testing.T, addr string, storage *daemon) {
	t.Helper()
	const edges = 20_000
	liana := func(args ...string) string {
		t.Helper()
		var stderr strings.Builder
		cmd := exec.CommandContext(testCtx(t), buildProgram(t, "liana"), append(args, "--addr", addr)...)
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("liana %q: %v\n%s", args, err, &stderr)
		}
		return string(out)
	}
	var csv strings.Builder
	for i := range edges {
		fmt.Fprintf(&csv, "%d,%d\n", i+1, i%100+edges+1)
	}
	liana("import", "edges", testenv.WriteFile(t, "follows.csv", csv.String()), "--edge-type", "follow",
		"--from", "user", "--to", "user", "--columns", "src,dst", "--mode", "bulk", "--yes")
	backups := filepath.Join(t.TempDir(), "backups")
	liana("backup", "create", backups)

	// This stream is read only after the next command has finished, so it outlasts its connection's age.
	export, err := storage.admin.ExportEdges(testCtx(t), &pb.ExportEdgesRequest{Type: "follow"})
	if lines := strings.Count(liana("export", "edges", "--edge-type", "follow"), "\n"); lines != edges+1 {
		t.Errorf("the export has %d lines, want a heading and %d edges", lines, edges)
	}
	exported := 0
	for err == nil {
		var resp *pb.ExportEdgesResponse
		resp, err = export.Recv()
		exported += len(resp.GetEdges())
	}
	if !errors.Is(err, io.EOF) || exported != edges {
		t.Errorf("got %d edges and the error %v, want %d edges", exported, err, edges)
	}
}
