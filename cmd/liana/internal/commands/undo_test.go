package commands

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/undo"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/sink/sinktest"
)

const undoSchema = `
vertices:
  - {name: user, ids: string, metrics: [{name: visits}]}
  - {name: note, metrics: [{name: views}]}
edges:
  - {name: like, from: user, to: [note, user], labels: one}
  - {name: friend, from: user, to: user, symmetric: true}
  - {name: follow, from: user, to: user, conflicts: {by_time: 7d}}
`

// modelKey returns the key of an edge. The smaller vertex of a friendship comes first.
func modelKey(src, edgeType, dst string) sinktest.EdgeKey {
	if edgeType == "friend" && src > dst {
		src, dst = dst, src
	}
	return sinktest.EdgeKey{Src: src, Type: edgeType, Dst: dst}
}

// exportedData returns all edges and counters of a cluster.
func exportedData(s *lianadProcess) sinktest.Data {
	s.t.Helper()
	data, name := sinktest.NewData(), func(v *lianav1.Vertex) string { return v.Type + ":" + v.Id }
	for line := range strings.Lines(s.retry("export edges --format jsonl")) {
		e := new(lianav1.Edge)
		if err := protojson.Unmarshal([]byte(line), e); err != nil {
			s.t.Fatal(err)
		}
		data.Edges[modelKey(name(e.Src), e.Type, name(e.Dst))] = sinktest.Edge{
			Time: e.Time, Properties: e.Properties, Labels: e.Labels, ExpireAt: e.ExpireAt,
		}
	}
	for line := range strings.Lines(s.retry("export counters --format jsonl")) {
		c := new(lianav1.ExportedCounter)
		if err := protojson.Unmarshal([]byte(line), c); err != nil {
			s.t.Fatal(err)
		}
		data.Counters[name(c.Vertex)+" "+c.Metric] = c.Value
	}
	return data
}

// mistakePeriod returns the two times that "vertex jobs --finished" prints for the last job of a vertex.
func mistakePeriod(s *lianadProcess, vertex string) (after, until string) {
	s.t.Helper()
	eventually(s.t, "the job is listed as finished", func() bool {
		for line := range strings.Lines(s.retry("vertex jobs --finished")) {
			if f := strings.Fields(line); slices.Contains(f, vertex) {
				after, until = f[0], f[1]
				return true
			}
		}
		return false
	})
	return after, until
}

// undoModel writes random edges, most of them to or from user:star, and predicts the result.
type undoModel struct {
	s     *lianadProcess
	rng   *rand.Rand
	edges map[sinktest.EdgeKey]sinktest.Edge
	// lost holds the edges that the mistake deleted, until a user changes them.
	lost map[sinktest.EdgeKey]sinktest.Edge
}

func newUndoModel(s *lianadProcess) *undoModel {
	return &undoModel{s: s, rng: rand.New(rand.NewPCG(1, 2)), edges: map[sinktest.EdgeKey]sinktest.Edge{}}
}

func (m *undoModel) write(n int) {
	m.s.t.Helper()
	conn := m.s.dial()
	for range n {
		src := []string{"star", "star", "star", "other"}[m.rng.IntN(4)]
		dst := fmt.Sprint([]string{"a", "z"}[m.rng.IntN(2)], m.rng.IntN(12))
		if m.rng.IntN(2) == 0 {
			src, dst = dst, src
		}
		w := &lianav1.Mutation{
			Op: lianav1.MutationOp_DELETE, Type: []string{"like", "friend", "follow"}[m.rng.IntN(3)],
			SrcId: src, DstId: dst, DstType: "user",
		}
		key := modelKey("user:"+src, w.Type, "user:"+dst)
		_, changes := m.edges[key]
		delete(m.edges, key)
		if m.rng.IntN(5) < 3 {
			changes, w.Op, w.Time = true, lianav1.MutationOp_UPSERT, time.Now().UnixMicro()
			w.Properties = map[string]string{"n": fmt.Sprint(m.rng.Int())}
			w.ExpireAt = m.rng.Int64N(2) * (w.Time + 24*time.Hour.Microseconds())
			if w.Type == "like" {
				w.Labels = []string{fmt.Sprint("emoji", m.rng.IntN(3))}
			}
			m.edges[key] = sinktest.Edge{Time: w.Time, Properties: w.Properties, Labels: w.Labels, ExpireAt: w.ExpireAt}
		}
		if changes || w.Type == "follow" { // That type also remembers a delete of a missing edge.
			delete(m.lost, key)
		}
		resp, err := lianav1.NewGraphClient(conn).MutateEdges(m.s.t.Context(),
			&lianav1.MutateEdgesRequest{Mutations: []*lianav1.Mutation{w}}, grpc.WaitForReady(true))
		if err != nil || len(resp.Errors) > 0 {
			m.s.t.Fatalf("%v: %v, %v", w, resp, err)
		}
	}
}

