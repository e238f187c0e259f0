package backup_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	backupcmd "github.com/lianadb/liana/cmd/liana/internal/backup"
	"github.com/lianadb/liana/cmd/liana/internal/backup/undo"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/backup"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/sink/sinktest"
)

const undoSchema = `
vertices:
  - {name: user, ids: string, metrics: [{name: visits}]}
  - {name: note, metrics: [{name: views}]}
edges:
  - {name: like, from: user, to: [note, user], labels: one, inverse: liked_by}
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
func exportedData(s clitest.Endpoint) sinktest.Data {
	s.T.Helper()
	data, name := sinktest.NewData(), func(v *lianav1.Vertex) string { return v.Type + ":" + v.Id }
	for line := range strings.Lines(s.Retry("export edges --file-format jsonl --hidden omit")) {
		e := new(lianav1.Edge)
		if err := protojson.Unmarshal([]byte(line), e); err != nil {
			s.T.Fatal(err)
		}
		data.Edges[modelKey(name(e.Src), e.Type, name(e.Dst))] = sinktest.Edge{
			Time: e.Time, Properties: e.Properties, Labels: e.Labels, ExpireAt: e.ExpireAt,
		}
	}
	for line := range strings.Lines(s.Retry("export counters --file-format jsonl")) {
		c := new(lianav1.ExportedCounter)
		if err := protojson.Unmarshal([]byte(line), c); err != nil {
			s.T.Fatal(err)
		}
		data.Counters[name(c.Vertex)+" "+c.Metric] = c.Value
	}
	return data
}

// jobEnd returns the end time that "jobs --finished" prints for the last job of a vertex.
func jobEnd(s clitest.Endpoint, vertex string) (until string) {
	s.T.Helper()
	clitest.Poll.Until(s.T, "the job is listed as finished", func() bool {
		for line := range strings.Lines(s.Retry("jobs --finished")) {
			if f := strings.Fields(line); slices.Contains(f, vertex) {
				until = f[1]
				return true
			}
		}
		return false
	})
	return until
}

// undoModel writes random edges, most of them to or from user:star, and predicts the result.
type undoModel struct {
	node  clitest.Endpoint
	rng   *rand.Rand
	edges map[sinktest.EdgeKey]sinktest.Edge
	// lost holds the edges that the mistake deleted, until a user changes them.
	lost map[sinktest.EdgeKey]sinktest.Edge
}

func newUndoModel(s clitest.Endpoint) *undoModel {
	return &undoModel{node: s, rng: rand.New(rand.NewPCG(1, 2)), edges: map[sinktest.EdgeKey]sinktest.Edge{}}
}

func (m *undoModel) write(n int) {
	m.node.T.Helper()
	conn := m.node.Dial()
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
		resp, err := lianav1.NewGraphClient(conn).MutateEdges(m.node.T.Context(),
			&lianav1.MutateEdgesRequest{Mutations: []*lianav1.Mutation{w}}, grpc.WaitForReady(true))
		if err != nil || len(resp.Errors) > 0 {
			m.node.T.Fatalf("%v: %v, %v", w, resp, err)
		}
	}
}

// lose moves the edges that the mistake has deleted to m.lost.
func (m *undoModel) lose(deleted func(sinktest.EdgeKey) bool) {
	m.lost = maps.Clone(m.edges)
	maps.DeleteFunc(m.lost, func(key sinktest.EdgeKey, _ sinktest.Edge) bool { return !deleted(key) })
	maps.DeleteFunc(m.edges, func(key sinktest.EdgeKey, _ sinktest.Edge) bool { return deleted(key) })
}

// deleteStar deletes user:star by mistake.
func (m *undoModel) deleteStar() {
	m.node.Run("vertex delete user:star --wait")
	until := jobEnd(m.node, "user:star")
	m.lose(func(key sinktest.EdgeKey) bool { return key.Src == "user:star" || key.Dst == "user:star" })
	end, _ := time.Parse(time.RFC3339Nano, until)
	for key, e := range m.lost {
		if key.Type == "follow" {
			e.Time = end.UnixMicro() + 1
			m.lost[key] = e
		}
	}
}

// recover runs an undo, which must add exactly the lost edges.
func (m *undoModel) recover(line string) {
	m.node.T.Helper()
	if got := runUndo(m.node, line+" --yes"); got.Edges != uint64(len(m.lost)) {
		m.node.T.Errorf("got %+v, want %d edges", got, len(m.lost))
	}
	maps.Copy(m.edges, m.lost)
	clear(m.lost)
	m.check()
}

func (m *undoModel) check() {
	m.node.T.Helper()
	if err := (sinktest.Data{Edges: exportedData(m.node).Edges}).Equal(sinktest.Data{Edges: m.edges}); err != nil {
		m.node.T.Fatal(err)
	}
}

// runUndo runs "liana undo" with the given arguments.
func runUndo(s clitest.Endpoint, line string) (info undo.Summary) {
	s.T.Helper()
	if err := json.Unmarshal([]byte(s.Run("-o json undo "+line)), &info); err != nil {
		s.T.Fatal(err)
	}
	return info
}

// startBackups takes a backup and keeps archiving the changes. It returns the location.
func startBackups(t *testing.T, s clitest.Endpoint) string {
	location := t.TempDir()
	s.Run("backup create " + location)
	startArchiver(t, s.Addr, location)
	return location
}

func TestUndoVertexMatchesModel(t *testing.T) {
	t.Parallel()
	s := clitest.StartProcess(t, "--schema", clitest.WriteTempFile(t, undoSchema))
	s.WaitReady(t)
	m := newUndoModel(s.Endpoint)
	m.write(300)
	location := startBackups(t, s.Endpoint)
	m.write(60) // Only the archive has these writes.
	m.deleteStar()
	m.write(60)
	s.Run("cluster split 0")
	s.Kill()
	s.Restart(t)
	s.Retry("check")
	s.Retry("backup create " + location) // This backup is too new.
	m.write(60)

	line := "vertex " + location + " user:star"
	runUndo(s.Endpoint, line+" --dry-run")
	m.check()
	if len(m.lost) < 10 {
		t.Fatalf("only %d edges are lost", len(m.lost))
	}
	m.recover(line)
	m.write(100)
	m.recover(line)
	s.Run("check")
}

func TestUndoDropMatchesModel(t *testing.T) {
	t.Parallel()
	for _, addedAgain := range []bool{false, true} {
		schema := clitest.WriteTempFile(t, undoSchema)
		s := clitest.StartNode(t, undoSchema)
		m, location := newUndoModel(s), startBackups(t, s)
		m.write(200)
		s.Run("counter set user:star visits 7")
		s.Run("counter set note:1 views 100")
		s.Run("schema put --yes " + clitest.WriteTempFile(t,
			"vertices: [{name: note, metrics: [{name: views}]}]\nedges: [{name: cites, from: note, to: note}]"))
		m.lose(func(sinktest.EdgeKey) bool { return true })

		line := "drop " + location + " user"
		preview := runUndo(s, line+" --dry-run")
		if preview.Edges != uint64(len(m.lost)) || strings.Contains(s.Run("schema get"), "user") {
			t.Errorf("got the preview %+v, want %d edges and an unchanged schema", preview, len(m.lost))
		}
		want := map[string]int64{"user:star visits": 7, "note:1 views": 100}
		if addedAgain {
			s.Run("schema put --yes " + schema)
			m.write(100)
			s.Run("counter incr user:star visits 2")
			want["user:star visits"] += 2
		}
		for range 2 {
			m.recover(line)
			if got := exportedData(s).Counters; !maps.Equal(got, want) {
				t.Errorf("got the counters %v, want %v", got, want)
			}
			m.write(50)
		}
	}
}

// The mistake drops a destination type, a metric and a derived counter. A rename follows it.
func TestUndoDropAfterRename(t *testing.T) {
	t.Parallel()
	s := clitest.StartNode(t, "")
	location := startBackups(t, s)
	s.Run("edge add user:1 like note:7")
	s.Run("edge add user:1 like comment:8")
	s.Run("edge add user:2 published note:7")
	s.Run("counter set note:7 views 5")
	const rest = "{name: note}, {name: comment}]\nedges: [{name: like, to: note, from: "
	s.Run("schema put --yes " + clitest.WriteTempFile(t, "vertices: [{name: user}, "+rest+"user}]"))
	s.Run("schema put --yes " + clitest.WriteTempFile(t,
		"vertices: [{name: member, renamed_from: user}, "+rest+"member}]"))
	if got := runUndo(s, "drop "+location+" note.views --yes"); got.Edges != 2 {
		t.Errorf("got %+v, want 2 edges", got)
	}
	s.Run("edge get member:1 like comment:8")
	clitest.Poll.Until(t, "the counters are back", func() bool {
		return maps.Equal(exportedData(s).Counters, map[string]int64{"note:7 views": 5, "member:2 likes_received": 1})
	})
}

// racingClients calls before ahead of the first write of lost data. Concurrent writes wait for it.
type racingClients struct {
	lianav1.GraphClient
	lianav1.CountersClient
	before func()
}

func (c racingClients) MutateEdges(
	ctx context.Context, req *lianav1.MutateEdgesRequest, opts ...grpc.CallOption,
) (*lianav1.MutateEdgesResponse, error) {
	c.before()
	for _, m := range req.Mutations {
		if m.Op != lianav1.MutationOp_ADD {
			return nil, fmt.Errorf("the undo sent %v, which could destroy a user's write", m)
		}
	}
	return c.GraphClient.MutateEdges(ctx, req, opts...)
}

func (c racingClients) BatchIncrBy(
	ctx context.Context, req *lianav1.BatchIncrByRequest, opts ...grpc.CallOption,
) (*lianav1.BatchIncrByResponse, error) {
	if req.Increments[0].Counter.Vertex != nil {
		c.before()
	}
	return c.CountersClient.BatchIncrBy(ctx, req, opts...)
}

// unsteadyLogs fails the second read of the change logs, as a change of leaders can.
type unsteadyLogs struct {
	toolsv1.BackupClient
	reads int
}

func (l *unsteadyLogs) ReadChangeLogs(
	ctx context.Context, req *toolsv1.ReadChangeLogsRequest, opts ...grpc.CallOption,
) (grpc.ServerStreamingClient[toolsv1.ReadChangeLogsResponse], error) {
	l.reads++
	if l.reads == 2 {
		return nil, status.Error(codes.Unavailable, "no leader")
	}
	return l.BackupClient.ReadChangeLogs(ctx, req, opts...)
}

// undoWithRace runs an undo, and calls race between its first decision and the write. It returns all output.
func undoWithRace(t *testing.T, addr, location string, target *undo.Target, race func()) (string, error) {
	repo, err := backup.OpenDir(location, backup.ReadOnly)
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()

	var out strings.Builder
	env := &cli.Env{
		Console: cli.Console{Stderr: &out},
		Out:     cli.Printer{W: &out},
		Conn:    cli.Conn{Addr: addr, Timeout: time.Minute},
		Yes:     true,
	}
	defer env.Conn.Close()

	clients := racingClients{env.Graph(), env.Counters(), sync.OnceFunc(race)}
	flags := backupcmd.UndoFlags{Options: undo.Options{
		Admin:    env.Admin(),
		Backup:   &unsteadyLogs{BackupClient: env.Backup()},
		Counters: clients,
		Graph:    clients,
		Console:  env.Console,
		Repo:     repo,
	}}
	err = flags.Run(t.Context(), env, target)
	return out.String(), err
}

func TestUndoKeepsConcurrentWrites(t *testing.T) {
	t.Parallel()
	s := clitest.StartNode(t, "")
	const likes = 4500 // The undo needs several rounds.
	var rows strings.Builder
	for user := range likes {
		fmt.Fprintf(&rows, "%d,7,1700000000\n", user)
	}
	s.Run("import edges --edge-type like --from user --to note --columns src,dst,time_s " +
		clitest.WriteTempFile(t, rows.String()))
	want, location := exportedData(s), startBackups(t, s)
	s.Run("edge clear note:7 like --in --wait")

	target := &undo.Target{
		Kind:     undo.ClearedList,
		Vertices: []*lianav1.Vertex{{Type: "note", Id: "7"}},
		Type:     "like",
		Dir:      graph.In,
	}
	out, err := undoWithRace(t, s.Addr, location, target, func() {
		for _, user := range []int{1, 2, likes - 1, likes - 2} {
			s.Run(fmt.Sprintf("edge add user:%d like note:7 --time 1750000000000ms --prop k=v", user))
			key := modelKey(fmt.Sprint("user:", user), "like", "note:7")
			want.Edges[key] = sinktest.Edge{Time: 1_750_000_000_000_000, Properties: map[string]string{"k": "v"}}
			if user%2 == 0 {
				s.Run(fmt.Sprintf("edge delete user:%d like note:7", user))
				delete(want.Edges, key)
			}
		}
	})
	for _, text := range []string{"4496 edges", "2 added again by", "2 added again, and then deleted"} {
		if err != nil || !strings.Contains(out, text) {
			t.Errorf("got the error %v, want %q in:\n%s", err, text, out)
		}
	}
	if err := exportedData(s).Equal(want); err != nil {
		t.Error(err)
	}
}

func TestUndoReportsBadInput(t *testing.T) {
	t.Parallel()
	s := clitest.StartNode(t, "")
	s.Run("edge add user:1 like note:7")
	s.Run("edge add user:2 like note:7")
	location := startBackups(t, s)
	s.Run("vertex delete note:7 --wait")
	run := func(kind, args string) clitest.Result {
		return clitest.Run(strings.Fields(fmt.Sprintf("--addr %s undo %s %s %s", s.Addr, kind, location, args))...)
	}
	run("vertex", "note:7").Expect(t, clitest.ExitUsage, "add --yes")
	run("vertex", "note:7 --yes --through +1h").Expect(t, clitest.ExitUsage, "--through")
	run("vertex", "note:7 --yes --through -1h").Expect(t, clitest.ExitFailed, "cannot look for the deletion of note:7")
	run("vertex", "note:8 --yes").Expect(t, clitest.ExitFailed, "found no deletion of note:8",
		"in the recoverable range from 20", "before a gap")
	run("vertex", "note:7 note:8 --yes").
		Expect(t, clitest.ExitFailed, "no such job for 1 of the vertices, such as note:8")
	run("vertex", "--yes").Expect(t, clitest.ExitUsage, "VERTEX, --vertices-file or --after")
	run("vertex", "--yes --after -1h").Expect(t, clitest.ExitFailed, "the oldest backup is from 20")
	run("vertex", "--yes --after -1s --vertices-file "+clitest.WriteTempFile(t, "\n")).
		Expect(t, clitest.ExitUsage, "has no vertices")
	run("vertex", "--yes --vertices-file "+clitest.WriteTempFile(t, "note:7\n8\n")).
		Expect(t, clitest.ExitUsage, "line 2")
	run("vertex", "note:7 --yes --by-key ops").Expect(t, clitest.ExitFailed, "started by anonymous with 1 job")
	run("vertex", "post:7 --yes").Expect(t, clitest.ExitUsage, `no vertex type "post"`)
	run("clear", "note:7 love --yes").Expect(t, clitest.ExitUsage, `no edge type "love"`)
	run("clear", "note:7 like --in --yes").Expect(t, clitest.ExitFailed, "found no clear of the incoming like edges")
	run("drop", "like --yes").Expect(t, clitest.ExitFailed, "found no drop of like")
	run("deletes", "like --yes").Expect(t, clitest.ExitUsage, `required flag(s) "after", "through"`)
	run("deletes", "like --yes --after -1m --through -1h").Expect(t, clitest.ExitUsage, "--after")
	other := clitest.StartNode(t, "")
	run("vertex", "note:7 --yes --addr "+other.Addr).Expect(t, clitest.ExitFailed, "no backup of cluster")
	if edges := exportedData(s).Edges; len(edges) > 0 {
		t.Errorf("a failed undo wrote %v", edges)
	}

	s.Run("vertex hide user:2 --wait")
	run("vertex", "note:7 --yes").Expect(t, clitest.ExitPartial, "user:2 like note:7", "hidden")
	s.Run("vertex unhide user:2 --wait")
	if got := runUndo(s, "vertex "+location+" note:007 --yes"); got.Edges != 1 || len(got.Skipped) != 1 {
		t.Errorf("got %+v, want one recovered and one skipped edge", got)
	}
}

// startArchiver runs the change archiver in a process until the test ends.
func startArchiver(t *testing.T, addr, location string) (stop func()) {
	return startCommand(t, "--addr", addr, "backup", "run", location, "--archive-interval", "200ms")
}

// awaitArchive waits until the newest backup can be restored to the given time.
func awaitArchive(t *testing.T, location string, at time.Time) {
	t.Helper()
	clitest.Poll.Until(t, "the archive has caught up", func() bool {
		backups := listBackups(t, location)
		return backups[len(backups)-1].RecoverableTo.After(at)
	})
}

func TestUndoNeedsCompleteHistory(t *testing.T) {
	t.Parallel()
	config := filepath.Join(t.TempDir(), "liana.yaml")
	const shortLog = "storage: {change_log_entries: 4000, change_log_unread_bytes: 0}"
	if err := os.WriteFile(config, []byte(shortLog), 0o600); err != nil {
		t.Fatal(err)
	}
	s := clitest.StartProcess(t, "--schema", clitest.WriteTempFile(t, undoSchema), "--config", config, "--shards", "2")
	s.WaitReady(t)
	m, location := newUndoModel(s.Endpoint), t.TempDir()
	m.write(200)
	s.Run("counter set user:star visits 7")
	s.Run("backup create " + location)
	second := t.TempDir() // Another service archives the same changes here.
	copyLocation(t, location, second)
	m.deleteStar()
	mistake := time.Now().UnixMicro()
	archiveOnce(t, s.Addr, location)
	m.write(10)
	archiveOnce(t, s.Addr, location)
	segment := newestSegment(location)
	segmentEnd := time.Now().UnixMicro()
	stopArchiver := startArchiver(t, s.Addr, location)
	m.write(60)
	s.Run("cluster split 0")
	m.write(30)

	line := fmt.Sprintf("vertex %s user:star --through %d", location, mistake)
	conn := s.Dial()
	// flood makes other changes, fewer than a change log holds.
	flood := func() {
		request := new(lianav1.BatchIncrByRequest)
		for id := range 3000 {
			ref := &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: "note", Id: fmt.Sprint(id)}, Metric: "views"}
			request.Increments = append(request.Increments, &lianav1.Increment{Counter: ref, Delta: 1})
		}
		if _, err := lianav1.NewCountersClient(conn).BatchIncrBy(t.Context(), request); err != nil {
			t.Fatal(err)
		}
	}
	trimmedAfter := func(at int64) bool {
		req := &lianav1.WatchRequest{
			Start: lianav1.WatchStart_WATCH_START_OLDEST, CompleteAfter: at, UntilCaughtUp: true,
		}
		err := cli.Receive(t.Context(), time.Minute, lianav1.NewChangesClient(conn).Watch, req,
			func(*lianav1.WatchResponse) error { return nil })
		return cli.ErrorInfo(err).GetReason() == "CHANGES_TRIMMED"
	}
	clitest.Poll.Until(t, "the change log no longer reaches the mistake", func() bool {
		flood()
		archiveOnce(t, s.Addr, second)
		awaitArchive(t, location, time.Now())
		return trimmedAfter(segmentEnd)
	})
	stopArchiver()
	stopped := time.Now().UnixMicro()
	m.write(30) // Only the change log has these writes.
	undoAttempt := strings.Fields("--addr " + s.Addr + " undo " + line + " --yes")
	runUndo(s.Endpoint, line+" --dry-run")

	t.Log("the longest chain is damaged, and the other one replaces it")
	if err := os.Truncate(filepath.Join(location, segment), 20); err != nil {
		t.Fatal(err)
	}
	clitest.Run(undoAttempt...).Expect(t, clitest.ExitFailed, "nothing was recovered", "gap")
	copyLocation(t, second, location)
	m.recover(line)
	if got := exportedData(s.Endpoint).Counters["user:star visits"]; got != 7 {
		t.Errorf("got %d visits, want 7", got)
	}

	clitest.Poll.Until(t, "the change log no longer reaches the archive", func() bool {
		flood()
		return trimmedAfter(stopped)
	})
	clitest.Run(undoAttempt...).Expect(t, clitest.ExitFailed, "nothing was recovered")
	m.check()
}

// The period of a mistake can also contain deletes that must remain, and other jobs can follow it.
func TestUndoKeepsOtherDeletes(t *testing.T) {
	t.Parallel()
	s := clitest.StartNode(t, "")
	for user := range 5 {
		s.Run(fmt.Sprintf("edge add user:%d like note:7", user))
	}
	location := startBackups(t, s)
	after := time.Now().UnixMicro()
	s.Run("edge delete user:0 like note:7")
	s.Run("vertex delete note:7 --wait")
	until := time.Now().UnixMicro()
	s.Run("vertex delete user:1 --wait")
	s.Run("edge clear user:2 like --wait")
	s.Run("edge clear user:3 favorite --wait")
	s.Run("vertex delete note:7 --wait")
	s.Run("vertex delete user:1 --wait")

	want := map[sinktest.EdgeKey]bool{}
	for _, step := range []struct {
		line  string
		users []int
	}{
		{"vertex " + location + " note:7", []int{3, 4}},
		{fmt.Sprintf("deletes %s like --after %d --through %d", location, after, until), []int{0}},
		{"vertex " + location + " user:1", []int{1}},
		{"clear " + location + " user:2 like", []int{2}},
	} {
		info := runUndo(s, step.line+" --yes")
		for _, user := range step.users {
			want[likeKey(user, 7)] = true
		}
		if got := exportedData(s).Edges; !maps.EqualFunc(got, want, func(sinktest.Edge, bool) bool { return true }) {
			t.Fatalf("%s: got %+v and the edges %v, want %v", step.line, info, got, want)
		}
	}
}

// The change log reports the hiding of an edge as a delete, and does not report the delete of a hidden edge.
func TestUndoOfHiddenVertex(t *testing.T) {
	t.Parallel()
	s := clitest.StartNode(t, undoSchema)
	m, location := newUndoModel(s), startBackups(t, s)
	m.write(100)
	s.Run("vertex hide user:star --wait")
	m.deleteStar()
	m.write(30)
	m.recover("vertex " + location + " user:star --unhide")
	m.recover("vertex " + location + " user:star --unhide")
}

func TestUndoRejectsAmbiguousTimes(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--after", "--through"} {
		clitest.Run("undo", "vertex", "backups", "user:1", flag, "2024-06-07").
			Expect(t, clitest.ExitUsage, flag, "no time zone")
		clitest.Run("undo", "vertex", "backups", "user:1", flag, "").
			Expect(t, clitest.ExitUsage, flag, "must not be empty")
	}
}
