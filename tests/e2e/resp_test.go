package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// runRedisTool runs a program such as redis-cli against addr and returns its output.
func runRedisTool(t *testing.T, addr, stdin string, name string, args ...string) string {
	t.Helper()
	testenv.Program(t, name)
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, append([]string{"-p", port}, args...)...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
	return string(out)
}

// Common Redis clients work with their default options.
func TestRedisClientCompatibility(t *testing.T) {
	testenv.Program(t, "redis-cli")
	d := startDaemon(t, filepath.Join(t.TempDir(), "data"))
	addr := d.info["resp"]
	ctx := testCtx(t)

	t.Run("redis-cli", func(t *testing.T) {
		for _, s := range []struct{ args, want string }{
			{"incrby cli 3", "3\n"}, {"-3 hincrby note:7 views 2", "2\n"}, {"-3 hgetall note:7", "views 2\n"},
			{"get none", "\n"}, {"ping", "PONG\n"},
			{"nosuch", "ERR unknown command 'nosuch', with args beginning with: \n\n"},
		} {
			if got := runRedisTool(t, addr, "", "redis-cli", strings.Fields(s.args)...); got != s.want {
				t.Errorf("%s: %q, want %q", s.args, got, s.want)
			}
		}
	})
	t.Run("redis-cli --pipe", func(t *testing.T) {
		n := testscale.RaiseForLong(100_000, 1_000_000)
		out := runRedisTool(t, addr, strings.Repeat("*2\r\n$4\r\nINCR\r\n$4\r\npipe\r\n", n), "redis-cli", "--pipe")
		if want := fmt.Sprintf("errors: 0, replies: %d", n); !strings.Contains(out, want) {
			t.Errorf("%s\nwant %s", out, want)
		}
		if got := d.counter("pipe"); got != int64(n) {
			t.Errorf("got counter %d, want %d", got, n)
		}
	})
	t.Run("redis-benchmark", func(t *testing.T) {
		out := runRedisTool(t, addr, "", "redis-benchmark", "-t", "incr", "-q", "-n", "5000")
		if !strings.Contains(out, "requests per second") || strings.Contains(out, "WARNING") {
			t.Error(out)
		}
		if got := d.counter("counter:__rand_int__"); got != 5000 {
			t.Errorf("got counter %d, want 5000", got)
		}
	})
	t.Run("go-redis", func(t *testing.T) {
		c := redis.NewClient(&redis.Options{Addr: addr})
		defer c.Close()
		if n, err := c.IncrBy(ctx, "go", 5).Result(); n != 5 || err != nil {
			t.Error(n, err)
		}
		if _, err := c.Get(ctx, "none").Result(); !errors.Is(err, redis.Nil) {
			t.Error(err)
		}
		if m, err := c.HGetAll(ctx, "note:7").Result(); err != nil || m["views"] != "2" {
			t.Error(m, err)
		}
		start := time.Now()
		cmds, err := c.TxPipelined(ctx, func(p redis.Pipeliner) error {
			p.Incr(ctx, "go")
			p.Expire(ctx, "go", time.Hour)
			return nil
		})
		if err != nil || cmds[0].(*redis.IntCmd).Val() != 6 {
			t.Error(cmds, err)
		}
		if ttl, err := c.TTL(ctx, "go").Result(); err != nil || ttl > time.Hour ||
			ttl < (time.Hour-time.Since(start)).Round(time.Second) {
			t.Error(ttl, err)
		}
		cmds, err = c.Pipelined(ctx, func(p redis.Pipeliner) error {
			for range 10_000 {
				p.Incr(ctx, "piped")
			}
			return nil
		})
		if err != nil || cmds[9_999].(*redis.IntCmd).Val() != 10_000 {
			t.Error(err)
		}
	})
	t.Run("ioredis", func(t *testing.T) {
		testenv.Program(t, "node")
		modules := installIORedis(t)
		_, port, _ := net.SplitHostPort(addr)
		cmd := exec.Command("node", "-e", ioredisProgram, port)
		cmd.Env = append(os.Environ(), "NODE_PATH="+modules)
		if out, err := cmd.CombinedOutput(); err != nil || strings.TrimSpace(string(out)) != "1 2 10000 3600 null" {
			t.Errorf("%v: %s", err, out)
		}
	})
}

