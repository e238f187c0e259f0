package e2e

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/command"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

// poll waits for most conditions, and slowPoll for those that run a program or involve every node.
var (
	poll     = polltest.Poller{Interval: 20 * time.Millisecond, Timeout: 2 * time.Minute}
	slowPoll = polltest.Poller{Interval: 100 * time.Millisecond, Timeout: 2 * time.Minute}
)

// Exit codes of lianad, as `lianad start --help` describes them.
const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
	exitForced = 3
)

// daemonEnv makes the test binary run as lianad, so that tests exercise real signals, exit codes,
// file locks and crashes.
const daemonEnv = "LIANAD_TEST_AS_DAEMON"

// smallPagesEnv makes a process under test split even short edge lists into trees.
const smallPagesEnv = "LIANAD_TEST_SMALL_PAGES"

// cacheBytesEnv sets the size of the page cache of a process under test.
const cacheBytesEnv = "LIANAD_TEST_CACHE_BYTES"

func TestMain(m *testing.M) {
	if os.Getenv(daemonEnv) != "" {
		h := faultyHost()
		h.FS = withPowerCuts(h.FS)
		configureHost(&h, os.Getenv)
		os.Exit(command.Run(h, os.Args[1:], os.Stdout, os.Stderr))
	}
	goleak.VerifyTestMain(m)
}

// configureHost applies the environment variables of a process under test.
func configureHost(h *node.Host, getenv func(string) string) {
	if getenv(simulateDiskEnv) != "" {
		h.DiskFree = simulatedDiskFree
	}
	if getenv(smallPagesEnv) != "" {
		h.Lists = edgelist.DefaultOptions()
		h.Lists.SplitEntries, h.Lists.MaxChildren, h.Lists.MaxDeltas = 4, 4, 2
	}
	h.CacheBytes, _ = strconv.ParseInt(getenv(cacheBytesEnv), 10, 64)
	h.Version = "devel"
}

// process is a running lianad, or a simulated node.
type process struct {
	t        *testing.T
	cmd      *exec.Cmd
	lines    <-chan string    // standard output
	startup  *testenv.Startup // reads lines
	stderr   *testenv.Buffer
	exited   <-chan struct{}
	exitCode func() int // valid after exited is closed

	peer      string            // the peer address of a cluster node, if it is known
	omitLog   bool              // do not print stderr if the test fails
	simulated *simulatedProcess // replaces cmd in a simulation
}

// launch starts lianad. The process is killed when the test ends.
func launch(t *testing.T, args ...string) *process {
	t.Helper()
	return launchWith(t, nil, args...)
}

// launchWith is launch with additional environment variables.
func launchWith(t *testing.T, env []string, args ...string) *process {
	t.Helper()
	if simulation != nil {
		return launchSimulated(t, env, args)
	}
	return launchCommand(t, env, exec.Command(os.Args[0], args...))
}

// needRealProcess skips the test in the gate, which leaves real processes to ".ci/run --all". launchCommand calls it,
// and so do the helpers that would otherwise do costly work before the first launch.
func needRealProcess(t *testing.T) {
	t.Helper()
	if testenv.InGate() { // Outside the gate, a test with a single process also runs with -short.
		testenv.SkipInGate(t, "the test starts a real process")
	}
}

// buildProgram is like testenv.Binary, but it first calls needRealProcess. No program can reach a simulated node.
func buildProgram(t *testing.T, name string) string {
	t.Helper()
	needRealProcess(t)
	return testenv.Binary(t, name)
}

// launchCommand is launchWith for any command that executes the test binary or lianad.
func launchCommand(t *testing.T, env []string, cmd *exec.Cmd) *process {
	t.Helper()
	needRealProcess(t)

	cmd.Env = append(append(os.Environ(), daemonEnv+"=1"), env...)
	lines := testenv.StdoutLines(cmd)
	child := testenv.StartProcess(t, cmd)
	child.TailBytes = 0 // killAtCleanup prints the whole log.
	p := &process{t: t, cmd: cmd, lines: lines, stderr: &child.Log, exited: child.Exited(), exitCode: child.ExitCode}
	p.startup = testenv.NewStartup(p.lines, p.exited)
	p.killAtCleanup(cmd.Args[1:])
	return p
}

func (p *process) killAtCleanup(args []string) {
	p.t.Cleanup(func() {
		_ = p.trySignal(syscall.SIGKILL)
		<-p.exited
		if p.t.Failed() && !p.omitLog {
			p.t.Logf("standard error of %v:\n%s", args, p.stderr)
		}
	})
}

