package migrate_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// maxImportMemory is the memory limit for an import of any size.
const maxImportMemory = 300 << 20

// migrationRows returns the number of rows to migrate. LIANA_ROWS overrides the default.
func migrationRows(t *testing.T) int {
	t.Helper()
	text := os.Getenv("LIANA_ROWS")
	if text == "" {
		return testscale.RaiseForLong(20_000, 1_000_000)
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatalf("LIANA_ROWS: %v", err)
	}
	return n
}

// importWithKills runs an import, killing and resuming it twice.
func importWithKills(t *testing.T, n int, args []string) {
	t.Helper()
	binary := testenv.Binary(t, "liana")
	progress := filepath.Join(t.TempDir(), "progress")
	start := time.Now()
	for _, until := range []int{n / 6, n / 3, -1} {
		all := append(slices.Clone(args), "--progress-file", progress)
		if until >= 0 { // Slow the import so that it can be killed before it finishes.
			all = append(all, "--rows-per-second", strconv.Itoa(n/5))
		}
		command := exec.Command(binary, all...)
		var out bytes.Buffer
		command.Stdout, command.Stderr = &out, &out
		if err := command.Start(); err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		var memory int64
		go func() {
			memory = peakMemory(command.Process.Pid)
			done <- command.Wait()
		}()
		for ended := false; until >= 0 && !ended; {
			select {
			case err := <-done:
				t.Fatalf("the import exited before it could be killed: %v\n%s", err, &out)
			case <-time.After(10 * time.Millisecond):
			}
			var saved savedProgress
			if text, err := os.ReadFile(progress); err == nil {
				_ = json.Unmarshal(text, &saved) // The file is replaced atomically.
			}
			ended = int(saved.Counts.Read) >= until
			if ended {
				_ = command.Process.Kill()
			}
		}
		if err := <-done; until < 0 && err != nil {
			t.Fatalf("%v\n%s", err, &out)
		}
		if memory == 0 {
			memory = command.ProcessState.SysUsage().(*syscall.Rusage).Maxrss << 10
		}
		t.Logf("peak memory %d MB: %s", memory>>20, &out)
		if memory > maxImportMemory {
			t.Errorf("the import used %d MB, more than maxImportMemory", memory>>20)
		}
	}
	t.Logf("%.0f rows per second overall", float64(n)/time.Since(start).Seconds())
}

// peakMemory waits until a process exits and returns its peak resident size in bytes. It returns 0
// if /proc is not available. Rusage.Maxrss is only an upper bound on Linux, because a child process
// inherits the peak of its parent.
func peakMemory(pid int) int64 {
	for kib := int64(0); ; time.Sleep(5 * time.Millisecond) {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		_, value, _ := strings.Cut(string(status), "VmHWM:")
		if _, err := fmt.Sscan(value, &kib); err != nil { // An exited process has no such line.
			return kib << 10
		}
	}
}

// startDualWriter adds and deletes likes in both the source and Liana until stop is called.
func startDualWriter(t *testing.T, addr string, source func(add bool, user, note int) error) (stop func()) {
	t.Helper()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	g := lianav1.NewGraphClient(conn)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i := 1; ctx.Err() == nil; i++ {
			// Every third write deletes a like from the initial data.
			user, note, add := i%5003+1, 1_000_000+i, i%3 != 0
			if !add {
				note = i%3 + 1
			}
			if err := source(add, user, note); err != nil {
				t.Error(err)
				return
			}
			src, dst := &lianav1.Vertex{
				Type: "user", Id: lianav1.FormatID(uint64(user)),
			}, &lianav1.Vertex{Type: "note", Id: lianav1.FormatID(uint64(note))}
			if add {
				_, err = g.AddEdge(context.Background(),
					&lianav1.AddEdgeRequest{Edge: &lianav1.Edge{Src: src, Type: "like", Dst: dst}})
			} else {
				_, err = g.DeleteEdge(context.Background(),
					&lianav1.DeleteEdgeRequest{Src: src, Type: "like", Dst: dst})
			}
			if err != nil {
				t.Error(err)
				return
			}
		}
	}()
	return func() { cancel(); <-done; _ = conn.Close() }
}

