package compat

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/kv/shard"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

var poll = polltest.Poller{Interval: 50 * time.Millisecond, Timeout: 2 * time.Minute}

const (
	// epoch is 2020-01-01T00:00:00Z in Unix seconds. The generator's clock starts at this time.
	epoch    = 1_577_836_800
	adminKey = "the-admin-key-of-the-compatibility-test"

	// day is the step of the metrics with periods, in seconds.
	day = 86400
	// today is the start of the period that contains the first five hours after the epoch, in seconds since the epoch.
	today = -66600
)

// at returns the time that is the given number of seconds after the epoch, in Unix microseconds.
func at(seconds int64) int64 { return (epoch + seconds) * 1e6 }

// clockFrom returns a running clock that starts at the given time after the epoch.
func clockFrom(offset time.Duration) shard.Clock {
	start := time.Now()
	return func() (time.Time, time.Duration) {
		elapsed := time.Since(start)
		return time.Unix(epoch, 0).Add(offset + elapsed), elapsed
	}
}

// issued holds the values in issued.json.
type issued struct {
	// OldToken is a consistency token of round 1, and NewToken one of round 3.
	OldToken string `json:"old_token"`
	NewToken string `json:"new_token"`
	// PageToken follows the ten newest likes of note:1.
	PageToken string `json:"page_token"`
	// ResumeToken continues a watch after round 1.
	ResumeToken string `json:"resume_token"`
	// LikesKey may write only likes. RevokedKey may do nothing.
	LikesKey   string `json:"likes_key"`
	RevokedKey string `json:"revoked_key"`
	// AfterRound2 is a time at which the archive has round 2, but not the write that follows it.
	AfterRound2 time.Time `json:"after_round_2"`
}

// server is a running node with clients.
type server struct {
	*node.Node
	t        *testing.T
	ctx      context.Context // has the admin key
	conn     *grpc.ClientConn
	graph    pb.GraphClient
	counters pb.CountersClient
	admin    pb.AdminClient
}

// start starts a node on free ports, which replace the addresses that are stored in dir.
func start(t *testing.T, dir string, clock shard.Clock, configure ...func(*node.Config)) *server {
	t.Helper()
	return startContext(t.Context(), t, dir, clock, configure...)
}

// startRestored is like start, but dir must be empty. It creates the cluster with "liana restore" and the given
// arguments.
func startRestored(
	t *testing.T, dir string, clock shard.Clock, args []string, configure ...func(*node.Config),
) *server {
	t.Helper()
	program := testenv.Binary(t, "liana")
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)

	var restore sync.WaitGroup
	defer restore.Wait()
	return startContext(ctx, t, dir, clock, append(configure, func(cfg *node.Config) {
		cfg.Cluster.AwaitInit = true
		cfg.Host.OnEmpty = func(info node.Info) {
			restore.Go(func() {
				cmd := command(ctx, program, info.GRPCAddr, append([]string{"restore"}, args...))
				if out, err := cmd.CombinedOutput(); err != nil {
					t.Errorf("%v: %v\n%s", cmd, err, out)
					cancel()
				}
			})
		}
	})...)
}

func startContext(
	ctx context.Context, t *testing.T, dir string, clock shard.Clock, configure ...func(*node.Config),
) *server {
	t.Helper()
	const anyPort = "127.0.0.1:0"
	cfg := node.DefaultConfig()
	cfg.GRPCAddr, cfg.HTTPAddr, cfg.RESPAddr, cfg.PeerAddr = anyPort, anyPort, anyPort, anyPort
	cfg.DataDir, cfg.LogLevel = dir, "warn"
	cfg.Disk.ReserveBytes = 0 // Temporary file systems are often smaller than the default reserve.
	cfg.Auth.AdminKeyFile = testenv.WriteFile(t, "key", adminKey)
	cfg.Host.Clock, cfg.Host.Logger = clock, node.NewLogger(cfg, t.Output())
	for _, f := range configure {
		f(&cfg)
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	t.Cleanup(cancel)
	n, err := node.Start(ctx, cfg)
	must(t, err)
	t.Cleanup(func() { must(t, n.Close()) })
	must(t, n.WaitReady(ctx))
	conn, err := grpc.NewClient(n.Info().GRPCAddr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return &server{
		Node: n, t: t, ctx: withKey(ctx, adminKey), conn: conn,
		graph: pb.NewGraphClient(conn), counters: pb.NewCountersClient(conn), admin: pb.NewAdminClient(conn),
	}
}

func withKey(ctx context.Context, key string) context.Context {
	return metadata.NewOutgoingContext(ctx, metadata.Pairs("authorization", "Bearer "+key))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// call makes a unary call, or opens a stream. It fails the test if that fails.
func call[Req, Resp any](s *server, rpc func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) Resp {
	s.t.Helper()
	resp, err := rpc(s.ctx, req)
	if err != nil {
		s.t.Fatalf("%T {%v}: %v", req, req, err)
	}
	return resp
}

// receiveAll returns the messages of a stream.
func receiveAll[T any](t *testing.T, stream grpc.ServerStreamingClient[T]) (all []*T) {
	t.Helper()
	for {
		m, err := stream.Recv()
		if err == io.EOF {
			return all
		}
		must(t, err)
		all = append(all, m)
	}
}

// reason returns the reason of a server error, or the text of any other error.
func reason(err error) string {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info.GetReason()
		}
	}
	return fmt.Sprint(err)
}

// awaitJobs waits until no vertex job, backfill or purge is running.
func (s *server) awaitJobs() {
	s.t.Helper()
	poll.UntilSuccess(s.t, "all jobs have finished", func() error {
		jobs := call(s, s.graph.ListJobs, &pb.ListJobsRequest{})
		if len(jobs.Vertices)+len(jobs.Backfills) > 0 || jobs.Drop != nil {
			return fmt.Errorf("got %v", jobs)
		}
		return nil
	})
}

func command(ctx context.Context, program, addr string, args []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), "LIANA_ADDR="+addr, "LIANA_KEY="+adminKey)
	return cmd
}