// daemon is a started process with gRPC clients.
type daemon struct {
	*process
	info     map[string]string // fields of the startup line
	conn     *grpc.ClientConn
	graph    pb.GraphClient
	counters pb.CountersClient
	admin    pb.AdminClient
	cluster  pb.ClusterClient
	cache    pb.CacheClient
	changes  pb.ChangesClient
	activity toolsv1.ActivityClient

	clustered bool // other nodes hold replicas of this node's shards
}

// startDaemon starts a standalone node with four shards, so that most edges cross shards.
func startDaemon(t *testing.T, dir string, args ...string) *daemon {
	t.Helper()
	return launch(t, startArgs(t, dir, append([]string{"--shards", "4"}, args...))...).daemon()
}

// startEmptyDaemon starts a node with four shards that waits for a restore.
func startEmptyDaemon(t *testing.T) *daemon {
	t.Helper()
	return launch(t, startArgs(t, t.TempDir(), []string{"--shards", "4", "--await-init"})...).listening()
}

// startArgs returns the arguments that start a node. A simulated node keeps the default deadlines, because a
// busy machine cannot make it miss them.
func startArgs(t *testing.T, dir string, flags []string) []string {
	t.Helper()
	if simulation == nil {
		flags = testenv.WithLongDeadlines(t, flags)
	}
	return testenv.StartArgs(dir, flags...)
}

// awaitReady waits until a node of a new cluster accepts writes.
func (d *daemon) awaitReady() {
	d.t.Helper()
	d.startup.WaitReady(d.t)
}

// daemon connects to the process once it is ready, or is waiting for the other nodes of a new cluster.
func (p *process) daemon() *daemon {
	p.t.Helper()
	return p.connect(p.startup.WaitJoined(p.t).Fields)
}

// listening is like daemon, but does not wait for an empty node to get a cluster.
func (p *process) listening() *daemon {
	p.t.Helper()
	return p.connect(p.startup.WaitListening(p.t).Fields)
}

// initCluster creates an empty cluster at a node that waits for one.
func (d *daemon) initCluster() {
	d.t.Helper()
	if _, err := d.cluster.InitCluster(testCtx(d.t), &pb.InitClusterRequest{}); err != nil {
		d.t.Fatal(err)
	}
	d.info = d.startup.WaitJoined(d.t).Fields
}

// connect creates the clients of a process that has, or will have, the given fields in its startup line.
func (p *process) connect(info map[string]string) *daemon {
	t := p.t
	t.Helper()
	d := &daemon{process: p, info: info}
	conn, err := grpc.NewClient(d.info["grpc"], grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithPerRPCCredentials(defaultKeyCredentials{}), grpc.WithContextDialer(d.dialWhileRunning))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	d.conn = conn
	d.graph, d.counters = pb.NewGraphClient(conn), pb.NewCountersClient(conn)
	d.admin, d.cluster = pb.NewAdminClient(conn), pb.NewClusterClient(conn)
	d.cache, d.changes = pb.NewCacheClient(conn), pb.NewChangesClient(conn)
	d.activity = toolsv1.NewActivityClient(conn)
	return d
}

// dialWhileRunning does not connect after the process has exited, because a server of another test may have
// taken its port.
func (p *process) dialWhileRunning(ctx context.Context, addr string) (net.Conn, error) {
	select {
	case <-p.exited:
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	default:
		return dialNode(ctx, addr)
	}
}

func (p *process) signal(s syscall.Signal) {
	p.t.Helper()
	if err := p.trySignal(s); err != nil {
		p.t.Fatal(err)
	}
}

func (p *process) trySignal(s syscall.Signal) error {
	if p.simulated != nil {
		return p.simulated.signal(s)
	}
	return p.cmd.Process.Signal(s)
}

// pause suspends the process until it receives SIGCONT.
func (p *process) pause() {
	p.t.Helper()
	if p.simulated != nil {
		p.t.Fatal("cannot pause a simulated node")
	}
	testenv.Pause(p.t, p.cmd.Process)
}

// wait waits for the process to exit and returns its exit code.
func (p *process) wait() int {
	p.t.Helper()
	select {
	case <-p.exited:
	case <-time.After(2 * time.Minute):
		p.t.Fatal("timed out waiting for the process to exit")
	}
	return p.exitCode()
}

// wantExit waits for the process to exit, and checks its exit code and standard error.
func (p *process) wantExit(code int, wantTexts ...string) {
	p.t.Helper()
	if got := p.wait(); got != code {
		p.t.Errorf("exit code %d, want %d", got, code)
	}
	for _, s := range wantTexts {
		if !strings.Contains(p.stderr.String(), s) {
			p.t.Errorf("standard error does not contain %q:\n%s", s, p.stderr)
		}
	}
}