const ioredisProgram = `
const Redis = require("ioredis");
const r = new Redis(Number(process.argv[1]));
(async () => {
  const one = await r.incr("io");
  const views = await r.hget("note:7", "views");
  const p = r.pipeline();
  for (let i = 0; i < 10000; i++) p.incr("iopiped");
  const all = await p.exec();
  const tx = await r.multi().incr("io").expire("io", 3600).ttl("io").exec();
  console.log(one, views, all[9999][1], tx[2][1], await r.get("none"));
  r.disconnect();
})().catch(e => { console.error(e); process.exit(1); });`

// An overflowing increment fails and leaves the value unchanged.
func TestOverflowIsRejectedOverRESPAndGRPC(t *testing.T) {
	simulate(t, testOverflowIsRejectedOverRESPAndGRPC)
}

func testOverflowIsRejectedOverRESPAndGRPC(t *testing.T) {
	d := startDaemon(t, filepath.Join(t.TempDir(), "data"))
	c := dialRESP(t, d.info["resp"])
	do := func(args ...string) respReply {
		t.Helper()
		r, err := c.do(args...)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	do("SET", "top", "9223372036854775800")
	do("HSET", "note:1", "views", "9223372036854775800")
	for _, args := range [][]string{{"INCRBY", "top", "100"}, {"HINCRBY", "note:1", "views", "100"}} {
		if r := do(args...); r.kind != '-' || !strings.HasPrefix(r.text, "ERR increment or decrement would overflow") {
			t.Errorf("%q: %v", args, r)
		}
	}
	_, err := d.counters.IncrBy(testCtx(t),
		&pb.IncrByRequest{Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "top"}, Delta: 100}})
	if err == nil || !strings.Contains(err.Error(), "OutOfRange") {
		t.Errorf("gRPC: got %v, want OutOfRange", err)
	}
	if got := d.counter("top"); got != 9223372036854775800 {
		t.Errorf("the counter changed to %d", got)
	}
	if r := do("HGET", "note:1", "views"); r.text != "9223372036854775800" {
		t.Errorf("the metric changed to %v", r)
	}
	do("SET", "low", "-9223372036854775808")
	if r := do("DECR", "low"); r.kind != '-' || do("GET", "low").text != "-9223372036854775808" {
		t.Errorf("DECR of the minimum value: got %v, want an error and no change", r)
	}
	for _, n := range []string{"3000000000", "17179869184"} {
		do("DEL", "wide")
		if r := do("DECRBY", "wide", n); r.text != "-"+n {
			t.Errorf("DECRBY %s: %v", n, r)
		}
	}
}

func TestRESPOnACluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startThreeNodes(t)
		testRESPSharesData(t, tc)
		testRESPFailover(t, tc)
	})
}

// A real leader gets SIGKILL while clients write through the other nodes. No acknowledged write may be lost, and the
// node must recover from its files.
func TestAcknowledgedWritesSurviveKillOfLeader(t *testing.T) {
	// This is the only test that starts real processes in the gate. See needRealProcess.
	t.Setenv("LIANA_GATE", "")

	tc := startThreeNodes(t)
	killed := testRESPFailover(t, tc)

	tc.restart(killed)
	tc.waitForStable()
	tc.verifyConsistent()
}

