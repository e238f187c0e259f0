package compat

import (
	"archive/zip"
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
	"github.com/lianadb/liana/kv/shard"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

// dailyPeriods is the option of a metric whose current period starts at the time today.
const dailyPeriods = "periods: {step: 1d, keep: 30d, utc_offset: '-05:30'}"

// schemaText returns the current schema with additional edge types.
func (g *generator) schemaText(edges ...string) string {
	var metrics, clicks string
	for _, name := range g.derived {
		metrics += ", {name: " + name + ", derived: {sum: like, over: published}}"
	}
	for number := 1; number <= 3; number++ {
		if number <= g.trimmed {
			clicks += inRound(", {name: clicks$}", number)
		} else {
			clicks += inRound(", {name: clicks$, periods: {step: 1h, keep: 1d}}", number)
		}
	}
	return `
vertices:
  - name: user
    metrics: [{name: credits, min: 0, max: 10},
      {name: daily_likes, derived: {sum: like, over: published}, ` + dailyPeriods + `},
      {name: plays_received, derived: {sum: plays, over: published}, ` + dailyPeriods + `},
      {name: mood, derived: {sum: reaction, over: published, weights: {fire: 2, heart: -1}}}` + metrics + `]
  - {name: note, metrics: [{name: views}, {name: shares}, {name: plays, ` + dailyPeriods + `}` + clicks + `]}
  - {name: comment}
  - {name: tag, ids: string, metrics: [{name: uses}]}
rankings:
  - {name: most_liked, count: liked_by}
  - {name: recently_liked, count: liked_by, window: 1d}
  - {name: most_viewed, metric: views}
  - {name: recently_played, metric: plays, window: 3d}
  - {name: best_raters, count: rating, weights: {'1': -1, '5': 3}}
edges:
  - {name: like, from: user, to: [note, comment], inverse: liked_by}
  - {name: published, from: user, to: note}
  - {name: follow, from: user, to: user, conflicts: {by_time: 7d}}
  - {name: friend, from: user, to: user, symmetric: true}
  - {name: reaction, from: user, to: note, labels: many}
  - {name: rating, from: user, to: note, labels: one, allowed_labels: ['1', '5']}
  - {name: tagged, from: note, to: tag}
  - {name: visited, from: user, to: note, ttl: 30d}
  - {name: pinned, from: user, to: note, max_out_degree: 1}
  - ` + strings.Join(edges, "\n  - ")
}

const (
	loadedType   = "{name: loaded, from: user, to: note}"
	importedType = "{name: imported, renamed_from: loaded, from: user, to: note}"
	scratchType  = "{name: scratch, from: user, to: note}"
)

// generator writes a fixture.
type generator struct {
	*server
	data, backups string
	clock         shard.Clock
	disk          sync.RWMutex // locking it stops the writes of the storage engines
	tables        sync.RWMutex // locking it stops the flushes of the state store
	flushing      atomic.Bool  // whether the state store has begun to write a table
	derived       []string     // the derived metrics in the schema
	trimmed       int          // the last round whose metric clicks$ has lost its periods
	issued        issued
}

// checkNotGenerated returns an error if dir has any file that the generator writes.
func checkNotGenerated(dir string) error {
	for _, name := range []string{"data.zip", "backups.zip", "issued.json"} {
		if _, err := os.Stat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s already has %s, and the fixture of a release must never change; "+
				"if that version is not released yet, delete all files except contents.txt", dir, name)
		}
	}
	return nil
}

