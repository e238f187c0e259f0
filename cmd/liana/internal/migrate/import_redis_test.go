package migrate_test

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// redisArgs returns the command line that runs a step of "liana migrate" for the given keys of a Redis server.
func redisArgs(
	t *testing.T, command string, s *clitest.RedisServer, addr string, source settings, more ...string,
) []string {
	args := migrateArgs(t, command, source.with(settings{"urls": "redis://" + s.Addr}), addr)
	if command == "import" {
		args = append(args, "--progress-file", filepath.Join(t.TempDir(), "progress"))
	}
	return append(args, more...)
}

// Every supported Redis type is imported into a real server.
func TestImportRedisKinds(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.Run("SADD likes:1 11 12 note:13", "SADD likes:2 11 x", "SADD likes:2:cache 5", "SADD likes:x 5",
		"LPUSH likes:3 1",
		"ZADD likers:21 1378036800.5 1 1378036801 2", "ZADD {likers:22} 1378036802 3",
		"HSET follows:1 2 1378036803 3 1378036804", "SETBIT reads:31 1 1", "SETBIT reads:31 8 1",
		"SETBIT reads:31 1000003 1",
		"SET views:7 1000", "SET views:8 -5 EX 1000", "SET views:9 x", "HSET stats:7 shares 12 other 5",
		"SET quota:a:1 3 EXAT 4533710400", "SADD likes:9 91", "EXPIRE likes:9 1000")
	node := clitest.StartNode(t, "")
	args := redisArgs(t, "import", s, node.Addr, settings{
		"set":     "likes:{user}=user:like:note",
		"zset":    []string{"likers:{note}=user:like:note", "{likers:{note}}=user:like:note"},
		"hash":    []string{"follows:{src}=user:follow:user", "stats:{note}=note:shares,views"},
		"bitmap":  "reads:{note}=user:like:note",
		"counter": []string{"views:{note}=note:views", "quota:*"},

		"expiring": "keep",
	}, "--policy", "skip")
	r := clitest.Run(args...)
	r.Expect(t, clitest.ExitPartial, `dst: id "x" is not`, "likes:3: WRONGTYPE", `"x" is not a 64-bit integer`)
	if r.Stdout != "read 20 = created 17 + existing 0 + rejected 3\n" ||
		strings.Contains(r.Stderr, clitest.SourcePassword) {
		t.Errorf("got %s%s", r.Stdout, r.Stderr)
	}
	for line, want := range map[string]string{
		"edge has user:1 like note:11 note:12 note:13 note:14": "note:14  no",
		"edge get user:1 like note:21":                         "2013-09-01T12:00:00.5Z",
		"edge get user:3 like note:22":                         "2013-09-01T12:00:02Z",
		"edge get user:1 follow user:3":                        "2013-09-01T12:00:04Z",
		"edge get user:1000003 like note:31":                   "1970-01-02T00:00:00Z",
		"edge count note:31 like --in":                         "3",
		"counter get note:7 views":                             "1000",
		"counter get note:7 shares":                            "12",
		"counter get --key quota:a:1":                          "2113-09-01",
	} {
		if got := node.Run(line); !strings.Contains(got, want) {
			t.Errorf("%s: no %q in\n%s", line, want, got)
		}
	}
	// A second import changes nothing if a counter was incremented equally in Redis and in Liana.
	s.Run("INCRBY views:7 5", "DEL views:9", "DEL likes:3", "SREM likes:2 x")
	node.Run("counter incr note:7 views 5")
	if out := clitest.MustRun(t, args...); out != "read 17 = created 0 + existing 17 + rejected 0\n" {
		t.Errorf("the second import printed %s", out)
	}
	node.Run("counter incr note:7 views 40")
	clitest.MustRun(t, args...)
	if out := node.Run("counter get note:7 views"); !strings.Contains(out, "1005") {
		t.Errorf("got %s", out)
	}
}

// Every key that exists for the whole import is imported, even though Redis grows, expires keys,
// and restarts with a different scan order.
func TestImportRedisThatGrowsAndRestarts(t *testing.T) {
	s := clitest.StartRedis(t, "--appendonly", "yes", "--appendfsync", "always")
	n := testscale.RaiseForLong(20_000, 1_000_000)
	var lines []string
	for i := range n / 10 {
		lines = append(lines, fmt.Sprintf("SADD likes:%d %d %d", i+1, i+1, i+2))
	}
	for i := range 100 {
		lines = append(lines, fmt.Sprintf("SET views:%d %d PX %d", i+1, i, 1+i*5))
	}
	lines = append(lines, "SET views:1000 1") // The import refuses a pattern whose keys have all expired.
	s.AddMembers("likes:999999999", n)
	s.Run(lines...)
	f, addr := clitest.StartFake(t)
	added := 1_000_000
	f.SetBatchHook(func(batch int) error {
		lines = lines[:0]
		for range min(n/20, 5000) {
			added++
			lines = append(lines, fmt.Sprintf("SADD likes:%d %d", added, added))
		}
		if batch < 20 {
			s.Run(lines...)
		}
		if batch == 15 {
			s.Process.Kill()
			s.Process.Start(t)
		}
		return nil
	})
	r := clitest.Run(redisArgs(t, "import", s, addr,
		settings{"set": "likes:{user}=user:like:note", "counter": "views:{note}=note:views", "expiring": "keep"},
		"--batch", "500")...)
	r.Expect(t, 0, "has restarted")
	f.Mu.Lock()
	defer f.Mu.Unlock()
	for i := range n / 10 {
		if f.Edges[clitest.Key("like", uint64(i+1), uint64(i+1))] == nil ||
			f.Edges[clitest.Key("like", uint64(i+1), uint64(i+2))] == nil {
			t.Fatalf("likes:%d is missing\n%s%s", i+1, r.Stdout, r.Stderr)
		}
	}
	for i := range n {
		if f.Edges[clitest.Key("like", 999999999, uint64(i+1))] == nil {
			t.Fatalf("member %d of the long set is missing", i+1)
		}
	}
	if slow := s.SlowCommands(); slow != nil {
		t.Errorf("slow commands blocked Redis: %v", slow)
	}
}

