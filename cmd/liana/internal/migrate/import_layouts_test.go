package migrate_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/verify"
	"github.com/lianadb/liana/server/testenv"
)

// redisCommand returns a function that runs import or verify with the given keys and flags.
func redisCommand(
	t *testing.T, s *clitest.RedisServer, addr string,
) func(command string, keys settings, flags string) clitest.Result {
	return func(command string, keys settings, flags string) clitest.Result {
		return clitest.Run(redisArgs(t, command, s, addr, keys, strings.Fields(flags)...)...)
	}
}

// wantEdges compares the edges of a type, which have no time of their own, with pairs such as "1>2".
func wantEdges(t *testing.T, addr, edgeType string, pairs []string) {
	t.Helper()
	got := strings.Fields(strings.ReplaceAll(storedEdges(t, addr, edgeType), "@1970-01-02T00:00:00", ""))
	slices.Sort(got)
	pairs = slices.Compact(slices.Sorted(slices.Values(pairs)))
	if !slices.Equal(got, pairs) {
		t.Fatalf("got %d %s edges, want %d:\n%.300s\n%.300s", len(got), edgeType, len(pairs), fmt.Sprint(got),
			fmt.Sprint(pairs))
	}
}

func TestChunkedBitmaps(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	addr := clitest.StartWithSchema(t, "vertices: [{name: user}, {name: note}, {name: tag, ids: string}]\n"+
		"edges: [{name: like, from: user, to: note}, {name: follow, from: user, to: tag}]")
	run := redisCommand(t, s, addr)
	const size = 32768
	rng := rand.New(rand.NewPCG(1, 2))
	users := []uint64{0, size - 1, size, 1<<32 + 5, 1<<64 - 2}
	for range 200 {
		users = append(users, rng.Uint64N(4*size))
	}
	var lines, likes []string
	for i, user := range users {
		lines = append(lines, fmt.Sprintf("SETBIT bm:like:post:%d:%d %d 1", i%3+1, user/size, user%size))
		likes = append(likes, fmt.Sprint(user, ">", i%3+1))
	}
	// The last two keys have no chunk number.
	s.Run(append(lines, "SETBIT bm:like:post:1:9 5 0", "SET bm:like:post:1:count 1", "SET bm:like:post:1: 1")...)
	keys := settings{"bitmap": "bm:like:post:{note}:{chunk}=user:like:note"}
	run("import", keys, "").Expect(t, clitest.ExitUsage, "chunk_size", "32768")
	run("import", keys.with(settings{"chunk_size": 1000}), "--policy skip").
		Expect(t, clitest.ExitFailed, "larger than 1000 bits")
	run("import", settings{"bitmap": "bm:{note}{chunk}=user:like:note", "chunk_size": 8}, "").
		Expect(t, clitest.ExitUsage, "separator")
	run("import", settings{"bitmap": "bm:{note}=user:like:note", "chunk_size": 8}, "").
		Expect(t, clitest.ExitUsage, "with {chunk}")
	keys["chunk_size"] = size
	run("import", keys, "--dry-run").Prints(t, 0, " like note:")
	wantEdges(t, addr, "like", nil)
	run("import", keys, "").Expect(t, 0)
	wantEdges(t, addr, "like", likes)
	run("verify", keys, "").Prints(t, 0, "no differences")

	s.Run("SETBIT bm:like:post:3:1 0 0", "SETBIT bm:like:post:4:131072 7 1",
		"SETBIT bm:like:post:4:562949953421312 0 1")
	likes[2] = fmt.Sprint(1<<32+7, ">4")
	run("verify", keys, "--full --repair --save-dir "+t.TempDir()).
		Prints(t, clitest.ExitPartial, "2 repaired, 0 left", "1 invalid")
	wantEdges(t, addr, "like", likes)

	// In these keys, the chunk number precedes an ID that contains digits. One chunk is so large that the
	// import reads it with several Redis commands.
	s.Run("SETBIT t:2:{go:1} 999999 1", "SETBIT t:0:{7} 3 1", "SETBIT t:x:{7} 4 1")
	keys = settings{"bitmap": "t:{chunk}:{{tag}}=user:follow:tag", "chunk_size": 1000000}
	run("import", keys, "").Expect(t, 0)
	wantEdges(t, addr, "follow", []string{"2999999>go:1", "3>7"})
	run("verify", keys, "").Prints(t, 0, "no differences")

	// A lookup cannot find this key, so its missing edge would appear to have been deleted from Redis.
	s.Run("SETBIT t:01:{7} 3 1")
	run("verify", keys, "--full").Expect(t, 2, `"t:01:{7}"`, "leading zeros")
}