// generate writes a fixture to dir.
func generate(t *testing.T, dir string) {
	must(t, checkNotGenerated(dir))
	g := &generator{data: t.TempDir(), backups: t.TempDir(), clock: clockFrom(0), derived: []string{"likes_received"}}
	g.restoreAndLoad(t)
	g.writeRound(1)
	g.issueTokensAndKeys()
	must(t, g.Close()) // Each clean shutdown adds a table to the state store.

	g.start(t, 5000)
	g.archive(func() {
		g.liana("cluster", "split", "0")
		g.writeRound(2)
	})
	must(t, g.Close())

	g.start(t, 1)
	load := g.leaveWorkUnfinished()
	must(t, g.Close())

	g.start(t, 100)
	g.tables.Lock() // The next commands must remain unapplied, and the unfinished work must remain stored.
	defer g.tables.Unlock()
	call(g.server, toolsv1.NewUploadsClient(g.conn).AbortUpload, &toolsv1.AbortUploadRequest{Upload: load})
	g.awaitJobs()
	g.writeRound(3)
	g.playFirstNote(-waitingPlays)
	g.liana("check", "--cluster")
	g.liana("backup", "create", t.TempDir())
	data := g.crashDuringJob()

	values, err := json.MarshalIndent(g.issued, "", "  ")
	must(t, err)
	backups, err := zipDir(g.backups)
	must(t, errors.Join(err, os.MkdirAll(dir, 0o755)))
	must(t, os.WriteFile(filepath.Join(dir, "data.zip"), data, 0o644))
	must(t, os.WriteFile(filepath.Join(dir, "backups.zip"), backups, 0o644))
	must(t, os.WriteFile(filepath.Join(dir, "issued.json"), append(values, '\n'), 0o644))
}

func (g *generator) start(t *testing.T, jobRate int) {
	g.server = start(t, g.data, g.clock, g.configure(jobRate))
}

func (g *generator) configure(jobRate int) func(*node.Config) {
	return func(cfg *node.Config) {
		cfg.Storage.JobEdgesPerSecond = jobRate
		// A retention that differs from the previous start makes the leader propose a command.
		cfg.Storage.ChangeLogEntries = 1<<20 + uint64(jobRate)
		// With small pages, a few dozen edges make a tree of three levels.
		cfg.Host.Lists = edgelist.DefaultOptions()
		cfg.Host.Lists.SplitEntries, cfg.Host.Lists.MaxChildren = 8, 4
		cfg.Host.FS = pebbletest.HookedFS(func(path string) error {
			if filepath.Base(filepath.Dir(path)) == "state" && filepath.Ext(path) == ".sst" {
				g.flushing.Store(true)
				g.tables.RLock()
				defer g.tables.RUnlock()
			}
			g.disk.RLock()
			defer g.disk.RUnlock()
			return nil
		})
	}
}

func (g *generator) now() time.Time {
	wall, _ := g.clock()
	return wall
}

func (g *generator) putSchema(edges ...string) {
	version := call(g.server, g.admin.GetSchema, &pb.GetSchemaRequest{}).Version
	call(g.server, g.admin.PutSchema,
		&pb.PutSchemaRequest{Yaml: g.schemaText(edges...), Confirm: true, IfVersion: version})
}

// restoreAndLoad creates the cluster with a restore, and then runs a bulk load and a rename.
func (g *generator) restoreAndLoad(t *testing.T) {
	location := t.TempDir()
	source := start(t, t.TempDir(), g.clock, func(cfg *node.Config) {
		cfg.Schema = testenv.WriteFile(t, "schema.yaml", g.schemaText(loadedType))
	})
	source.liana("backup", "create", location)
	must(t, source.Close())
	g.server = startRestored(t, g.data, g.clock, []string{location}, g.configure(5000),
		func(cfg *node.Config) { cfg.Shards = 2 })

	var rows string
	for id := range int64(6) {
		rows += fmt.Sprintf("%d,7,%d,csv\n", id+1, at(-id-1))
	}
	g.liana("import", "edges", testenv.WriteFile(g.t, "edges.csv", rows), "--mode", "bulk", "--yes",
		"--edge-type", "loaded",
		"--from", "user", "--to", "note", "--columns", "src,dst,time_us,prop:origin")
	g.putSchema(importedType)
}

// writeRound writes what contents.txt describes, and more that it then deletes.
func (g *generator) writeRound(number int) {
	r := round{g.server, number}
	g.putSchema(importedType, scratchType)
	r.writeEdges()
	r.writeIfUnchanged()
	r.writeCounters()
	r.writePeriods()
	r.runJobs()

	shortLived := r.edge("user:$01 visited note:2", -1)
	shortLived.ExpireAt = g.now().Add(time.Second).UnixMicro()
	r.add(shortLived)
	poll.Until(g.t, "the edge has expired", func() bool {
		req := &pb.HasEdgeRequest{Src: shortLived.Src, Type: shortLived.Type, Dst: shortLived.Dst}
		return !call(g.server, g.graph.HasEdge, req).Exists
	})

	r.add(r.edge("user:$01 scratch note:1", -1))
	g.derived = append(g.derived[:number], inRound("total$", number))
	g.trimmed = number
	g.putSchema(importedType)
	g.awaitJobs()
	g.awaitTotals()
	g.issued.NewToken = r.add(r.edge("user:$01 like comment:$01", -4)).Token
}

