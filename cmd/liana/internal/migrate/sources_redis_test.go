package migrate_test

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv"
)

// startRelay stands in for a server with a peculiarity. It returns an address that leads to target, and applies the
// functions to each packet. They may be nil.
func startRelay(t *testing.T, target string, request, reply func(string) string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })

	forward := func(from, to net.Conn, edit func(string) string) {
		defer to.Close()
		packet := make([]byte, 1<<20)
		for n, err := from.Read(packet); err == nil; n, err = from.Read(packet) {
			text := string(packet[:n])
			if edit != nil {
				text = edit(text)
			}
			_, _ = io.WriteString(to, text) // The other direction notices a failure.
		}
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			server, err := net.Dial("tcp", target)
			if err != nil {
				_ = client.Close()
				continue
			}
			go forward(client, server, request)
			go forward(server, client, reply)
		}
	}()
	return listener.Addr().String()
}

// withoutFields returns a function that hides fields of INFO, and keeps the length of the reply.
func withoutFields(names ...string) func(string) string {
	var pairs []string
	for _, name := range names {
		pairs = append(pairs, "\n"+name+":", "\n"+strings.Repeat("x", len(name))+":")
	}
	return strings.NewReplacer(pairs...).Replace
}

// useRedisProgram makes the test start another program in place of redis-server. The test must not be parallel.
func useRedisProgram(t *testing.T, name string) {
	dir := t.TempDir()
	if err := os.Symlink(testenv.Program(t, name), filepath.Join(dir, "redis-server")); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
}

// fillCluster adds the keys likes:1 to likes:n, which each have one note, to a database of a cluster.
func fillCluster(t *testing.T, nodes []*clitest.RedisServer, db, n, note int) (pairs []string) {
	client := redis.NewClusterClient(&redis.ClusterOptions{
		Addrs:    []string{nodes[0].Addr},
		Password: clitest.SourcePassword,
		NewClient: func(options *redis.Options) *redis.Client {
			options.DB = db
			return redis.NewClient(options)
		},
	})
	defer client.Close()

	pipe := client.Pipeline()
	for user := 1; user <= n; user++ {
		pipe.SAdd(t.Context(), fmt.Sprint("likes:", user), note)
		pairs = append(pairs, fmt.Sprint(user, ">", note))
	}
	if _, err := pipe.Exec(t.Context()); err != nil {
		t.Fatal(err)
	}
	return pairs
}

// runOnRedis runs a step of "liana migrate" for the sets likes:USER at a URL.
func runOnRedis(t *testing.T, step, url, addr string, flags ...string) clitest.Result {
	if step == "import" {
		flags = append(flags, "--progress-file", filepath.Join(t.TempDir(), "progress"))
	}
	source := settings{"urls": url, "set": "likes:{user}=user:like:note"}
	return clitest.Run(migrateArgs(t, step, source, addr, flags...)...)
}

// The nodes of Kvrocks report no run_id.
func TestImportClusterWithoutRunID(t *testing.T) {
	t.Parallel()
	nodes, addr := startRedisCluster(t), clitest.StartWithSchema(t, migrationSchema)
	want := fillCluster(t, nodes, 0, 3000, 7)

	// The relays replace the ports in the replies to CLUSTER SLOTS with their own.
	var relays, ports []string
	replacer := sync.OnceValue(func() *strings.Replacer { return strings.NewReplacer(ports...) })
	hide := withoutFields("run_id")
	for _, node := range nodes {
		relay := startRelay(t, node.Addr, nil, func(text string) string { return replacer().Replace(hide(text)) })
		_, port, _ := net.SplitHostPort(relay)
		relays = append(relays, relay)
		ports = append(ports, "\n:"+node.Process.Port+"\r", "\n:"+port+"\r")
	}
	replacer()

	runOnRedis(t, "import", "redis://"+relays[0], addr).Expect(t, 0)
	wantEdges(t, addr, "like", want)
	runOnRedis(t, "verify", "redis://"+relays[0], addr, "--full").Prints(t, 0, "3000 source edges", "no differences")
}