func TestHashFieldsAsMetrics(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	addr := clitest.StartWithSchema(t, clitest.ClipSchema)
	run := redisCommand(t, s, addr)
	s.Run("HSET stats:1 viewnum 10 n:shares 2 title x views 99", "HSET stats:2 viewnum 20", "SET views:1 5")
	for metrics, message := range map[string]string{
		"viewnum=views": "as in views=viewnum", "views=veiwnum,shares=viewnum": `the field "veiwnum" of`,
		"views=": "METRIC=FIELD", "views=a,views=b": "only once", "views=a,shares=a": "only once",
	} {
		r := run("import", settings{"hash": "stats:{note}=note:" + metrics}, "")
		if r.Code == 0 || !strings.Contains(r.Stderr, message) {
			t.Errorf("%s: got the exit code %d and %s", metrics, r.Code, r.Stderr)
		}
	}
	run("import", settings{"hash": "stats:{user}=user:total=viewnum"}, "").
		Expect(t, clitest.ExitFailed, "computes user:total from the edges")
	run("import", settings{"counter": "views:{note}=note:views,shares"}, "").
		Expect(t, clitest.ExitUsage, "VERTEX:METRIC")
	run("import", settings{"set": "a:{user}=user:like:note"}, "--add a").
		Expect(t, clitest.ExitUsage, "only to counters")
	keys := settings{"hash": "stats:{note}=note:views=viewnum,shares=n:shares"}
	run("import", keys.with(settings{"counter": "views:{note}=note:views"}), "--add a").
		Expect(t, clitest.ExitUsage, "its own name")
	run("import", keys, "--dry-run").Prints(t, 0, "note:1 views = 10", "note:1 shares = 2")
	want := counterValues{}
	check := func(when string) {
		t.Helper()
		want.check(t, when, clitest.MustRun(t, "export", "counters", "--addr", addr))
	}
	check("before the import")

	run("import", keys, "").Prints(t, 0, "read 3 = created 3")
	want = counterValues{"note:1,views,": 10, "note:1,shares,": 2, "note:2,views,": 20}
	check("after the import")
	run("verify", keys, "--full").Prints(t, 0, "3 counters: no differences")
	s.Run("HINCRBY stats:2 viewnum 1")
	run("verify", keys, "--full").Prints(t, clitest.ExitFaults, "note:2 views  21      20")

	run("import", keys, "--add a").Prints(t, 0, "created 3")
	s.Run("HINCRBY stats:2 viewnum 1", "HSET stats:3 viewnum 4")
	run("import", keys, "--add a").Prints(t, 0, "created 1 + existing 3")
	run("import", settings{"counter": "views:{note}=note:views"}, "--add b").Prints(t, 0, "created 1")
	want = counterValues{"note:1,views,": 25, "note:1,shares,": 4, "note:2,views,": 41, "note:3,views,": 4}
	check("after the additions")
}

// checkCounterColumns imports and verifies the counter columns of a table.
func checkCounterColumns(t *testing.T, s *databaseServer) {
	addr, progress := clitest.StartWithSchema(t, clitest.ClipSchema), filepath.Join(t.TempDir(), "progress")
	want := counterValues{"note:0,views,": 0, "note:0,shares,": -1 << 63}
	rows := []string{"(0, 0, NULL, '-9223372036854775808', 0)"}
	for id := int64(1); id <= 250; id++ {
		rows = append(rows, fmt.Sprintf("(%d, %d, %d, '%d', %d)", id, id%100, id<<33, id, id%2))
		want[fmt.Sprintf("note:%d,views,", id)], want[fmt.Sprintf("note:%d,shares,", id)] = id<<33, id
	}
	s.exec("root", "shop",
		"CREATE TABLE notes (id BIGINT PRIMARY KEY, author BIGINT, viewnum BIGINT, sharenum VARCHAR(30), status INT)",
		"INSERT INTO notes VALUES "+strings.Join(rows, ","), "UPDATE notes SET sharenum = 'x' WHERE id = 100")
	notes := settings{"urls": s.url(s.account(), "shop"), "table": "notes", "vertex_type": "note"}
	columns := settings{
		"columns":        "metric:views=viewnum,vertex_id=id,metric:shares=sharenum",
		"ignore_columns": "author,status",
	}
	run := func(command string, source settings, flags string) clitest.Result {
		if command == "import" {
			flags += " --progress-file " + progress
		}
		return clitest.Run(migrateArgs(t, command, notes.with(source), addr, strings.Fields(flags)...)...)
	}
	check := func(when string) {
		t.Helper()
		want.check(t, when, clitest.MustRun(t, "export", "counters", "--addr", addr))
	}
	clitest.Run("migrate", "import", notes.without("vertex_type").with(settings{"columns": "vertex_id=id"}).file(t)).
		Expect(t, clitest.ExitUsage, "vertex_type is required")
	run("import", settings{"columns": "vertex_id=id"}, "").Expect(t, clitest.ExitUsage, "metric:views=view_count")
	run("import", settings{"columns": "vertex_id=id,metric:views=viewnum,time=id"}, "").
		Expect(t, clitest.ExitUsage, "for counters")
	run("import", columns.with(settings{"edge_type": "like"}), "").Expect(t, clitest.ExitUsage, "only to edges")
	run("import", settings{"columns": "vertex_id=id,metric:viewnum=viewnum"}, "").
		Expect(t, clitest.ExitFailed, `metric "viewnum"`,
			"as in metric:views=view_count")
	run("import", settings{"columns": "vertex_id=author,metric:views=viewnum"}, "").
		Expect(t, clitest.ExitFailed, "have the same author")
	run("verify", columns, "").Prints(t, clitest.ExitFaults, "501 counters: 500 differences")
	run("import", columns, "--dry-run --add a").Prints(t, 0, "note:1 views += 8589934592", "note:1 shares += 1")
	counterValues{}.check(t, "before the import", clitest.MustRun(t, "export", "counters", "--addr", addr))

	// The last complete batch ends between the two metrics of note 100.
	run("import", columns, "--batch 67").Expect(t, clitest.ExitFailed, `row 101: "x" is not a 64-bit integer`)
	s.exec("root", "shop", "UPDATE notes SET sharenum = '100' WHERE id = 100")
	run("import", columns, "--batch 67").Expect(t, 0, "resuming")
	check("after the import")
	run("verify", columns, "--full").Prints(t, 0, "502 counters: no differences")
	clitest.MustRun(t, "counter", "incr", "note:7", "shares", "--addr", addr)
	run("verify", columns, "--full").Prints(t, clitest.ExitFaults, "note:7 shares  7       8")

	// Only the selected rows need distinct IDs, and a second run adds only the rows that are new.
	byAuthor := settings{"columns": "vertex_id=author,metric:shares=id", "ignore_columns": "status,viewnum,sharenum"}
	run("import", byAuthor.with(settings{"where": "id>240"}), "--add a").Prints(t, 0, "created 10")
	run("import", byAuthor.with(settings{"where": "id>230"}), "--add a").Prints(t, 0, "created 10 + existing 10")
	want["note:7,shares,"]++
	for id := int64(231); id <= 250; id++ {
		want[fmt.Sprintf("note:%d,shares,", id%100)] += id
	}
	check("after the additions")
}