// awaitTotals waits until the shards have scanned all slots, so that the checkpoints of their totals have values.
func (g *generator) awaitTotals() {
	poll.UntilSuccess(g.t, "the totals are known", func() error {
		_, err := g.graph.GetTotals(g.ctx, &pb.GetTotalsRequest{})
		return err
	})
}

func (r round) add(e *pb.Edge) *pb.AddEdgeResponse {
	r.t.Helper()
	return call(r.server, r.graph.AddEdge, &pb.AddEdgeRequest{Edge: e})
}

// addMany adds the edges from user:$first through user:$last. The time of each is minus the user's ID.
func (r round) addMany(first, last int, typeAndDst string, labels ...string) {
	for id := 100*r.number + first; id <= 100*r.number+last; id++ {
		r.add(r.edge(fmt.Sprintf("user:%d %s", id, typeAndDst), int64(-id), labels...))
	}
}

// remove deletes an edge or its labels. It passes the time only to the type that resolves conflicts by time.
func (r round) remove(e *pb.Edge) {
	req := &pb.DeleteEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst, Labels: e.Labels}
	if e.Type == "follow" {
		req.Time = e.Time
	}
	call(r.server, r.graph.DeleteEdge, req)
}

func withProperties(e *pb.Edge, pairs ...string) *pb.Edge {
	e.Properties = map[string]string{}
	for i := 0; i < len(pairs); i += 2 {
		e.Properties[pairs[i]] = pairs[i+1]
	}
	return e
}

func (r round) writeEdges() {
	r.add(r.edge("user:1 published note:1", -9))
	r.addMany(10, 39, "like note:1")
	r.add(withProperties(r.edge("user:$01 like note:2", -6), "device", "phone"))
	call(r.server, r.graph.UpdateEdge, &pb.UpdateEdgeRequest{
		Edge:       withProperties(r.edge("user:$01 like note:2", -4), "device", "tablet", "language", "日本語"),
		UpdateMask: []pb.EdgeField{pb.EdgeField_ALL_FIELDS},
	})
	call(r.server, r.graph.UpdateEdge, &pb.UpdateEdgeRequest{
		Edge:       r.edge("user:$01 like note:2", -5),
		UpdateMask: []pb.EdgeField{pb.EdgeField_TIME},
	})
	r.add(r.edge("user:$05 like note:3", -3))
	r.remove(round{r.server, r.number - 1}.edge("user:$05 like note:3", 0))

	r.add(r.edge("user:$03 like note:$01", -8))
	r.add(r.edge("user:$02 published note:$01", -9))
	call(r.server, r.graph.AddEdge,
		&pb.AddEdgeRequest{Edge: r.edge("user:$04 like note:$01", -200000), Wait: pb.Wait_FORWARD})

	r.addMany(10, 19, "reaction note:1", "👍", "fire")
	r.add(r.edge("user:$01 reaction note:1", -7, "heart", "sad"))
	r.add(r.edge("user:$01 reaction note:1", -1, "wow"))
	r.remove(r.edge("user:$01 reaction note:1", 0, "sad"))
	r.add(r.edge("user:$01 rating note:1", -8, "1"))
	call(r.server, r.graph.AddEdge, &pb.AddEdgeRequest{Edge: r.edge("user:$01 rating note:1", -7, "5"), Upsert: true})

	r.add(r.edge("user:$02 friend user:$01", -10))
	r.add(r.edge("note:$01 tagged tag:go", -11))
	r.add(r.edge("note:$01 tagged tag:日本/$", -12))
	call(r.server, r.graph.AddEdge, &pb.AddEdgeRequest{
		Edge:       r.edge("user:$01 pinned note:1", -13),
		Conditions: []*pb.Condition{{Type: "rating"}, {Type: "published", Absent: true}},
	})
	call(r.server, r.graph.AddEdge, &pb.AddEdgeRequest{Edge: r.edge("user:$08 like note:5", -14), Quota: dailyQuota(1)})

	r.add(r.edge("user:$01 visited note:1", -100))
	expiring := withProperties(r.edge("user:$01 reaction note:2", -15, "fire"), "mood", "good")
	expiring.ExpireAt = at(86400)
	r.add(expiring)

	r.add(r.edge("user:$01 follow user:$02", -20))
	r.add(r.edge("user:$01 follow user:$03", -70))
	r.remove(r.edge("user:$01 follow user:$03", -50))
	r.remove(r.edge("user:$01 follow user:$04", -50)) // This edge has never existed.
	r.toggleWithRequestID()
}