// lose moves the edges that the mistake has deleted to m.lost.
func (m *undoModel) lose(deleted func(sinktest.EdgeKey) bool) {
	m.lost = maps.Clone(m.edges)
	maps.DeleteFunc(m.lost, func(key sinktest.EdgeKey, _ sinktest.Edge) bool { return !deleted(key) })
	maps.DeleteFunc(m.edges, func(key sinktest.EdgeKey, _ sinktest.Edge) bool { return deleted(key) })
}

// deleteStar deletes user:star and returns the period of that mistake.
func (m *undoModel) deleteStar() (after, until string) {
	m.s.run("vertex delete user:star --wait")
	after, until = mistakePeriod(m.s, "user:star")
	m.lose(func(key sinktest.EdgeKey) bool { return key.Src == "user:star" || key.Dst == "user:star" })
	end, _ := time.Parse(time.RFC3339Nano, until)
	for key, e := range m.lost {
		if key.Type == "follow" {
			e.Time = end.UnixMicro() + 1
			m.lost[key] = e
		}
	}
	return after, until
}

// recover runs an import, which must add exactly the lost edges.
func (m *undoModel) recover(line string) {
	m.s.t.Helper()
	if got, want := m.s.run(line), fmt.Sprintf("recovered %d,", len(m.lost)); !strings.HasPrefix(got, want) {
		m.s.t.Errorf("got %q, want %q", got, want)
	}
	maps.Copy(m.edges, m.lost)
	clear(m.lost)
	m.check()
}

func (m *undoModel) check() {
	m.s.t.Helper()
	if err := (sinktest.Data{Edges: exportedData(m.s).Edges}).Equal(sinktest.Data{Edges: m.edges}); err != nil {
		m.s.t.Fatal(err)
	}
}

func TestRecoveredVertexMatchesModel(t *testing.T) {
	t.Parallel()
	s := startLianad(t, "--schema", writeTempFile(t, undoSchema))
	s.awaitReady()
	m, file := newUndoModel(s), filepath.Join(t.TempDir(), "star.jsonl")
	m.write(300)
	s.run("export edges --vertex user:star --output " + file)
	m.write(60) // Only the change log has these writes.
	after, until := m.deleteStar()
	m.write(60)
	s.run("cluster split 0")
	s.kill()
	s.start()
	s.retry("check")
	m.write(60)

	line := fmt.Sprintf("import recovered %s --vertex user:star --after %s --until %s", file, after, until)
	s.run(line + " --dry-run")
	m.check()
	if len(m.lost) < 10 {
		t.Fatalf("only %d edges are lost", len(m.lost))
	}
	m.recover(line)
	m.write(100)
	m.recover(line)
	s.run("check")
}

func TestRecoveredTypesMatchModel(t *testing.T) {
	t.Parallel()
	schema := writeTempFile(t, undoSchema)
	s := startLianad(t, "--schema", schema)
	s.awaitReady()
	m, dir := newUndoModel(s), t.TempDir()
	m.write(200)
	s.run("counter set user:star visits 7")
	s.run("counter set note:1 views 100")
	s.run("export edges --vertex-type user --output " + dir + "/edges.jsonl")
	s.run("export counters --vertex-type user --output " + dir + "/counters.csv")
	at := cli.FormatTime(time.Now().UnixMicro())
	s.run("schema put --yes " + writeTempFile(t,
		"vertices: [{name: note, metrics: [{name: views}]}]\nedges: [{name: cites, from: note, to: note}]"))
	m.lose(func(sinktest.EdgeKey) bool { return true })

	line := fmt.Sprintf("import recovered %s/edges.jsonl --after %s --until %[2]s --vertex-type user", dir, at)
	liana(strings.Fields("--addr "+s.addr+" "+line)...).expect(t, exitUsage, `no vertex type "user"`)
	s.run("schema put --yes " + schema)
	m.write(100)
	s.run("counter incr user:star visits 2")
	for range 2 {
		m.recover(line)
		s.run("import counters " + dir + "/counters.csv --add undo")
		want := map[string]int64{"user:star visits": 9, "note:1 views": 100}
		if got := exportedData(s).Counters; !maps.Equal(got, want) {
			t.Errorf("got the counters %v, want %v", got, want)
		}
		m.write(50)
	}
}

// racingGraph calls before ahead of the first batch of writes.
type racingGraph struct {
	lianav1.GraphClient
	before func()
}