// liana runs the CLI and returns its standard output.
func (s *server) liana(args ...string) string {
	s.t.Helper()
	var stderr bytes.Buffer
	cmd := command(s.ctx, testenv.Binary(s.t, "liana"), s.Info().GRPCAddr, args)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("liana %s: %v\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return string(out)
}

// unzip extracts an archive into a temporary directory.
func unzip(t *testing.T, path string) string {
	t.Helper()
	r, err := zip.OpenReader(path)
	must(t, err)
	defer r.Close()
	dir := t.TempDir()
	must(t, os.CopyFS(dir, r))
	return dir
}

// inRound replaces each $ with the number of a round.
func inRound(text string, round int) string { return strings.ReplaceAll(text, "$", fmt.Sprint(round)) }

// vertex parses TYPE:ID.
func vertex(text string) *pb.Vertex {
	typ, id, _ := strings.Cut(text, ":")
	return &pb.Vertex{Type: typ, Id: id}
}

// counterRef parses TYPE:ID/METRIC or key:KEY.
func counterRef(text string) *pb.CounterRef {
	if key, ok := strings.CutPrefix(text, "key:"); ok {
		return &pb.CounterRef{Key: key}
	}
	owner, metric, _ := strings.Cut(text, "/")
	return &pb.CounterRef{Vertex: vertex(owner), Metric: metric}
}

// round builds the requests of one round. Its methods replace $ as inRound does.
type round struct {
	*server
	number int
}

func (r round) vertex(text string) *pb.Vertex { return vertex(inRound(text, r.number)) }

// edge parses SOURCE TYPE DESTINATION. The time is in seconds since the epoch.
func (r round) edge(text string, seconds int64, labels ...string) *pb.Edge {
	f := strings.Fields(inRound(text, r.number))
	return &pb.Edge{Src: vertex(f[0]), Type: f[1], Dst: vertex(f[2]), Time: at(seconds), Labels: labels}
}

func (r round) increment(counter string, delta int64) *pb.Increment {
	return &pb.Increment{Counter: counterRef(inRound(counter, r.number)), Delta: delta}
}

// The generator sends the following requests once, and the reader retries them.

func (r round) toggleWithRequestID() *pb.ToggleEdgeResponse {
	return call(r.server, r.graph.ToggleEdge, &pb.ToggleEdgeRequest{
		Edge: r.edge("user:$09 like note:6", -23), RequestId: inRound("toggle $", r.number),
	})
}

func (r round) incrementWithRequestID() *pb.IncrByResponse {
	return call(r.server, r.counters.IncrBy, &pb.IncrByRequest{
		Increment: r.increment("key:request$", 7), RequestId: inRound("increment $", r.number),
	})
}

func (r round) incrementWithWriterID() *pb.IncrByResponse {
	return call(r.server, r.counters.IncrBy, &pb.IncrByRequest{
		Increment: r.increment("key:writer$", 11),
		Writer:    &pb.WriterCall{IdHigh: 0x0123456789abcdef, IdLow: uint64(r.number), Sequence: 3},
	})
}

func (r round) incrementPeriodWithReceipt() error {
	increment := r.increment("note:$01/plays", 50000)
	increment.Counter.Period = new(at(today - 9*day))
	increment.Receipt = "copy"
	_, err := r.counters.IncrBy(r.ctx, &pb.IncrByRequest{Increment: increment})
	return err
}

func (r round) importAdditively() {
	file := testenv.WriteFile(r.t, "views.csv", inRound("id,n\n$01,40\n", r.number))
	r.liana("import", "counters", file, "--columns", "vertex_id=id,value=n", "--vertex-type", "note",
		"--metric", "views", "--add", inRound("round$", r.number))
}

func dailyQuota(limit int64) *pb.Quota {
	return &pb.Quota{Name: "daily", Limit: limit, PeriodSeconds: 86400}
}
