package clitest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/lianadb/liana/clients/go/client"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

// ClipSchema has an edge type with two destination types, an inverse name and a derived metric.
const ClipSchema = `vertices:
- {name: user, metrics: [{name: total, derived: {sum: like, over: wrote}}]}
- {name: note, metrics: [{name: views}, {name: shares}]}
- {name: clip, ids: string}
edges:
- {name: like, from: user, to: [note, clip], inverse: liked_by}
- {name: wrote, from: user, to: [note, clip]}
`

// An Endpoint runs commands against a node.
type Endpoint struct {
	T    testing.TB
	Addr string
}

// Node is an in-process node that has a cluster.
type Node struct {
	*node.Node
	Endpoint
	T      *testing.T
	Config node.Config
}

// ClipSchemaFile writes ClipSchema to a file and returns its path. oldNew holds pairs of a text and its replacement.
func ClipSchemaFile(t *testing.T, oldNew ...string) string {
	path := filepath.Join(t.TempDir(), "schema.yaml")
	if err := os.WriteFile(path, []byte(strings.NewReplacer(oldNew...).Replace(ClipSchema)), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// StartNodeWith is like StartInProcess, but returns a node that can run commands.
func StartNodeWith(t *testing.T, configure func(*node.Config)) *Node {
	n, cfg := StartInProcess(t, configure)
	return &Node{n, Endpoint{t, n.Info().GRPCAddr}, t, cfg}
}

// InProcessConfig returns the settings of a node with two shards and free ports, as changed by configure.
func InProcessConfig(t testing.TB, configure func(*node.Config)) node.Config {
	const anyPort = "127.0.0.1:0"
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.LogLevel = t.TempDir(), "error"
	cfg.Shards = 2            // Some edges must cross shards.
	cfg.Disk.ReserveBytes = 0 // Temporary file systems are often smaller than the default reserve.
	cfg.GRPCAddr, cfg.HTTPAddr, cfg.RESPAddr, cfg.PeerAddr = anyPort, anyPort, anyPort, anyPort
	cfg.Host.Logger = node.NewLogger(cfg, t.Output())
	configure(&cfg)
	return cfg
}

// StartInProcess starts a node with InProcessConfig and waits until it is ready. The node stops when the test ends.
func StartInProcess(t testing.TB, configure func(*node.Config)) (*node.Node, node.Config) {
	cfg := InProcessConfig(t, configure)
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	if err := n.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return n, cfg
}

// StartEmptyNode starts an in-process node that waits for a cluster. A restore that fails leaves it usable.
func StartEmptyNode(t testing.TB, configure func(*node.Config)) Endpoint {
	t.Helper()
	empty := make(chan node.Info, 1)
	cfg := InProcessConfig(t, configure)
	cfg.Cluster.AwaitInit = true
	cfg.Host.OnEmpty = func(info node.Info) { empty <- info }

	var n *node.Node
	var err error
	started := make(chan struct{})
	go func() {
		defer close(started)
		n, err = node.Start(t.Context(), cfg)
	}()
	t.Cleanup(func() {
		<-started
		if err == nil {
			_ = n.Close()
		} else if !errors.Is(err, context.Canceled) {
			t.Errorf("starting the node: %v", err)
		}
	})

	select {
	case info := <-empty:
		return Endpoint{t, info.GRPCAddr}
	case <-started:
		t.Fatal("the node did not wait for a cluster")
		return Endpoint{}
	}
}

// RestoreNewNode runs "liana restore" with the given arguments against a new in-process node.
func RestoreNewNode(t testing.TB, args string) Endpoint {
	t.Helper()
	n := StartEmptyNode(t, func(*node.Config) {})
	n.Restore(args)
	return n
}

// StartNode starts an in-process node with four shards, so that edges cross shards. The schema is YAML text. If it is
// empty, the node has the default schema.
func StartNode(t testing.TB, schema string) Endpoint {
	t.Helper()
	n, _ := StartInProcess(t, func(cfg *node.Config) {
		cfg.Shards = 4
		if schema != "" {
			cfg.Schema = testenv.WriteFile(t, "schema.yaml", schema)
		}
	})
	return Endpoint{t, n.Info().GRPCAddr}
}

// Run runs a command line, which must succeed, and returns its output.
func (e Endpoint) Run(line string) string {
	e.T.Helper()
	return MustRun(e.T, strings.Fields("--addr "+e.Addr+" "+line)...)
}

// Restore runs "liana restore", which must succeed, and returns its output.
func (e Endpoint) Restore(args string) string {
	e.T.Helper()
	return MustRun(e.T, strings.Fields("restore --addr "+e.Addr+" "+args)...)
}

// CreateForRestore leaves an empty node as a restore does that fails before its upload.
func (e Endpoint) CreateForRestore() {
	e.T.Helper()
	cluster := lianav1.NewClusterClient(DialNode(e.T, e.Addr))
	if _, err := cluster.InitCluster(e.T.Context(), &lianav1.InitClusterRequest{ForRestore: true}); err != nil {
		e.T.Fatal(err)
	}
}

// Try runs a command, and returns its output and whether that matches the pattern. See Want for patterns.
func (e Endpoint) Try(command, pattern string) (string, bool) {
	r := Run(append([]string{"--addr", e.Addr}, strings.Fields(command)...)...)
	if r.Code != 0 {
		return r.Stdout + r.Stderr, strings.HasPrefix(pattern, "error:") &&
			regexp.MustCompile(pattern).MatchString("error: "+r.Stderr)
	}
	return r.Stdout, regexp.MustCompile(pattern).MatchString(r.Stdout)
}

// Want checks the output of a command. A pattern that starts with "error:" expects a failure.
func (e Endpoint) Want(command, pattern string) string {
	e.T.Helper()
	out, ok := e.Try(command, pattern)
	if !ok {
		e.T.Errorf("liana %s: got %q, want %q", command, out, pattern)
	}
	return out
}

// Await repeats a command until its output matches the pattern. It ends the test after a minute.
func (e Endpoint) Await(command, pattern string) {
	e.T.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if _, ok := e.Try(command, pattern); ok {
			return
		}
	}
	e.Want(command, pattern)
	e.T.FailNow()
}

// AddClipData writes a few edges and a counter of ClipSchema, and waits for the derived metric.
func (n *Node) AddClipData() {
	for _, edge := range []string{
		"user:9 wrote note:1", "user:9 wrote clip:5", "user:1 like clip:5", "user:2 like clip:5", "user:1 like note:1",
	} {
		n.Want("edge add "+edge, "")
	}
	n.Want("counter incr note:1 views", "1")
	n.Await("counter get user:9 total", `\b3\b`)
}

// StartWatch returns a function that waits for the watch to fail.
func (n *Node) StartWatch(req *lianav1.WatchRequest) func() *client.Error {
	conn, err := client.Dial(client.Config{Addrs: []string{n.Info().GRPCAddr}})
	if err != nil {
		n.T.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(n.T.Context(), time.Minute)
	n.T.Cleanup(func() { cancel(); _ = conn.Close() })
	req.HeartbeatMs = 100
	stream, err := lianav1.NewChangesClient(conn).Watch(ctx, req)
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		n.T.Fatal(err)
	}
	return func() *client.Error {
		for err == nil {
			_, err = stream.Recv()
		}
		failure, _ := errors.AsType[*client.Error](err)
		return failure
	}
}

// LastBackupMetric returns the value of the metric for the time of the last backup.
func (n *Node) LastBackupMetric() string {
	n.T.Helper()
	return n.Metric("liana_backup_last_success_timestamp_seconds")
}

// Metric returns the value of a metric that has no labels.
func (n *Node) Metric(name string) string {
	n.T.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + n.Info().HTTPAddr + "/metrics")
	if err != nil {
		n.T.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	match := regexp.MustCompile(`(?m)^` + name + ` (.+)$`).FindSubmatch(text)
	if err != nil || match == nil {
		n.T.Fatalf("the metric %s is missing: %v", name, err)
	}
	return string(match[1])
}

// Dial returns a connection to the node, which is closed when the test ends.
func (e Endpoint) Dial() *grpc.ClientConn {
	e.T.Helper()
	return DialNode(e.T, e.Addr)
}

// DialNode returns a connection to addr, which is closed when the test ends.
func DialNode(t testing.TB, addr string) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// Retry is like Run, but retries an idempotent command that may fail while leaders change.
func (e Endpoint) Retry(line string) string {
	e.T.Helper()
	var r Result
	err := SlowPoll.Retry(func() error {
		if r = Run(strings.Fields("--addr " + e.Addr + " " + line)...); r.Code != 0 {
			return fmt.Errorf("liana %s: exit code %d: %s%s", line, r.Code, r.Stdout, r.Stderr)
		}
		return nil
	})
	if err != nil {
		e.T.Fatal(err)
	}
	return r.Stdout
}

// StartWithSchema starts a node in this process and returns its address.
func StartWithSchema(t testing.TB, schema string) string {
	n, _ := StartInProcess(t, func(c *node.Config) { c.Schema = WriteTempFile(t, schema) })
	return n.Info().GRPCAddr
}

// RunOn runs a command that reads edges from user to note.
func (n *Node) RunOn(edgeType, command string) Result {
	command += " --from user --to note --edge-type " + edgeType
	return Run(append(strings.Fields(command), "--addr", n.Info().GRPCAddr)...)
}

// CreateKey runs "liana key create". It returns the new key, and the flag that makes a command use it.
func (n *Node) CreateKey(args string) (secret, flag string) {
	secret = strings.TrimSpace(n.Want("key create "+args, "."))
	return secret, " --key-file " + WriteTempFile(n.T, secret)
}

// SortedEdges returns the visible edges in an order that does not depend on the shards.
func (e Endpoint) SortedEdges() string {
	e.T.Helper()
	return strings.Join(slices.Sorted(strings.Lines(e.Run("export edges --hidden omit"))), "")
}