func TestImportRedisClusterWhoseSlotsMove(t *testing.T) {
	t.Parallel()
	nodes := startRedisCluster(t)
	n := 6000
	f, addr := clitest.StartFake(t)
	args := redisArgs(t, "import", nodes[1], addr, settings{"set": "likes:{user}=user:like:note"}, "--batch", "100")
	source, err := openTestCluster(nodes)
	if err != nil {
		t.Fatal(err)
	}
	defer source.Close()
	pipe := source.Pipeline()
	for i := range n {
		pipe.SAdd(t.Context(), fmt.Sprintf("likes:%d", i+1), i+1)
	}
	if _, err := pipe.Exec(t.Context()); err != nil {
		t.Fatal(err)
	}
	// Move some slots from each node to the previous node, which has already been scanned.
	f.SetBatchHook(func(batch int) error {
		if batch == 25 || batch == 45 {
			from := batch / 20
			for slot := from * 16384 / 3; slot < from*16384/3+40; slot++ {
				moveSlot(t, slot, nodes[from], nodes[from-1])
			}
		}
		return nil
	})
	r := clitest.Run(args...)
	r.Expect(t, 0, "cluster slots have moved")
	if f.Size() != n {
		t.Errorf("%d of %d edges\n%s%s", f.Size(), n, r.Stdout, r.Stderr)
	}
}

// An import that stops within a chunk of a large set must not skip the rest of the chunk.
func TestImportRedisResumesWithinChunk(t *testing.T) {
	s := clitest.StartRedis(t)
	const n = 3000
	s.AddMembers("likes:1", n)
	f, addr := clitest.StartFake(t)
	args := redisArgs(t, "import", s, addr, settings{"set": "likes:{user}=user:like:note"}, "--batch", "100",
		"--in-flight", "1")
	for _, batches := range []int{3, 8, 14} {
		f.SetBatchHook(failAt(batches))
		clitest.Run(args...).Expect(t, clitest.ExitFailed)
	}
	f.ClearBatchHook()
	clitest.Run(args...).Expect(t, 0, "resuming after member")
	if edges, received := f.Counts(); edges != n || received >= n {
		t.Errorf("got %d edges, want %d; the last run sent %d, want fewer than all", edges, n, received)
	}
}

// A Redis restart reorders a set's members, so the import must detect it even after the last SCAN page.
func TestImportRedisRestartsWithinItsLastValue(t *testing.T) {
	s := clitest.StartRedis(t, "--appendonly", "yes", "--appendfsync", "always")
	const n = 20_000
	s.AddMembers("likes:1", n)
	f, addr := clitest.StartFake(t)
	f.SetBatchHook(func(batch int) error {
		if batch == 15 {
			s.Process.Kill()
			s.Process.Start(t)
		}
		return nil
	})
	clitest.Run(redisArgs(t, "import", s, addr, settings{"set": "likes:{user}=user:like:note"}, "--batch", "500")...).
		Expect(t, 0,
			"has restarted")
	if f.Size() != n {
		t.Errorf("%d of %d edges", f.Size(), n)
	}
}

func TestCounterOnlyImportChecksClusterID(t *testing.T) {
	s := clitest.StartRedis(t)
	s.Run("SET views:1 x")
	f, addr := clitest.StartFake(t)
	args := redisArgs(t, "import", s, addr, settings{"counter": "views:{note}=note:views"})
	clitest.Run(args...).Expect(t, clitest.ExitFailed)
	f.ClusterID = "c2"
	clitest.Run(args...).Expect(t, clitest.ExitFailed, "it belongs to another cluster")
}

// The slots of a node that a Redis Cluster has forgotten have no owner. The scan must wait instead of omitting them.
func TestImportWaitsForUnservedRedisSlots(t *testing.T) {
	t.Parallel()
	nodes := startRedisCluster(t)
	_, addr := clitest.StartFake(t)
	for _, node := range nodes {
		node.Run("CONFIG SET cluster-require-full-coverage no")
	}
	nodes[0].Run("CLUSTER DELSLOTS 0")

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var log strings.Builder
	stderr := writerFunc(func(p []byte) (int, error) {
		cancel() // The first message announces the retries.
		return log.Write(p)
	})
	args := redisArgs(t, "import", nodes[0], addr, settings{"set": "likes:{user}=user:like:note"})
	code := commands.Run(ctx, args, commands.Config{Stdin: strings.NewReader(""), Stdout: io.Discard, Stderr: stderr})
	clitest.Result{Code: code, Stderr: log.String()}.Expect(t, clitest.ExitFailed, "no node serves slot 0")
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }
