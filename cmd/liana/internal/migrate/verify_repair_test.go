package migrate_test

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/cutover"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/migrationfile"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/verify"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
)

func TestRepairKeepsDataThatSourceLacks(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.Run("ZADD likers:1 100 5", "SADD likes:6 1 2", "SADD likes:007 1 2")
	f, addr := clitest.StartFake(t)
	keys := settings{
		"set":        "likes:{user}=user:like:note",
		"zset":       "likers:{note}=user:like:note",
		"allow_1970": true,
	}
	clitest.MustRun(t, redisArgs(t, "import", s, addr, keys)...)
	edge := func(src, dst uint64) *lianav1.Edge { return f.Edges[clitest.Key("like", src, dst)] }
	edge(5, 1).Time, edge(5, 1).Properties = 5e6, map[string]string{"device": "phone"}
	delete(f.Edges, clitest.Key("like", 6, 2))
	f.Put("like", 8, 1, 5e6, nil)
	repair := redisArgs(t, "verify", s, addr, keys, "--full", "--repair", "--save-dir", t.TempDir())
	if v := verifyJSON(t, 0, repair...); v.Repaired != 3 {
		t.Errorf("got %+v", v)
	}
	if e := edge(5, 1); e.GetTime() != 100e6 || e.GetProperties()["device"] != "phone" {
		t.Errorf("got %v, want the source's time and Liana's properties", e)
	}
	if e := edge(6, 2); cli.FormatTime(e.GetTime()) != "1970-01-02T00:00:00Z" {
		t.Errorf("edge restored from a set: got %v, want the default time", e)
	}
	if edge(8, 1) != nil {
		t.Error("an edge that is not in the source was not deleted")
	}

	// The scan reads likes:007 as ID 7, but the recheck looks up likes:7. The repair must keep these edges.
	samples := redisArgs(t, "verify", s, addr, keys, "--repair", "--save-dir", t.TempDir())
	v := verifyJSON(t, clitest.ExitFaults, samples...)
	if edge(7, 1) == nil || edge(7, 2) == nil || v.Differences[0].Source != "not found on recheck" {
		t.Errorf("edges of an id with leading zeros: %v %v, %+v", edge(7, 1), edge(7, 2), v)
	}

	// A Redis error must not be treated as a missing member.
	s.Run("DEL likes:6", "SET likes:6 x")
	r := clitest.Run(repair...)
	r.Expect(t, clitest.ExitNotChecked, "likes:6", "WRONGTYPE")
	if edge(6, 1) == nil || edge(6, 2) == nil {
		t.Error("edges were deleted because their key could not be read")
	}
}

// One mistyped pattern among several must not make a repair delete its edges.
func TestPatternThatMatchesNothingIsAnError(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.Run("SADD likes:a 1", "SADD likes:c:a x", "SADD friends:a b", "SET visits:a 5")
	n := clitest.StartNodeWith(t, func(c *node.Config) { c.Schema = clitest.WriteTempFile(t, mixedIDSchema) })
	addr := n.Info().GRPCAddr
	likes := []string{"likes:{user}=user:like:note", "likes:c:{user}=user:like:comment"}
	good := settings{"set": append(likes, "friends:{src}=user:friend:user"), "counter": "visits:{user}=user:visits"}
	run := redisCommand(t, s, addr)
	run("import", good, "").Expect(t, 0)
	before, repair := clitest.MustRun(t, "export", "edges", "--addr", addr), "--full --repair --save-dir "+t.TempDir()
	check := func(source settings, want string) {
		t.Helper()
		run("import", source, "--policy skip").Expect(t, clitest.ExitFailed, want)
		run("verify", source, "").Expect(t, clitest.ExitNotChecked, want)
		run("verify", source, repair).Expect(t, clitest.ExitNotChecked, want)
	}
	check(good.with(settings{"set": append(likes, "freinds:{src}=user:friend:user")}),
		`set: "freinds:{src}=user:friend:user" matches nothing`)
	check(good.with(settings{"counter": "vists:{user}=user:visits"}),
		`counter: "vists:{user}=user:visits" matches nothing`)
	check(good.with(settings{"set": likes, "zset": "friends:{src}=user:friend:user"}), "none is valid")
	s.Run("DEL likes:a") // The remaining key with this prefix belongs to the longer pattern.
	check(good, `set: "likes:{user}=user:like:note" matches nothing`)
	if after := clitest.MustRun(t, "export", "edges", "--addr", addr); after != before {
		t.Errorf("got edges:\n%s\nwant:\n%s", after, before)
	}
	s.Run("SADD likes:a 2")
	r := run("verify", good, repair+" --trust-source")
	if r.Code != 0 || !strings.HasSuffix(r.Stdout, ": 2 differences, 2 repaired, 0 left\n") {
		t.Errorf("exit code %d: %s%s", r.Code, r.Stdout, r.Stderr)
	}
}

// If the source lacks nearly all of Liana's edges, it is probably the wrong source.
func TestRepairAbortsOnTooManyDifferences(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.Run("SADD likes:1 1")
	f, addr := clitest.StartFake(t)
	for i := range uint64(verify.MaxSuspects + 1) {
		f.Put("like", i+2, 1, 5e6, nil)
	}
	r := clitest.Run(redisArgs(t, "verify", s, addr, settings{"set": "likes:{user}=user:like:note"},
		"--full", "--repair", "--save-dir", t.TempDir())...)
	r.Expect(t, clitest.ExitNotChecked, "nothing was repaired", "delete 10001 of")
	if got := f.Size(); got != verify.MaxSuspects+1 {
		t.Errorf("got %d edges, want %d", got, verify.MaxSuspects+1)
	}
}

// A wrong unit or time zone makes every edge differ.
func TestRepairRefusesToOverwriteManyEdges(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	f, addr := clitest.StartFake(t)
	for note := range uint64(11) {
		s.Run(fmt.Sprint("ZADD likes:1 1700000000 ", note))
		f.Put("like", 1, note, 1_700_003_600e6, nil)
	}

	repair := redisArgs(t, "verify", s, addr, settings{"zset": "likes:{user}=user:like:note"},
		"--full", "--repair", "--save-dir", t.TempDir())
	clitest.Run(repair...).Expect(t, clitest.ExitNotChecked, "overwrite 11 of", "--trust-source")
	clitest.Run(append(repair, "--trust-source")...).Prints(t, 0, "11 repaired")
}

// No lookup finds the key likes:007, so a recheck would see the edge on neither side.
func TestVerifyReportsMissingEdgeThatCannotBeLookedUp(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	m.source.Run("SADD likes:a 007")
	clitest.Run(m.repairArgs()...).Prints(t, clitest.ExitFaults, "user:a like note:7", "import again")

	clitest.MustRun(t, m.args("import")...)
	clitest.Run(m.repairArgs()...).Prints(t, 0, "no differences")
}

func TestVerifyComparesHiddenEdges(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	m.run("vertex hide note:1 --wait")
	clitest.Run(m.args("verify")...).Prints(t, clitest.ExitPartial, "not compared: 1 edge")
	clitest.Run(m.repairArgs()...).Prints(t, 0, "4 source edges with 4 Liana edges: no differences")

	m.source.Run("SREM likes:a 1", "SADD likes:b 1")
	clitest.Run(m.repairArgs()...).Prints(t, clitest.ExitFaults,
		"user:a like note:1", "user:b like note:1", "not repaired: 2 edges of hidden vertices")

	m.run("vertex unhide note:1 --wait")
	clitest.Run(m.repairArgs()...).Prints(t, 0, "2 repaired")
}

// The scan sees a row that Liana lacks. The application then copies it, deletes it, and fails to copy the deletion.
func TestRepairDeletesEdgeWhoseRowIsDeletedAfterScan(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	m.source.Run("SADD likes:a 5")

	report, err := verifyWithHook(t, m.repairArgs(), func() {
		m.run("edge add user:a like note:5")
		m.source.Run("SREM likes:a 5")
	})
	if err != nil || report.Repaired != 1 || report.DifferenceCount != 0 {
		t.Errorf("got %+v and the error %v, want one repair", report, err)
	}
	wantEdges(t, m.addr, "like", []string{"a>1", "a>2", "a>3", "a>4"})
}

// writeHook calls a function before each batch of writes.
type writeHook struct {
	lianav1.GraphClient
	before func()
}

func (h writeHook) MutateEdges(
	ctx context.Context, req *lianav1.MutateEdgesRequest, opts ...grpc.CallOption,
) (*lianav1.MutateEdgesResponse, error) {
	h.before()
	return h.GraphClient.MutateEdges(ctx, req, opts...)
}

// The application writes to both databases after the repair has read them, and before it writes.
func TestRepairIsSafeBesideWrites(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	m.source.Run("SREM likes:a 1", "SADD likes:a 5")

	report, err := m.repairWithHook(sync.OnceFunc(func() {
		m.source.Run("SADD likes:a 1", "SREM likes:a 5")
		m.run("edge update user:a like note:1 --time now")
		m.run("edge delete user:a like note:5") // This changes nothing, so no condition can notice it.
	}))
	if err != nil || report.DifferenceCount != 0 {
		t.Errorf("got %+v and the error %v, want no remaining difference", report, err)
	}
	wantEdges(t, m.addr, "like", []string{"a>1", "a>2", "a>3", "a>4"})

	// The like of note 1 must never have been gone.
	changes := m.run("watch --start oldest --until-caught-up --vertex note:1 -o json")
	if strings.Contains(changes, "EDGE_DELETED") {
		t.Errorf("the repair deleted an edge that the application had just written:\n%s", changes)
	}
}

// exportHook calls a function when an export has taken its snapshot.
type exportHook struct {
	lianav1.AdminClient
	after func()
}

func (h exportHook) ExportEdges(
	ctx context.Context, req *lianav1.ExportEdgesRequest, opts ...grpc.CallOption,
) (lianav1.Admin_ExportEdgesClient, error) {
	stream, err := h.AdminClient.ExportEdges(ctx, req, opts...)
	return hookedExport{stream, sync.OnceFunc(h.after)}, err
}

type hookedExport struct {
	lianav1.Admin_ExportEdgesClient
	after func()
}

func (h hookedExport) Recv() (*lianav1.ExportEdgesResponse, error) {
	resp, err := h.Admin_ExportEdgesClient.Recv()
	if resp.GetPacked() != nil {
		h.after()
	}
	return resp, err
}

// An application writes to both databases between the scan of Liana and that of the source. Its writes are not
// differences, and do not count toward the limits of a repair.
func TestVerifyRechecksAllConcurrentWrites(t *testing.T) {
	t.Parallel()
	const keys, writes, deletes = "likers:{note}=user:like:note", verify.MaxSuspects + 500, 50
	s, addr := clitest.StartRedis(t), clitest.StartWithSchema(t, migrationSchema)
	s.Run("SADD likers:1 1")
	s.AddMembers("likers:3", deletes)
	importArgs := redisArgs(t, "import", s, addr, settings{"set": keys})
	clitest.MustRun(t, importArgs...)
	clitest.MustRun(t, "edge", "add", "user:1", "like", "note:4", "--addr", addr)

	source := openSource(t, importArgs[2])

	env := &cli.Env{Console: cli.Console{Stderr: t.Output()}, Conn: cli.Conn{Addr: addr, Timeout: time.Minute}}
	defer env.Conn.Close()
	target := datasource.NewTarget(env)
	target.Admin = exportHook{target.Admin, func() {
		s.Run("DEL likers:3")
		clitest.MustRun(t, "vertex", "delete", "note:3", "--wait", "--yes", "--addr", addr)
		s.AddMembers("likers:2", writes)
		clitest.MustRun(t, importArgs...)
	}}
	opts := verify.Options{Full: true, Repair: true, Duplicates: "first", SaveDir: t.TempDir()}
	report, err := verify.Run(t.Context(), source, target, opts, env.Console)
	if err != nil || report.DifferenceCount != 0 || report.Repaired != 1 || report.Resolved != writes+deletes {
		t.Errorf("got %+v and the error %v, want 1 repair and %d resolved differences", report, err, writes+deletes)
	}
}

// A repair must not delete an edge just because its source row is invalid.
func TestRepairKeepsEdgesOfRowsThatAreRejected(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.Run("ZADD likers:1 100 5 0 6 99999999999 7")
	f, addr := clitest.StartFake(t)
	keys := settings{"zset": "likers:{note}=user:like:note", "allow_1970": true}
	for user := uint64(5); user <= 8; user++ {
		f.Put("like", user, 1, 100e6, nil)
	}
	v := verifyJSON(t, clitest.ExitFaults,
		redisArgs(t, "verify", s, addr, keys, "--full", "--repair", "--save-dir", t.TempDir())...)
	for user := uint64(5); user <= 7; user++ {
		if f.Edges[clitest.Key("like", user, 1)] == nil {
			t.Errorf("the like of user %d exists in Redis but was deleted: %+v", user, v)
		}
	}
	if f.Edges[clitest.Key("like", 8, 1)] != nil {
		t.Error("an edge that is not in the source was not deleted")
	}
}

// A repair neither re-adds the edges of hidden or otherwise inactive vertices nor counts them toward its limit.
func TestRepairSkipsInactiveVertices(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.AddMembers("likers:1", verify.MaxSuspects+1)
	s.Run("SADD likers:2 1 2 3 4")
	f, addr := clitest.StartFake(t)
	f.Mu.Lock()
	f.States = map[string]lianav1.VertexState{
		"note:1": lianav1.VertexState_VERTEX_HIDDEN, "user:1": lianav1.VertexState_VERTEX_HIDING,
		"user:2": lianav1.VertexState_VERTEX_UNHIDING, "user:3": lianav1.VertexState_VERTEX_DELETING,
	}
	f.Mu.Unlock()
	verifyArgs := redisArgs(t, "verify", s, addr, settings{"set": "likers:{note}=user:like:note"})
	v := verifyJSON(t, clitest.ExitPartial, append(verifyArgs, "--full", "--repair")...)
	if v.Skipped != verify.MaxSuspects+4 || v.Repaired != 1 || f.Size() != 1 {
		t.Errorf("got %+v and %d edges", v, f.Size())
	}
	v = verifyJSON(t, clitest.ExitPartial, append(verifyArgs, "--samples", "60")...)
	if v.Skipped == 0 || v.Counts != 1 {
		t.Errorf("sampled: got %+v", v)
	}
}

// A mistyped pattern can match the right keys and still yield the wrong edges.
func TestRepairRefusesUnrelatedSource(t *testing.T) {
	t.Parallel()
	s := clitest.StartRedis(t)
	s.Run("SADD fav:1 11 12", "SADD fav:2 11 13", "SADD few:1 11", "SADD likes:1 1 2 3 4 5 6 7 8 9")
	for ids, c := range map[string]struct{ pattern, row string }{
		"string": {"fav{user}", "user::1 favorite note:11"}, "integer": {"fav:{note}", "user:11 favorite note:1"},
	} {
		t.Run(ids, func(t *testing.T) {
			t.Parallel()
			addr := clitest.StartWithSchema(t, "vertices: [{name: user, ids: "+ids+"}, {name: note}]\n"+
				"edges: [{name: like, from: user, to: note}, {name: favorite, from: user, to: note}]")
			run := func(command, pattern, flags string) clitest.Result {
				// The correct likes must not hide the wrong favorites.
				patterns := []string{"likes:{user}=user:like:note", pattern + "=user:favorite:note"}
				return redisCommand(t, s, addr)(command, settings{"set": patterns}, flags)
			}
			run("import", "fav:{user}", "").Expect(t, 0)
			before, repair := storedEdges(t, addr, "favorite"), "--repair --save-dir "+t.TempDir()
			run("verify", c.pattern, repair+" --full").
				Expect(t, clitest.ExitNotChecked, "delete 4 of Liana's 4 favorite edges", "--trust-source", c.row,
					"user:1 favorite note:11")
			run("verify", c.pattern, repair).
				Expect(t, clitest.ExitNotChecked, "Liana has none of the", "--trust-source")
			run("verify", "few:{user}", repair+" --full").Expect(t, clitest.ExitNotChecked,
				"delete 3 of Liana's 4 favorite edges")
			run("verify", "few:{user}", repair+" --full --dry-run").Expect(t, clitest.ExitFaults, "--trust-source")
			if after := storedEdges(t, addr, "favorite"); after != before {
				t.Fatalf("got edges %s, want %s", after, before)
			}
			run("verify", "few:{user}", repair+" --full --trust-source").Expect(t, 0)
			if got, want := storedEdges(t, addr, "favorite"), "1>11@1970-01-02T00:00:00"; got != want {
				t.Errorf("got edges %s, want %s", got, want)
			}
		})
	}
}