// runMigration follows the documented procedure: write to both the source and Liana, import, then verify.
func runMigration(
	t *testing.T, n int, write func(add bool, user, note int) error, addr string, imports, verifies []string,
) {
	t.Helper()
	stop := startDualWriter(t, addr, write)
	importWithKills(t, n, imports)
	start := time.Now()
	// The import can resurrect a like that was deleted after the import read it. Running verify
	// with --repair removes such likes while writes continue.
	v := verifyJSON(t, 0, append(verifies, "--full", "--repair", "--trust-source", "--save-dir", t.TempDir())...)
	t.Logf("verified under writes in %s: %+v", time.Since(start), v)
	stop()
	v = verifyJSON(t, 0, append(verifies, "--full")...)
	if v.SourceEdges != v.LianaEdges || v.SourceEdges < uint64(n)/2 {
		t.Errorf("got %+v", v)
	}
}

// A table is migrated under concurrent writes.
func TestMigrateMariaDB(t *testing.T) {
	t.Parallel()
	s := startMariaDB(t)
	n := migrationRows(t)
	s.fill(n)
	db, err := s.open("root", "shop")
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	node := clitest.StartNode(t, "")
	write := func(add bool, user, note int) error {
		statement := "INSERT INTO likes (user_id, post_id, created_at) VALUES (?, ?, NOW())"
		if !add {
			statement = "DELETE FROM likes WHERE user_id = ? AND post_id = ?"
		}
		_, err := db.Exec(statement, user, note)
		return err
	}
	columns := settings{"columns": "src=user_id,dst=post_id,time=created_at"}
	runMigration(t, n, write, node.Addr, tableArgs(s, "import", node.Addr, columns),
		tableArgs(s, "verify", node.Addr, columns, "--tolerance", "5s"))
}

func TestMigrateRedis(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	n := migrationRows(t)
	for from := 0; from < n; from += 10_000 {
		var lines []string
		for i := from; i < min(n, from+10_000); i++ {
			lines = append(lines, fmt.Sprintf("SADD likes:%d %d", i+1, i%3+1))
		}
		s.Run(lines...)
	}
	write := func(add bool, user, note int) error {
		if add {
			return s.SAdd(context.Background(), fmt.Sprintf("likes:%d", user), note).Err()
		}
		return s.SRem(context.Background(), fmt.Sprintf("likes:%d", user), note).Err()
	}
	migrateRedis(s, n, write, settings{"set": "likes:{user}=user:like:note"})
}

// A single very large set or sorted set is migrated in bounded memory, without blocking Redis.
func TestMigrateLargeRedisValues(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	n := migrationRows(t)
	for from := 0; from < n; from += 10_000 {
		var set []any
		var ranked []redis.Z
		for i := from; i < min(n, from+10_000); i++ {
			set = append(set, i+1)
			if i < n*2/5 {
				ranked = append(ranked, redis.Z{Score: float64(1_500_000_000 + i), Member: i + 1})
			}
		}
		err := s.SAdd(t.Context(), "likers:1", set...).Err()
		if err == nil && len(ranked) > 0 {
			err = s.ZAdd(t.Context(), "ranked:2", ranked...).Err()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	write := func(add bool, user, note int) error {
		key := fmt.Sprintf("likers:%d", note)
		switch {
		case add:
			return s.SAdd(context.Background(), key, user).Err()
		case note == 2:
			return s.ZRem(context.Background(), "ranked:2", user).Err()
		default:
			return s.SRem(context.Background(), key, user).Err()
		}
	}
	migrateRedis(s, n, write, settings{"set": "likers:{note}=user:like:note", "zset": "ranked:{note}=user:like:note"})
}

// migrateRedis moves n likes to a new server, and checks that no command blocked Redis.
func migrateRedis(s *clitest.RedisServer, n int, write func(add bool, user, note int) error, keys settings) {
	s.T.Helper()
	node := clitest.StartNode(s.T, "")
	imports := migrateArgs(s.T, "import", keys.with(settings{"urls": "redis://" + s.Addr}), node.Addr)
	runMigration(s.T, n, write, node.Addr, imports, redisArgs(s.T, "verify", s, node.Addr, keys))
	if slow := s.SlowCommands(); slow != nil {
		s.T.Errorf("slow commands blocked Redis: %v", slow)
	}
}