// seedOf logs and returns LIANA_SEED, or seed if the variable is not set.
func seedOf(t *testing.T, seed int64) int64 {
	t.Helper()
	if text := os.Getenv("LIANA_SEED"); text != "" {
		if _, err := fmt.Sscan(text, &seed); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("LIANA_SEED=%d", seed)
	return seed
}

func testCtx(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func like(src, dst uint64) *pb.Edge {
	return &pb.Edge{
		Src: &pb.Vertex{Type: "user", Id: pb.FormatID(src)}, Type: "like",
		Dst: &pb.Vertex{Type: "note", Id: pb.FormatID(dst)},
	}
}

func (d *daemon) addLike(src, dst uint64) {
	d.t.Helper()
	d.retryWrite(func(ctx context.Context) error {
		_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(src, dst)})
		return err
	})
}

// retryWrite runs an idempotent write. In a cluster it retries errors that a leader change can
// cause. On a standalone node every error fails the test.
func (d *daemon) retryWrite(call func(context.Context) error) {
	d.t.Helper()
	err := call(testCtx(d.t))
	for range 10 {
		reason, _ := reasonOf(err)
		transient := slices.Contains([]string{"OUTCOME_UNKNOWN", "INVERSE_PENDING", "NO_LEADER", "UNREACHABLE"}, reason)
		if !transient || !d.clustered {
			break
		}
		d.t.Logf("retrying a write after %v", err)
		err = call(testCtx(d.t))
	}
	if err != nil {
		d.t.Fatal(err)
	}
}

// retryRead runs a read. In a cluster it retries errors that a leader change can cause, because an
// election on a busy machine can take longer than the server waits for a leader.
func retryRead[Req, Resp any](
	d *daemon, call func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req,
) (Resp, error) {
	for retries := 0; ; retries++ {
		resp, err := call(testCtx(d.t), req)
		transient := slices.Contains([]string{"NO_LEADER", "UNREACHABLE", "CONNECTION_LOST"}, reason(err))
		if !transient || !d.clustered || retries == 10 {
			return resp, err
		}
		d.t.Logf("retrying a read after %v", err)
	}
}

// countLikes returns the number of likes of a note, using a linearizable read.
func (d *daemon) countLikes(id uint64) uint64 {
	d.t.Helper()
	return d.countEdges(note(id), pb.Direction_IN)
}

// countEdges returns the number of like edges of a vertex, using a linearizable read.
func (d *daemon) countEdges(v *pb.Vertex, dir pb.Direction) uint64 {
	d.t.Helper()
	resp, err := retryRead(d, d.graph.CountEdges, &pb.CountEdgesRequest{
		Vertex: v, Type: "like", Direction: dir,
		Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
	})
	if err != nil {
		d.t.Fatalf("count of %v: %v", v, err)
	}
	return resp.Count
}

func (d *daemon) counter(key string) int64 {
	d.t.Helper()
	resp, err := d.counters.Get(testCtx(d.t), &pb.GetCounterRequest{Counter: &pb.CounterRef{Key: key}})
	if err != nil {
		d.t.Fatal(err)
	}
	return resp.Counters[0].Value
}

// check runs a local consistency check and fails the test on any finding.
func (d *daemon) check() {
	d.t.Helper()
	stream, err := d.admin.Check(testCtx(d.t), &pb.CheckRequest{})
	if err != nil {
		d.t.Fatal(err)
	}
	for {
		r, err := stream.Recv()
		if err == io.EOF {
			return
		}
		if err != nil {
			d.t.Fatal(err)
		}
		if r.Faults > 0 {
			d.t.Fatalf("%d faults: %q", r.Faults, r.Findings)
		}
	}
}

func runInProcess(args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	code = command.Run(node.Host{}, args, &out, &errs)
	return code, out.String(), errs.String()
}

func pidText(p *process) string { return fmt.Sprint(p.cmd.Process.Pid) }

func user(id uint64) *pb.Vertex { return &pb.Vertex{Type: "user", Id: pb.FormatID(id)} }

func note(id uint64) *pb.Vertex { return &pb.Vertex{Type: "note", Id: pb.FormatID(id)} }

func reason(err error) string {
	r, _ := reasonOf(err)
	return r
}

// reasonOf returns the reason and metadata of a server error, or "" for any other error.
func reasonOf(err error) (reason string, meta map[string]string) {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info.GetReason(), info.GetMetadata()
		}
	}
	return "", nil
}

// nothingChanged reports whether an error guarantees that a write has no effect (docs/reference/errors.md). The
// models assume that, so a broken guarantee fails their checks.
func nothingChanged(err error) bool {
	reason, _ := reasonOf(err)
	return slices.Contains([]string{
		"UNREACHABLE", "OVERLOADED", "NO_LEADER", "SHARD_FAILED", "NOT_READY", "STOPPING", "DEADLINE_EXCEEDED",
		"SHARD_DOWN",
	}, reason)
}