func TestImportNoticesRestartWithoutRunID(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t, "--appendonly", "yes", "--appendfsync", "always")
	const n = 20_000
	s.AddMembers("likes:1", n)

	// An uptime has whole seconds, so it cannot show the restart of a server that has only just started.
	clitest.Poll.Until(t, "the server has run for a while", func() bool {
		uptime := s.InfoMap(t.Context(), "server").Item("Server", "uptime_in_seconds")
		return len(uptime) > 1 || uptime >= "4"
	})

	f, addr := clitest.StartFake(t)
	f.SetBatchHook(func(batch int) error {
		if batch == 15 {
			s.Process.Kill()
			s.Process.Start(t)
		}
		return nil
	})
	relay := startRelay(t, s.Addr, nil, withoutFields("run_id"))
	runOnRedis(t, "import", "redis://"+relay, addr, "--batch", "500").Expect(t, 0, "has restarted")
	if f.Size() != n {
		t.Errorf("got %d edges, want %d", f.Size(), n)
	}
}

func TestRedisThatDoesNotDescribeItselfIsRefused(t *testing.T) {
	t.Parallel()
	s, addr := clitest.StartRedis(t), clitest.StartWithSchema(t, migrationSchema)
	s.Run("SADD likes:1 7")

	for _, fields := range [][]string{{"cluster_enabled"}, {"run_id", "uptime_in_seconds"}, {"role"}} {
		relay := startRelay(t, s.Addr, nil, withoutFields(fields...))
		runOnRedis(t, "verify", "redis://"+relay, addr, "--full", "--repair").
			Expect(t, clitest.ExitNotChecked, fields[0], "proxy")
	}
	wantEdges(t, addr, "like", nil)

	runOnRedis(t, "verify", "redis://"+s.Addr, addr, "--full", "--repair").Prints(t, 0, "1 repaired")
}

func TestErrorsOfRedisStopTheCommand(t *testing.T) {
	t.Parallel()
	s, addr := clitest.StartRedis(t), clitest.StartWithSchema(t, migrationSchema)
	s.Run("SADD likes:1 7", "SADD likes:2 7", "EXPIRE likes:2 1000")
	url := "redis://reader@" + s.Addr
	allow := func(rules string) { s.Run("ACL SETUSER reader reset on >" + clitest.SourcePassword + " " + rules) }

	for _, rules := range []string{"~* +@all -pttl", "~likes:1 +@all", "~* +@all -info +info|cluster"} {
		allow(rules)
		runOnRedis(t, "import", url, addr, "--policy", "skip").Expect(t, clitest.ExitFailed, "NOPERM")
	}
	wantEdges(t, addr, "like", nil)

	s.Run("PERSIST likes:2")
	allow("~* +@read +@connection +info -randomkey")
	runOnRedis(t, "import", url, addr).Prints(t, 0, "created 2")
	runOnRedis(t, "verify", url, addr).Expect(t, clitest.ExitNotChecked, "NOPERM")
}

func TestImportDatabaseOfValkeyCluster(t *testing.T) {
	useRedisProgram(t, "valkey-server")
	nodes, addr := startRedisCluster(t, "--cluster-databases", "4"), clitest.StartWithSchema(t, migrationSchema)
	fillCluster(t, nodes, 0, 200, 1)
	want := fillCluster(t, nodes, 3, 1000, 3)

	url := "redis://" + nodes[0].Addr + "/3"
	runOnRedis(t, "import", url, addr).Expect(t, 0)
	wantEdges(t, addr, "like", want)
	runOnRedis(t, "verify", url, addr, "--full").Prints(t, 0, "no differences")
}

// A cluster of Redis 7.0 has neither other databases nor HPTTL. The account has only the permissions that it needs.
func TestImportClusterOfOlderRedis(t *testing.T) {
	t.Parallel()
	nodes, addr := startRedisCluster(t), clitest.StartWithSchema(t, migrationSchema)
	client, err := openTestCluster(nodes)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for user := range 9 {
		if err := client.HSet(t.Context(), fmt.Sprint("likes:", user), 7, 1_700_000_000).Err(); err != nil {
			t.Fatal(err)
		}
	}
	for _, node := range nodes {
		node.Run("ACL SETUSER reader on >" + clitest.SourcePassword +
			" ~* +@read +@connection +info +cluster|nodes +cluster|slots")
	}

	likes := settings{"urls": "redis://reader@" + nodes[0].Addr, "hash": "likes:{user}=user:like:note"}
	clitest.Run(migrateArgs(t, "import", likes, addr, "--progress-file", filepath.Join(t.TempDir(), "progress"))...).
		Prints(t, 0, "created 9")
	clitest.Run(migrateArgs(t, "verify", likes, addr, "--full", "--repair")...).Prints(t, 0, "no differences")
	runOnRedis(t, "import", "redis://"+nodes[0].Addr+"/3", addr).Expect(t, clitest.ExitFailed, "SELECT")
}