// writeIfUnchanged sends two migration writes that require an unchanged edge, of which only one applies.
// A version that ignored the requirement in the Raft log would lose an edge.
func (r round) writeIfUnchanged() {
	token := r.resumeToken()
	r.add(r.edge("user:$02 pinned note:1", -16))
	changed, unchanged := inRound("$02", r.number), inRound("$03", r.number)
	resp := call(r.server, r.graph.MutateEdges, &pb.MutateEdgesRequest{
		UnchangedSince: token,
		Cause:          pb.Cause_IMPORT,
		Mutations: []*pb.Mutation{
			{Op: pb.MutationOp_DELETE, Type: "pinned", SrcId: changed, DstId: "1"},
			{Op: pb.MutationOp_ADD, Type: "pinned", SrcId: unchanged, DstId: "1", Time: at(-17)},
		},
	})
	if len(resp.Errors) != 1 || resp.Errors[0].Reason != "CONDITION_FAILED" {
		r.t.Fatalf("got %v, want one failed condition", resp)
	}
}

// resumeToken returns a token that continues a watch after the changes so far.
func (s *server) resumeToken() string {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	watch, err := pb.NewChangesClient(s.conn).Watch(ctx, &pb.WatchRequest{Start: pb.WatchStart_WATCH_START_NOW})
	must(s.t, err)
	first, err := watch.Recv()
	must(s.t, err)
	return first.ResumeToken
}

func (r round) writeCounters() {
	bounded, limited := r.increment("key:daily$", 1), r.increment("note:$01/shares", 5)
	bounded.Min, bounded.Max, bounded.ExpireAt, limited.Quota = new(int64(0)), new(int64(1)), at(86400), dailyQuota(5)
	call(r.server, r.counters.BatchIncrBy, &pb.BatchIncrByRequest{Increments: []*pb.Increment{
		bounded, limited, r.increment("note:1/views", 1000), r.increment("note:$01/views", 100),
		r.increment("user:$01/credits", 10), r.increment("user:$01/credits", 1), r.increment("tag:go/uses", 3),
		r.increment("key:negative$", -42), r.increment("key:deleted$", 1),
	}})
	counter := func(name string) *pb.CounterRef { return counterRef(inRound(name, r.number)) }
	call(r.server, r.counters.Set, &pb.SetCounterRequest{Counter: counter("key:largest$"), Value: math.MaxInt64})
	call(r.server, r.counters.Set, &pb.SetCounterRequest{Counter: counter("key:zero$"), Cause: pb.Cause_UNDO})
	call(r.server, r.counters.Delete, &pb.DeleteCounterRequest{Counter: counter("key:deleted$")})
	r.incrementWithRequestID()
	r.incrementWithWriterID()
	r.importAdditively()

	// Only the Redis protocol has conditional edits, and edits that change just the expiry.
	conn, err := net.Dial("tcp", r.Info().RESPAddr)
	must(r.t, err)
	defer conn.Close()
	replies, key := bufio.NewReader(conn), inRound("\xff\x00$", r.number)
	for _, args := range [][]string{
		{"AUTH", adminKey}, {"SET", key, "9", "NX"}, {"EXPIREAT", key, fmt.Sprint(epoch + 172800)},
	} {
		command := fmt.Sprintf("*%d\r\n", len(args))
		for _, arg := range args {
			command += fmt.Sprintf("$%d\r\n%s\r\n", len(arg), arg)
		}
		_, err = conn.Write([]byte(command))
		must(r.t, err)
		if reply, err := replies.ReadString('\n'); reply != "+OK\r\n" && reply != ":1\r\n" {
			r.t.Fatalf("%s: got %q, %v", args[0], reply, err)
		}
	}
}