// testRESPSharesData checks that RESP writes, including those to binary keys, are visible on other
// nodes with a token and over gRPC.
func testRESPSharesData(t *testing.T, tc *testCluster) {
	a, b := tc.node(0), tc.node(1)
	ca, cb := dialRESP(t, a.info["resp"]), dialRESP(t, b.info["resp"])
	for i := range 40 {
		key := fmt.Sprintf("shared %d", i)
		if i%4 == 0 {
			key = fmt.Sprintf("\xff\x00%d\r\n", i)
		}
		if r, err := ca.do("SET", key, fmt.Sprint(i), "EX", "1000"); err != nil || r.text != "OK" {
			t.Fatal(r, err)
		}
		if r, err := ca.do("GET", key); err != nil || r.text != fmt.Sprint(i) {
			t.Fatalf("read on the writing connection: %v, %v", r, err)
		}
		token, err := ca.do("LIANA.TOKEN")
		if err != nil {
			t.Fatal(err)
		}
		if r, err := cb.do("LIANA.TOKEN", token.text); err != nil || r.text != "OK" {
			t.Fatal(r, err)
		}
		if r, err := cb.do("GET", key); err != nil || r.text != fmt.Sprint(i) {
			t.Fatalf("read with a token on another node: %v, %v", r, err)
		}
		if r, err := cb.do("INCRBY", key, "5"); err != nil || r.text != fmt.Sprint(i+5) {
			t.Fatalf("increment on another node: %v, %v", r, err)
		}
		if i%4 == 0 {
			continue
		}
		resp, err := a.counters.Get(testCtx(t), &pb.GetCounterRequest{
			Counter: &pb.CounterRef{Key: key}, Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
		})
		if err != nil || resp.Counters[0].Value != int64(i+5) || resp.Counters[0].ExpireAt == 0 {
			t.Fatalf("read over gRPC: %v, %v", resp, err)
		}
	}
}

// respWriter increments one key and tracks its possible values.
type respWriter struct {
	key                          string
	pause                        time.Duration // before each pipeline
	progress                     atomic.Int64  // acknowledged increments; safe to read while the writer runs
	acked, upperBound            int64         // bounds of the key's value
	disconnects, unknownOutcomes int
}

// run sends pipelines of increments until stop is closed. It reconnects if the node goes down.
func (w *respWriter) run(addr func() string, rng *rand.Rand, stop <-chan struct{}) error {
	var c *respClient
	defer func() {
		if c != nil {
			_ = c.net.Close()
		}
	}()
	for {
		select {
		case <-stop:
			return nil
		default:
		}
		if c == nil {
			var err error
			if c, err = openRESP(addr()); err != nil {
				time.Sleep(5 * time.Millisecond)
				continue
			}
		}
		time.Sleep(w.pause)
		n := 1 + rng.Intn(20)
		w.upperBound += int64(n)
		if _, err := c.net.Write(bytes.Repeat([]byte(fmt.Sprintf("*2\r\n$4\r\nINCR\r\n$%d\r\n%s\r\n",
			len(w.key), w.key)), n)); err != nil {
			_ = c.net.Close()
			c, w.disconnects = nil, w.disconnects+1
			continue
		}
		if err := w.readReplies(c, n); err != nil {
			if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, io.ErrUnexpectedEOF) {
				return err
			}
			_ = c.net.Close()
			c, w.disconnects = nil, w.disconnects+1
		}
	}
}

// waitForProgress waits until every writer has completed several more pipelines.
func waitForProgress(t *testing.T, writers []respWriter) {
	t.Helper()
	for i := range writers {
		want := writers[i].progress.Load() + 60
		poll.Until(t, writers[i].key+" is incremented", func() bool {
			return t.Failed() || writers[i].progress.Load() >= want
		})
	}
}

func (w *respWriter) readReplies(c *respClient, n int) error {
	last := int64(0)
	for range n {
		r, err := c.reply()
		if err != nil {
			return err
		}
		switch {
		case r.kind == ':':
			var v int64
			if _, err := fmt.Sscan(r.text, &v); err != nil || v <= last || v < w.acked+1 || v > w.upperBound {
				return fmt.Errorf("%s: got %s, want %d to %d", w.key, r.text, w.acked+1, w.upperBound)
			}
			last = v
			w.acked++
			w.progress.Add(1)
		case r.prefix() == "UNKNOWNOUTCOME":
			w.unknownOutcomes++
		case slices.Contains([]string{"TRYAGAIN", "REFUSED", "LOADING", "TIMEOUT"}, r.prefix()):
			w.upperBound-- // A rejected increment has no effect.
		default:
			return fmt.Errorf("%s: %v", w.key, r)
		}
	}
	return nil
}