// Every user is at max_out_degree, so an edge can be added only after another one has been deleted.
func TestRepairInSeveralBatches(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const users, degree, changed = 102, 110, 50 // 10,200 edges differ
	s := clitest.StartRedis(t)
	addr := clitest.StartWithSchema(t, fmt.Sprintf("vertices: [{name: user}, {name: note}]\n"+
		"edges: [{name: like, from: user, to: note, max_out_degree: %d}]", degree))
	run, saved := redisCommand(t, s, addr), t.TempDir()
	fill := func(prefix string, firstNote int) (pairs []string) {
		var lines []string
		for i := range users * degree {
			lines = append(lines, fmt.Sprintf("SADD %s:%d %d", prefix, i/degree, firstNote+i%degree))
			pairs = append(pairs, fmt.Sprint(i/degree, ">", firstNote+i%degree))
		}
		s.Run(lines...)
		return pairs
	}
	before, after := fill("old", changed), fill("new", 0)
	fill("other", 1000)
	repair := func(prefix, flags string) clitest.Result {
		return run("verify", settings{"set": prefix + ":{user}=user:like:note"},
			"--full --repair --save-dir "+saved+flags)
	}
	run("import", settings{"set": "old:{user}=user:like:note"}, "").Expect(t, 0)
	repair("other", "").Expect(t, clitest.ExitNotChecked, "delete 11220 of Liana's 11220", "--trust-source")
	wantEdges(t, addr, "like", before)

	repair("new", "").Expect(t, clitest.ExitNotChecked, "delete 5100 of", "--trust-source")
	repair("new", " --trust-source").Prints(t, 0, "10200 differences, 10200 repaired, 0 left")
	wantEdges(t, addr, "like", after)
	files, _ := filepath.Glob(filepath.Join(saved, "*.csv"))
	var savedEdges int
	for _, name := range files {
		text, _ := os.ReadFile(name)
		savedEdges += strings.Count(string(text), "\n") - 1
	}
	if savedEdges != users*changed {
		t.Errorf("the repair saved %d edges, want %d", savedEdges, users*changed)
	}
}

// A dry run must recheck every batch of differences, or its plan would be incomplete.
func TestDryRunPlansAllRepairs(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	f, addr := clitest.StartFake(t)
	repair := redisArgs(t, "verify", s, addr, settings{"set": "likes:{user}=user:like:note"}, "--full", "--repair")

	const n = verify.MaxSuspects + 1
	s.AddMembers("likes:1", n)
	v := verifyJSON(t, clitest.ExitFaults, append(repair, "--dry-run")...)
	if *v.Plan != (verify.RepairPlan{Add: n}) || v.DifferenceCount != n || f.Size() != 0 {
		t.Errorf("got the plan %+v, %d differences and %d edges", v.Plan, v.DifferenceCount, f.Size())
	}
}