// writePeriods makes each kind of edit to metrics with periods.
func (r round) writePeriods() {
	yesterday, expired := r.increment("note:$01/plays", 20), r.increment("note:$01/plays", 300)
	yesterday.Time = at(today - day)
	expired.Time = at(today - 40*day)
	totalOnly := r.increment("note:$01/plays", 4000)
	totalOnly.TotalOnly = true

	for _, increment := range []*pb.Increment{
		r.increment("note:$01/plays", 7), yesterday, expired, totalOnly, r.increment("note:1/plays", 10),
		r.increment("note:$02/plays", 1), r.increment("note:$09/plays", 1), r.increment("note:$01/clicks$", 6),
	} {
		call(r.server, r.counters.IncrBy, &pb.IncrByRequest{Increment: increment})
	}
	must(r.t, r.incrementPeriodWithReceipt())
	call(r.server, r.counters.Delete,
		&pb.DeleteCounterRequest{Counter: counterRef(inRound("note:$02/plays", r.number))})
}

// waitingPlays is the amount of the stored fan-outs. The generator subtracts it again in the Raft log.
const waitingPlays = 5

func (g *generator) playFirstNote(delta int64) {
	increment := &pb.Increment{Counter: counterRef("note:1/plays"), Delta: delta}
	call(g.server, g.counters.IncrBy, &pb.IncrByRequest{Increment: increment})
}

// runJobs hides, unhides, clears and deletes vertices.
func (r round) runJobs() {
	r.add(withProperties(r.edge("user:$06 like note:4", -21), "device", "phone"))
	r.add(r.edge("user:$02 follow user:$06", -22))
	r.add(r.edge("user:$06 like note:8", -1))
	r.add(r.edge("user:$07 follow user:$02", -60))
	r.add(r.edge("user:$60 like note:$60", -26))
	r.add(r.edge("user:$60 like note:$61", -24))
	r.addMany(40, 43, "like note:$09")
	r.addMany(40, 41, "like note:$10")
	call(r.server, r.counters.IncrBy, &pb.IncrByRequest{Increment: r.increment("note:$09/views", 1)})

	call(r.server, r.graph.HideVertex, &pb.HideVertexRequest{Vertex: r.vertex("user:$06")})
	if r.number > 1 {
		previous := round{r.server, r.number - 1}
		call(r.server, r.graph.UnhideVertex, &pb.UnhideVertexRequest{Vertex: previous.vertex("user:$06")})
	}
	call(r.server, r.graph.ClearEdges,
		&pb.ClearEdgesRequest{Vertex: r.vertex("user:$07"), Type: "follow", Until: at(-40)})
	call(r.server, r.graph.ClearEdges, &pb.ClearEdgesRequest{
		Vertex: r.vertex("user:$60"),
		Type:   "like",
		Since:  at(-25),
	})
	call(r.server, r.graph.DeleteVertex, &pb.DeleteVertexRequest{Vertices: &pb.VertexBatch{
		Types: []string{"note"},
		Ids:   []string{inRound("$09", r.number), inRound("$10", r.number)},
	}})
	r.awaitJobs()
	r.remove(r.edge("user:$06 like note:8", 0)) // This edge is hidden.
}

func (g *generator) issueTokensAndKeys() {
	g.issued.OldToken = g.issued.NewToken
	g.issued.PageToken = call(g.server, g.graph.ListEdges, &pb.ListEdgesRequest{
		Vertex: vertex("note:1"), Type: "liked_by", PageSize: 10,
	}).NextPageToken
	g.issued.ResumeToken = g.resumeToken()

	auth := pb.NewAuthClient(g.conn)
	call(g.server, auth.CreateKey, &pb.CreateKeyRequest{Name: "operator", Role: "admin"})
	g.issued.LikesKey = call(g.server, auth.CreateKey,
		&pb.CreateKeyRequest{Name: "likes", Role: "write", EdgeTypes: []string{"like"}, Rate: 1000}).Secret
	revoked := call(g.server, auth.CreateKey, &pb.CreateKeyRequest{Name: "former", Role: "read"})
	call(g.server, auth.RevokeKey, &pb.RevokeKeyRequest{Id: revoked.Key.Id})
	g.issued.RevokedKey = revoked.Secret
}