func (g *racingGraph) MutateEdges(
	ctx context.Context, req *lianav1.MutateEdgesRequest, opts ...grpc.CallOption,
) (*lianav1.MutateEdgesResponse, error) {
	g.before()
	g.before = func() {}
	return g.GraphClient.MutateEdges(ctx, req, opts...)
}

func TestRecoveryKeepsConcurrentWrites(t *testing.T) {
	t.Parallel()
	s := startLianad(t)
	const likes = 2500 // The import needs several batches.
	var rows strings.Builder
	for user := range likes {
		fmt.Fprintf(&rows, "%d,7,1700000000\n", user)
	}
	s.run("import edges --type like --from user --to note --columns src,dst,time_s " + writeTempFile(t, rows.String()))
	want, file := exportedData(s), s.run("export edges --vertex note:7 --format jsonl")
	after := time.Now().UnixMicro()
	s.run("edge clear note:7 like --in --wait")
	until := time.Now().UnixMicro()

	var log strings.Builder
	conn := s.dial()
	got, err := undo.Import(t.Context(), strings.NewReader(file), undo.Options{
		Admin: lianav1.NewAdminClient(conn), Changes: lianav1.NewChangesClient(conn),
		Console: cli.Console{Stderr: &log}, EdgeType: "like", After: after, Until: until,
		Graph: &racingGraph{lianav1.NewGraphClient(conn), func() {
			for _, user := range []int{1, 2, likes - 1, likes - 2} {
				s.run(fmt.Sprintf("edge add user:%d like note:7 --time 1750000000000ms --prop k=v", user))
				key := modelKey(fmt.Sprint("user:", user), "like", "note:7")
				want.Edges[key] = sinktest.Edge{Time: 1_750_000_000_000_000, Properties: map[string]string{"k": "v"}}
				if user%2 == 0 {
					s.run(fmt.Sprintf("edge delete user:%d like note:7", user))
					delete(want.Edges, key)
				}
			}
		}},
	})
	if err != nil || got != (undo.Summary{Recovered: likes - 4, Skipped: 4}) {
		t.Errorf("got %+v, %v", got, err)
	}
	if text := log.String(); strings.Count(text, "deleting it again") != 1 || !strings.Contains(text, "user:2 like") {
		t.Errorf("the import must report only user 2, but printed:\n%s", text)
	}
	if err := exportedData(s).Equal(want); err != nil {
		t.Error(err)
	}
}

func TestRecoveryReportsBadInput(t *testing.T) {
	t.Parallel()
	s := startLianad(t)
	s.run("edge add user:1 like note:7")
	s.run("edge add user:2 like note:7")
	file := filepath.Join(t.TempDir(), "note.jsonl")
	s.run("export edges --vertex note:007 --output " + file)
	s.run("vertex delete note:7 --wait")
	after, until := mistakePeriod(s, "note:7")
	run := func(flags string) result {
		return liana(strings.Fields(
			fmt.Sprintf("--addr %s import recovered --after %s --until %s %s", s.addr, after, until, flags))...)
	}
	run(file).expect(t, exitUsage, "vertex-type")
	liana("import", "recovered", file, "--vertex", "note:7").expect(t, exitUsage, `required flag(s) "after", "until"`)
	run(file+" --vertex note:7 --until +1h").expect(t, exitUsage, "--until")
	run(file+" --vertex note:7 --until -1h").expect(t, exitUsage, "--until")
	run(file+" --type love").expect(t, exitUsage, `no edge type "love"`)
	run(file+" --vertex note:8").expect(t, exitFailed, "line 1", "not among the selected edges")
	run(writeTempFile(t, "src,type,dst\n")+" --vertex note:7").expect(t, exitFailed, "line 1", "jsonl")
	if edges := exportedData(s).Edges; len(edges) > 0 {
		t.Errorf("a failed import wrote %v", edges)
	}

	s.run("vertex hide user:2 --wait")
	run(file+" --vertex note:7").expect(t, exitPartial, "user:2 like note:7", "hidden")
	s.run("vertex restore user:2 --wait")
	if r := run(file + " --vertex note:007"); r.stdout != "recovered 1, skipped 1, rejected 0\n" {
		t.Errorf("got %+v", r)
	}
}

// startArchiver runs the change archiver in a process until the test ends.
func startArchiver(t *testing.T, addr, location string) (stop func()) {
	return startCommand(t, "--addr", addr, "backup", "run", location, "--interval", "200ms")
}