func TestExpiringFieldsOfHashes(t *testing.T) {
	for _, program := range []string{"newest-redis-server", "valkey-server"} {
		t.Run(program, func(t *testing.T) {
			useRedisProgram(t, program)
			s := clitest.StartRedis(t)
			addr := clitest.StartWithSchema(t, "vertices: [{name: user}, {name: note, metrics: [{name: views}]}]\n"+
				"edges: [{name: like, from: user, to: note}]")
			s.Run("HSET likes:1 7 1 8 1", "HEXPIRE likes:1 1000 FIELDS 1 8",
				"HSET stats:7 views 5", "HEXPIRE stats:7 1000 FIELDS 1 views")
			run := redisCommand(t, s, addr)
			likes := settings{"hash": "likes:{user}=user:like:note", "score": "none", "ignore_columns": "value"}

			run("import", settings{"hash": "stats:{note}=note:views"}, "").Expect(t, clitest.ExitFailed, "expiring")
			run("import", likes, "").Expect(t, clitest.ExitFailed, "expiring")
			wantEdges(t, addr, "like", nil)

			skip := likes.with(settings{"expiring": "skip"})
			run("import", skip, "").Expect(t, 0)
			wantEdges(t, addr, "like", []string{"1>7"})
			run("verify", skip, "").Prints(t, 0, "no differences")
			run("verify", skip, "--full").Prints(t, 0, "no differences")

			run("import", likes.with(settings{"expiring": "keep"}), "").Expect(t, 0)
			wantEdges(t, addr, "like", []string{"1>7", "1>8"})
		})
	}
}

func TestMissingTimeInHashNeedsDefault(t *testing.T) {
	t.Parallel()
	s, addr := clitest.StartRedis(t), clitest.StartWithSchema(t, migrationSchema)
	if err := s.HSet(t.Context(), "likes:1", 7, "").Err(); err != nil {
		t.Fatal(err)
	}
	run := redisCommand(t, s, addr)
	likes := settings{"hash": "likes:{user}=user:like:note"}

	run("import", likes, "").Expect(t, clitest.ExitFailed, "default_time: 1970-01-02")
	wantEdges(t, addr, "like", nil)

	r := run("import", likes.with(settings{"default_time": "1970-01-02"}), "")
	wantNoWarning(t, r)
	wantEdges(t, addr, "like", []string{"1>7"})
}

// wantNoWarning checks that a command has succeeded without a warning about its rows.
func wantNoWarning(t *testing.T, r clitest.Result) {
	t.Helper()
	r.Expect(t, 0)
	if strings.Contains(r.Stderr, "warning") {
		t.Errorf("got a warning:\n%s", r.Stderr)
	}
}

// The relay stands in for a proxy that ends a scan early, for example after the first of its servers.
func TestVerifyComparesWithCountOfRedis(t *testing.T) {
	t.Parallel()
	s, addr := clitest.StartRedis(t), clitest.StartWithSchema(t, migrationSchema)
	lines := []string{"SET other 1"}
	for user := range 2000 {
		lines = append(lines, fmt.Sprintf("SADD likes:%d 7", user))
	}
	s.Run(lines...)

	var endsEarly atomic.Bool
	endsEarly.Store(true)
	url := "redis://" + startRelay(t, s.Addr, nil, func(text string) string {
		if endsEarly.Load() {
			return scanCursor.ReplaceAllLiteralString(text, "*2\r\n$1\r\n0\r\n*")
		}
		return text
	})
	runOnRedis(t, "verify", url, addr, "--full", "--repair").Expect(t, clitest.ExitNotChecked, "counts 2001 keys")
	wantEdges(t, addr, "like", nil)

	endsEarly.Store(false)
	runOnRedis(t, "verify", url, addr, "--full", "--repair").Prints(t, 0, "2000 repaired")
}

// scanCursor matches the start of a reply to SCAN.
var scanCursor = regexp.MustCompile(`\*2\r\n\$\d+\r\n\d+\r\n\*`)