// archive takes a backup, and archives the changes that write makes. From then on, every shard has a
// codec.LogHold for the archive.
func (g *generator) archive(write func()) {
	g.liana("backup", "create", g.backups)
	g.liana("backup", "run", g.backups, "--once")
	write()
	// The pauses separate the recorded time from the commit times before and after it.
	time.Sleep(time.Second)
	g.issued.AfterRound2 = g.now().UTC().Truncate(time.Millisecond)
	time.Sleep(time.Second)
	late := counterRef("key:late")
	call(g.server, g.counters.Set, &pb.SetCounterRequest{Counter: late, Value: 1})
	g.liana("backup", "run", g.backups, "--once")
	call(g.server, g.counters.Delete, &pb.DeleteCounterRequest{Counter: late})
}

// leaveWorkUnfinished starts a backfill, a purge, a fan-out, a vertex job and a bulk load, and returns the ID
// of the load. The node must have a job rate of one edge per second.
func (g *generator) leaveWorkUnfinished() *toolsv1.UploadId {
	// After a backfill, the rate limit stops all jobs for minutes.
	g.derived = append(g.derived, "temporary")
	g.putSchema(importedType)
	g.awaitJobs()
	g.derived[len(g.derived)-1] = "total3"
	g.putSchema(importedType, "{name: reply, from: comment, to: comment}")
	load := call(g.server, toolsv1.NewUploadsClient(g.conn).BeginLoad,
		&toolsv1.BeginLoadRequest{Type: "reply", Format: graph.LoadFormat, Source: 1})
	g.playFirstNote(waitingPlays)

	// These writes come last, so that the node stops before it trims their outbox rows.
	r := round{g.server, 3}
	r.addMany(50, 53, "like note:$08")
	call(g.server, g.graph.DeleteVertex, &pb.DeleteVertexRequest{Vertex: r.vertex("note:$08")})
	return load.Upload
}

// crashDuringJob returns the files that a crash in the middle of a vertex job and a split would leave behind.
func (g *generator) crashDuringJob() []byte {
	r := round{g.server, 3}
	r.addMany(40, 49, "like note:$07")
	call(g.server, g.graph.HideVertex, &pb.HideVertexRequest{Vertex: r.vertex("note:$07")})
	g.awaitJobs()
	call(g.server, g.graph.UnhideVertex, &pb.UnhideVertexRequest{Vertex: r.vertex("note:$07")})
	g.awaitJobs()
	r.addMany(50, 99, "like note:$07")
	call(g.server, g.graph.DeleteVertex, &pb.DeleteVertexRequest{Vertex: r.vertex("note:$07")})
	poll.Until(g.t, "the job makes progress", func() bool {
		job := call(g.server, g.graph.GetVertexJob, &pb.GetVertexJobRequest{Vertex: r.vertex("note:$07")})
		return job.State != pb.VertexState_VERTEX_DELETING || job.Done > 0
	})
	// The new shard flushes the state store when it starts, so the split cannot finish.
	g.flushing.Store(false)
	go func() { _, _ = pb.NewClusterClient(g.conn).SplitShard(g.ctx, &pb.SplitShardRequest{Shard: 1}) }()
	poll.Until(g.t, "the new shard starts", g.flushing.Load)
	g.disk.Lock()
	defer g.disk.Unlock()
	// Writes that have passed the lock may still change the files, so copy them until they are stable.
	for last := []byte(nil); ; time.Sleep(100 * time.Millisecond) {
		files, err := zipDir(g.data)
		must(g.t, err)
		if bytes.Equal(files, last) {
			return files
		}
		last = files
	}
}

// zipDir returns a zip archive of the files in dir, without their times and modes.
func zipDir(dir string) ([]byte, error) {
	var b bytes.Buffer
	w, files := zip.NewWriter(&b), os.DirFS(dir)
	err := fs.WalkDir(files, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := fs.ReadFile(files, path)
		if err != nil {
			return err
		}
		f, err := w.Create(path)
		if err == nil {
			_, err = f.Write(content)
		}
		return err
	})
	err = errors.Join(err, w.Close())
	return b.Bytes(), err
}

func TestGeneratorKeepsExistingFixtures(t *testing.T) {
	for _, dir := range fixtures(t) {
		if checkNotGenerated(dir) == nil {
			t.Errorf("the generator would overwrite %s", dir)
		}
	}
}