// awaitArchive waits until the newest backup can be restored to the given time.
func awaitArchive(t *testing.T, location string, at time.Time) {
	t.Helper()
	eventually(t, "the archive has caught up", func() bool {
		backups := listBackups(t, location)
		return backups[len(backups)-1].RecoverableTo.After(at)
	})
}

func TestRecoveryNeedsCompleteHistory(t *testing.T) {
	t.Parallel()
	config := filepath.Join(t.TempDir(), "liana.yaml")
	const shortLog = "storage: {change_log_entries: 4000, change_log_unread_bytes: 0}"
	if err := os.WriteFile(config, []byte(shortLog), 0o600); err != nil {
		t.Fatal(err)
	}
	s := startLianad(t, "--schema", writeTempFile(t, undoSchema), "--config", config, "--shards", "2")
	s.awaitReady()
	m, file, location := newUndoModel(s), filepath.Join(t.TempDir(), "star.jsonl"), t.TempDir()
	m.write(200)
	s.run("backup create " + location)
	stopArchiver := startArchiver(t, s.addr, location)
	s.run("export edges --vertex user:star --output " + file)
	after, until := m.deleteStar()
	m.write(60)
	s.run("cluster split 0")
	m.write(30)

	line := fmt.Sprintf("import recovered %s --vertex user:star --after %s --until %s", file, after, until)
	refused := func(flags string) bool {
		r := liana(strings.Fields("--addr " + s.addr + " " + line + flags)...)
		return r.code == exitFailed && strings.Contains(r.stderr, "nothing was imported")
	}
	liana(strings.Fields("--addr "+s.addr+" "+line+" --after 2020 --archive "+location)...).
		expect(t, exitFailed, "2020-01-01T00:00:00Z is not in a recoverable range")
	// flood makes other changes, fewer than a change log holds.
	flood := func() {
		request := new(lianav1.IncrByBatchRequest)
		for id := range 3000 {
			ref := &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: "note", Id: fmt.Sprint(id)}, Metric: "views"}
			request.Increments = append(request.Increments, &lianav1.Increment{Counter: ref, Delta: 1})
		}
		if _, err := lianav1.NewCountersClient(s.dial()).IncrByBatch(t.Context(), request); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "the change log no longer reaches the mistake", func() bool {
		flood()
		awaitArchive(t, location, time.Now())
		return refused(" --dry-run")
	})
	if !refused("") {
		t.Error("the import did not refuse")
	}
	m.check()

	awaitArchive(t, location, time.Now())
	stopArchiver()
	m.write(30) // Only the change log has these writes.
	m.recover(line + " --archive " + location)

	eventually(t, "the change log no longer reaches the archive", func() bool {
		flood()
		return refused(" --dry-run --archive " + location)
	})
}

// The period of a mistake can also contain deletes that must remain.
func TestRecoveryTellsJobsFromClients(t *testing.T) {
	t.Parallel()
	s := startLianad(t)
	for user := range 3 {
		s.run(fmt.Sprintf("edge add user:%d like note:7", user))
	}
	file := filepath.Join(t.TempDir(), "note.jsonl")
	s.run("export edges --vertex note:7 --output " + file)
	after := time.Now().UnixMicro()
	s.run("edge delete user:0 like note:7")
	s.run("vertex delete note:7 --wait")
	line := fmt.Sprintf("--addr %s import recovered %s --vertex note:7 --after %d --until %d",
		s.addr, file, after, time.Now().UnixMicro())

	r := liana(strings.Fields(line + " --by-client --dry-run")...)
	if !strings.HasPrefix(r.stdout, "recovered 1, skipped 2") || !strings.Contains(r.stderr, "2 other deletes") {
		t.Errorf("with --by-client, got %+v", r)
	}
	r = liana(strings.Fields(line)...)
	edges := exportedData(s).Edges
	_, revived := edges[likeKey(0, 7)]
	if revived || len(edges) != 2 || !strings.Contains(r.stderr, "1 other deletes") {
		t.Errorf("got %+v and the edges %v, want those of users 1 and 2", r, edges)
	}
}

// The change log reports the hiding of an edge as a delete, and does not report the delete of a hidden edge.
func TestRecoveryOfHiddenVertex(t *testing.T) {
	t.Parallel()
	s := startLianad(t, "--schema", writeTempFile(t, undoSchema))
	s.awaitReady()
	m, file := newUndoModel(s), filepath.Join(t.TempDir(), "star.jsonl")
	m.write(100)
	s.run("export edges --vertex user:star --output " + file)
	s.run("vertex hide user:star --wait")
	after, until := m.deleteStar()
	m.write(30)
	line := fmt.Sprintf("import recovered %s --vertex user:star --after %s --until %s", file, after, until)
	m.recover(line)
	m.recover(line)
}