// redisMigration is a node that has imported the likes in a Redis server.
type redisMigration struct {
	*testing.T
	source *clitest.RedisServer
	addr   string
}

func startRedisMigration(t *testing.T) *redisMigration {
	m := &redisMigration{T: t, source: clitest.StartRedis(t), addr: clitest.StartWithSchema(t, migrationSchema)}
	m.source.Run("SADD likes:a 1 2 3 4")
	clitest.MustRun(t, m.args("import")...)
	return m
}

func (m *redisMigration) args(command string, more ...string) []string {
	return redisArgs(m.T, command, m.source, m.addr, settings{"set": "likes:{user}=user:like:note"}, more...)
}

func (m *redisMigration) repairArgs() []string {
	return m.args("verify", "--full", "--repair", "--save-dir", m.TempDir())
}

func (m *redisMigration) run(line string) string {
	m.Helper()
	return clitest.MustRun(m, append(strings.Fields(line), "--addr", m.addr)...)
}

// repairWithHook runs a full repair, and calls beforeWrite before each of its writes.
func (m *redisMigration) repairWithHook(beforeWrite func()) (verify.Report, error) {
	args := m.args("verify")
	env := &cli.Env{Console: cli.Console{Stderr: m.Output()}, Conn: cli.Conn{Addr: m.addr, Timeout: time.Minute}}
	defer env.Conn.Close()

	sources, err := migrationfile.Load(args[2])
	if err != nil {
		m.Fatal(err)
	}

	target, err := cutover.GuardedTarget(m.Context(), env, "test", sources[0].Contents())
	if err != nil {
		m.Fatal(err)
	}
	target.Graph = writeHook{target.Graph, beforeWrite}
	opts := verify.Options{Full: true, Repair: true, SaveDir: m.TempDir()}
	return verify.Run(m.Context(), openSource(m, args[2]), target, opts, env.Console)
}

func TestRepairFromAnotherDatabaseIsAnImport(t *testing.T) {
	t.Parallel()
	source, s := clitest.StartRedis(t), clitest.StartNode(t, "")
	source.Run("SADD likers:7 1")
	clitest.MustRun(t, redisArgs(t, "import", source, s.Addr, settings{"set": "likers:{note}=user:like:note"})...)
	source.Run("SADD likers:7 2 3")
	source.Run("SREM likers:7 1")
	clitest.MustRun(t, redisArgs(t, "verify", source, s.Addr, settings{"set": "likers:{note}=user:like:note"},
		"--full", "--repair", "--trust-source", "--save-dir", t.TempDir())...)

	want := map[string]int{"IMPORT EDGE_ADDED": 3, "IMPORT EDGE_DELETED": 1}
	if got := clitest.CountCauses(s, "--start oldest"); !maps.Equal(got, want) {
		t.Errorf("got the changes %v, want %v", got, want)
	}
}