// After SIGKILL under load, acknowledged increments must be present and rejected ones absent.
func TestAcknowledgedRESPWritesSurviveCrashes(t *testing.T) {
	t.Parallel()
	kills := testscale.RaiseForLong(4, 100)
	dir := filepath.Join(t.TempDir(), "data")
	rng := rand.New(rand.NewSource(time.Now().UnixNano()))
	var addr atomic.Pointer[string]
	d := startDaemon(t, dir)
	at := d.info["resp"]
	addr.Store(&at)
	stop := make(chan struct{})
	writers := make([]respWriter, 8)
	var wg sync.WaitGroup
	for i := range writers {
		w, r := &writers[i], rand.New(rand.NewSource(rng.Int63()))
		w.key = fmt.Sprintf("writer:%d", i)
		wg.Go(func() {
			if err := w.run(func() string { return *addr.Load() }, r, stop); err != nil {
				t.Error(err)
			}
		})
	}
	for range kills {
		time.Sleep(time.Duration(50+rng.Intn(300)) * time.Millisecond)
		d.signal(syscall.SIGKILL)
		d.wait()
		d = startDaemon(t, dir)
		at := d.info["resp"]
		addr.Store(&at)
	}
	waitForProgress(t, writers)
	close(stop)
	wg.Wait()
	total := int64(0)
	for i := range writers {
		w := &writers[i]
		got := d.counter(w.key)
		if got < w.acked || got > w.upperBound || w.acked == 0 {
			t.Errorf("%s is %d, acknowledged %d, at most %d", w.key, got, w.acked, w.upperBound)
		}
		total += w.acked
	}
	d.check()
	t.Logf("%d kills, %d increments acknowledged", kills, total)
}

// testRESPFailover kills a leader while clients write through the other two nodes, and returns its index. Errors
// must correctly distinguish rejected increments from unknown outcomes.
func testRESPFailover(t *testing.T, tc *testCluster) (killed int) {
	keyOf := func(writer int) string { return fmt.Sprintf("failover:%d", writer) }
	shard := uint32(graph.SlotOfKey(keyOf(0))) / (graph.NumSlots / 4)

	// The balancer could otherwise move the leadership away before the kill.
	balanced := tc.await("every node leads a shard", func(a *pb.GetClusterResponse) bool {
		isIdle := func(n *pb.ClusterNode) bool { return n.GetLeaders() == 0 }
		return allHaveLeaders(a) && !slices.ContainsFunc(a.GetNodes(), isIdle)
	})
	killed = tc.leaderOfShard(balanced, shard)

	stop := make(chan struct{})
	writers := make([]respWriter, 6)
	var wg sync.WaitGroup
	for i := range writers {
		w, r := &writers[i], rand.New(rand.NewSource(int64(i)))
		w.key = keyOf(i)
		w.pause = 5 * time.Millisecond
		addr := tc.node((killed + 1 + i%2) % 3).info["resp"]
		wg.Go(func() {
			if err := w.run(func() string { return addr }, r, stop); err != nil {
				t.Error(err)
			}
		})
	}

	waitForProgress(t, writers)
	tc.nodes[killed].kill()
	waitForProgress(t, writers)
	close(stop)
	wg.Wait()

	survivor, unknown := tc.node((killed+1)%3), 0
	for i := range writers {
		w := &writers[i]
		resp, err := retryRead(survivor, survivor.counters.Get, &pb.GetCounterRequest{
			Counter: &pb.CounterRef{Key: w.key}, Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
		})
		if err != nil {
			t.Fatal(err)
		}
		if got := resp.Counters[0].Value; got < w.acked || got > w.upperBound || w.disconnects > 0 || w.acked == 0 {
			t.Errorf("%s is %d, acknowledged %d, at most %d; %d connections ended",
				w.key, got, w.acked, w.upperBound, w.disconnects)
		}
		unknown += w.unknownOutcomes
	}
	t.Logf("%d increments had an unknown outcome", unknown)
	return killed
}

// installIORedis installs the version that the documentation uses, and returns the node_modules directory.
func installIORedis(t *testing.T) string {
	t.Helper()
	cmd := exec.Command(testenv.Program(t, "npm"), "ci", "--prefer-offline", "--ignore-scripts", "--no-audit")
	cmd.Dir = t.TempDir()
	for _, name := range []string{"package.json", "package-lock.json"} {
		text, err := os.ReadFile(filepath.Join("../../examples/node", name))
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(cmd.Dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("npm ci: %v\n%s", err, out)
	}
	return filepath.Join(cmd.Dir, "node_modules")
}
