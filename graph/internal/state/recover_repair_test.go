package state_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/proto/clocktest"
)

// trimAll deletes all acknowledged outbox records, so that a receiver that loses them cannot get them again.
func (tc *testCluster) trimAll() {
	for _, from := range tc.ids() {
		for _, to := range tc.ids() {
			if acked := tc.acked[[2]uint32{from, to}]; acked > 0 {
				tc.apply(tc.machines[from], true, trimCommand(to, acked))
			}
		}
	}
}

// recoverShards recovers the given shards, and resumes all streams as their outboxes would.
func (tc *testCluster) recoverShards(clusterEpoch uint32, ids []uint32) {
	for _, id := range ids {
		tc.apply(tc.machines[id], true, codec.EncodeRecover(clusterEpoch))
	}
	tc.resumeStreams()
}

func (tc *testCluster) resumeStreams() {
	for _, from := range tc.ids() {
		for _, to := range tc.ids() {
			trimmed, cursor := tc.machines[from].Stream(to).Trimmed, tc.machines[to].Stream(from).Cursor
			if cursor < trimmed {
				tc.apply(tc.machines[to], true, codec.Skip{From: from, Cursor: cursor, To: trimmed}.Encode())
			}
			tc.acked[[2]uint32{from, to}] = trimmed
		}
	}
}

// repairHost lets package check repair a testCluster.
type repairHost struct {
	*testCluster
	// disturb, if non-nil, is called before and after each command. An error interrupts the repair.
	disturb func() error
}

func (h repairHost) Replicas() (all []*check.Replica) {
	for _, id := range h.ids() {
		r, _ := h.Replica(id)
		all = append(all, r)
	}
	return all
}

func (h repairHost) Replica(id uint32) (*check.Replica, error) {
	views := h.machines[id].Views()
	return &check.Replica{Views: views, Outbox: outbox.New(views, nil), Acquire: views.Acquire}, nil
}

func (h repairHost) Execute(_ context.Context, id uint32, cmd []byte) (graph.Position, error) {
	if h.disturb != nil {
		if err := h.disturb(); err != nil {
			return 0, err
		}
	}

	res := h.apply(h.machines[id], true, cmd)[0].(codec.DeliverResult)
	if h.disturb != nil {
		if err := h.disturb(); err != nil {
			return 0, err
		}
	}

	h.drain()
	return res.Cursor, nil
}

func (h repairHost) checker() (*check.Checker, *check.Comparison) {
	meta := graph.NewMetadata(h.owners(), nil, time.Now)
	meta.ObserveSchema(h.machines[0].Applied().Schema)
	checker := check.New(h, meta)
	return checker, &check.Comparison{
		Source:  checker,
		Shards:  h.ids(),
		ShardOf: meta.ShardOf,
		Schema:  meta.Schema(),
		Report:  new(check.Report),
	}
}

var errInterrupted = errors.New("the test has interrupted the repair")

// repairAll repairs the cluster as the server does, and reports whether that took a check of all data.
func (tc *testCluster) repairAll(disturb func() error) (checked bool) {
	tc.t.Helper()
	ctx := tc.t.Context()
	for attempt := 0; ; attempt++ {
		checker, comparison := repairHost{tc, disturb}.checker()
		_, err := checker.RepairFromLogs(ctx, comparison)
		if err == nil {
			break
		}
		isTransient := errors.Is(err, errInterrupted) || errors.Is(err, graph.ErrReplicaBehind)
		if attempt == 100 || !isTransient {
			tc.t.Fatal(err)
		}
	}

	checker, comparison := repairHost{testCluster: tc}.checker()
	shards, err := comparison.WaitForDeliveries(ctx)
	graphtest.Must(tc.t, err)
	if !slices.ContainsFunc(slices.Collect(maps.Values(shards)), (*check.Observation).NeedsCheck) {
		return false
	}

	for range 6 {
		report, err := checker.Check(ctx, nil)
		graphtest.Must(tc.t, err)
		if report.Faults == 0 {
			graphtest.Must(tc.t, checker.FinishRepair(ctx, comparison, shards))
			return true
		}

		_, err = checker.Repair(ctx, &report)
		graphtest.Must(tc.t, err)
	}
	tc.t.Fatal("the repairs do not end")
	return true
}

// lossyCluster records what its shards apply, so that each can lose a different end of its log.
type lossyCluster struct {
	*jobCluster
	rng     *rand.Rand
	logs    map[uint32][]kv.LogEntry
	epoch   uint32
	history []historyEvent
	// hasDeletions holds the vertices that have ever had a job that deletes edges.
	hasDeletions map[graph.Vertex]bool
	// lastUse holds the index of the last write, lost or not, that gave an edge a time.
	lastUse map[edgeVersion]uint64
}

type edgeVersion struct {
	edge graphtest.EdgeKey
	time int64
}

// historyEvent is a write that has changed an edge, or the end of the deletion of a vertex.
type historyEvent struct {
	shard  uint32
	index  uint64
	edge   graphtest.EdgeKey
	exists bool
	erased graph.Vertex
}

func newLossyCluster(t *testing.T, seed int64) *lossyCluster {
	c := &lossyCluster{rng: rand.New(rand.NewSource(seed)), hasDeletions: map[graph.Vertex]bool{}}
	c.lastUse = map[edgeVersion]uint64{}
	c.start(t, 2+c.rng.Intn(3))

	const score = "        - {name: score, derived: {sum: favorite, over: published, weights: {'1': 5, '2': -2}}}\n"
	text := strings.NewReplacer(
		"    - name: note\n", score+"    - name: note\n",
		"- name: favorite\n", "- name: favorite\n      labels: one\n",
		"version: 2\n", "",
	).Replace(graphtest.WithFriends().YAML())
	file, err := graph.ParseSchema([]byte(text))
	graphtest.Must(t, err)
	schema, err := graphtest.WithFriends().Successor(file)
	graphtest.Must(t, err)

	for _, id := range c.ids() {
		c.apply(c.machines[id], true, codec.EncodeInit(schema, 1))
	}
	return c
}

// start replaces the shards with empty ones.
func (c *lossyCluster) start(t *testing.T, shards int) {
	fresh := newJobCluster(t, shards)
	if c.jobCluster == nil {
		c.jobCluster = fresh
	} else {
		c.store, c.machines, c.acked = fresh.store, fresh.machines, fresh.acked
	}

	c.logs = map[uint32][]kv.LogEntry{}
	c.onApply = func(id uint32, e kv.LogEntry, _ []any) { c.logs[id] = append(c.logs[id], e) }
}

func (c *lossyCluster) randomWrite() {
	mu := randomLabeledMutation(c.rng, []graph.EdgeType{1, 2, 2, 4, graphtest.FriendType})
	mu.Src %= 10
	mu.Dst %= 6
	if mu.Type == graphtest.FriendType {
		mu.Src, mu.Dst = min(mu.Src, mu.Dst), max(mu.Src, mu.Dst)+1
	}

	edge := graphtest.EdgeKey{Type: mu.Type, Src: mu.Src, Dst: mu.Dst}
	if c.write(mu, true) != graph.Changed {
		return
	}

	c.lastUse[edgeVersion{edge, mu.Time}] = c.index
	if mu.Op != graph.OpUpdate {
		src, _ := edge.Ends()
		event := historyEvent{shard: c.owner(src).Config().ID, index: c.index, edge: edge, exists: mu.Op == graph.OpAdd}
		c.history = append(c.history, event)
	}
}

func (c *lossyCluster) randomJob() {
	v := graph.Vertex{Type: graph.VertexType(1 + c.rng.Intn(2)), ID: uint64(c.rng.Intn(6))}
	req := graph.JobRequest{Vertex: v, Op: []graph.VertexOp{graph.VertexHide, graph.VertexUnhide}[c.rng.Intn(2)]}
	switch c.rng.Intn(5) {
	case 0:
		req.Op = graph.VertexDelete
	case 1:
		req.Op = graph.VertexClear
		req.Vertex, req.Clear = randomClear(c.rng, 1, 2, graphtest.FriendType)
	}

	if req.Op == graph.VertexDelete || req.Op == graph.VertexClear {
		c.hasDeletions[req.Vertex] = true
	}
	c.startJob(req, true)
}

func (c *lossyCluster) randomJobStep() {
	m := c.randomMachine(c.rng)
	before := m.Applied().Jobs
	c.stepJob(m, c.rng.Intn(3), uint64(1+c.rng.Intn(20)), true)

	for _, job := range before {
		if job.State == graph.VertexDeleting && m.VertexState(job.Vertex) == graph.VertexActive {
			c.history = append(c.history, historyEvent{shard: m.Config().ID, index: c.index, erased: job.Vertex})
		}
	}
}

func (c *lossyCluster) run(steps int) {
	for range steps {
		switch n := c.rng.Intn(24); {
		case n < 9:
			c.randomWrite()
		case n < 10:
			c.randomJob()
		case n < 16:
			c.randomJobStep()
		case n < 20:
			from, to := c.randomMachine(c.rng).Config().ID, c.randomMachine(c.rng).Config().ID
			if d := c.nextDelivery(from, to, 1+c.rng.Intn(5)); d != nil && from != to {
				c.deliver(to, d, true)
			}
		case n < 22:
			c.drain()
		default:
			c.trimAll()
		}
	}
}

// promote makes most shards lose the entries after a random index, which is at most maxLoss entries old.
func (c *lossyCluster) promote(maxLoss int) { c.promoteWithFork(maxLoss, 0) }

// promoteWithFork is like promote. The survivors do not know that their last entries were committed. They also have
// up to the given number of writes that were never committed, at positions where the lost leaders had other ones.
func (c *lossyCluster) promoteWithFork(maxLoss, uncommitted int) {
	logs := c.logs
	c.start(c.t, len(logs))
	c.epoch++

	commands := map[uint32][]byte{}
	for _, id := range c.ids() {
		last := c.index
		isRecovered := len(commands) == 0 || c.rng.Intn(4) > 0
		if isRecovered {
			last -= uint64(c.rng.Intn(1 + c.rng.Intn(maxLoss)))
		}

		c.logs[id] = slices.DeleteFunc(logs[id], func(e kv.LogEntry) bool { return e.Index > last })
		c.history = slices.DeleteFunc(c.history, func(e historyEvent) bool { return e.shard == id && e.index > last })

		applied := max(len(c.logs[id])-c.rng.Intn(1+uncommitted), 0)
		c.replay(id, c.logs[id][:applied])
		if isRecovered {
			commands[id] = c.machines[id].RecoverCommand(c.epoch)
		}
		c.replay(id, c.logs[id][applied:])
	}

	for range uncommitted {
		c.randomWrite()
	}

	for _, id := range slices.Sorted(maps.Keys(commands)) {
		c.apply(c.machines[id], true, commands[id])
	}
	c.resumeStreams()
}

func (c *lossyCluster) replay(id uint32, entries []kv.LogEntry) {
	for _, e := range entries {
		_, err := c.machines[id].Apply(e)
		graphtest.Must(c.t, err)
		graphtest.Commit(c.t, c.machines[id])
	}
}

func (c *lossyCluster) find(l graph.ListKey, neighbor uint64) (time int64, found bool) {
	list, err := c.view(l).List(l)
	graphtest.Must(c.t, err)
	e, found, err := list.Get(neighbor)
	graphtest.Must(c.t, err)
	return e.Time, found
}

// verifyHistory compares the forward edges with the writes and the erasures that have survived.
func (c *lossyCluster) verifyHistory() {
	exists := map[graphtest.EdgeKey]bool{}
	erasedAt := map[graphtest.EdgeKey]uint64{}
	for _, e := range c.history {
		if e.erased == (graph.Vertex{}) {
			exists[e.edge] = e.exists
			delete(erasedAt, e.edge)
			continue
		}
		for edge := range exists {
			if exists[edge] && edge.Touches(e.erased) {
				exists[edge] = false
				erasedAt[edge] = e.index
			}
		}
	}

	for edge, want := range exists {
		src, dst := edge.Ends()
		l := graphtest.EdgeDef(edge.Type).ForwardList(edge.Src)
		visibleTime, visible := c.find(l, edge.Dst)
		hiddenTime, hidden := c.find(l.WithDir(graph.HiddenOut), edge.Dst)

		// A write after the erasure has stored the same version again, so that write has survived after all.
		at, erased := erasedAt[edge]
		isRestored := erased && c.lastUse[edgeVersion{edge, max(visibleTime, hiddenTime)}] > at
		wantHidden := c.owner(src).VertexState(src).HidesEdges() || c.owner(dst).VertexState(dst).HidesEdges()

		switch found := visible || hidden; {
		case found && !want && !isRestored:
			c.t.Errorf("the edge %+v has returned", edge)
		case !found && want && !c.hasDeletions[src] && !c.hasDeletions[dst]:
			c.t.Errorf("the edge %+v is lost", edge)
		case found && hidden != wantHidden:
			c.t.Errorf("the edge %+v: hidden = %t, want %t", edge, hidden, wantHidden)
		}
	}
}

// Each shard loses a different end of its log during writes and jobs. The repair runs beside more of those, and meets
// interruptions and either splits or a second promotion. Only the last two may make it check all data.
func TestRepairAfterRandomLosses(t *testing.T) {
	seeds := testscale.LowerForShort[int64](150, 10)
	if testscale.Long() {
		seeds = 3000
	}

	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) { repairRandomLosses(t, seed) })
		})
	}
}

func repairRandomLosses(t *testing.T, seed int64) {
	c := newLossyCluster(t, seed)
	c.run(300)
	c.promoteWithFork(200, int(seed%2)*20)

	shards := len(c.machines)
	allowsSplits, allowsPromotion := seed%3 == 1, seed%3 == 2
	checked := c.repairAll(func() error {
		switch n := c.rng.Intn(120); {
		case n < 20:
			c.run(2)
		case n == 20:
			return errInterrupted
		case n < 23 && allowsSplits && len(c.machines) < 6:
			m := c.randomMachine(c.rng)
			own := m.Applied().Descriptor
			c.apply(m, true, codec.Split{Child: uint32(len(c.machines)), At: (own.First + own.Last) / 2}.Encode())
		case n < 23 && allowsPromotion && c.epoch == 1:
			c.promoteWithFork(60, int(seed%2)*20)
			return errInterrupted
		}
		return nil
	})
	if checked && c.epoch == 1 && len(c.machines) == shards {
		t.Error("the repair of one promotion needed a check of all data")
	}

	c.finishJobs()
	for _, id := range c.ids() {
		c.restart(id)
		if r := c.machines[id].Applied().Recoveries; r.NeedsRepair() {
			t.Errorf("shard %d still needs a repair: %+v", id, r)
		}
	}

	report, err := check.Offline(t.Context(), c.store, nil)
	if err != nil || report.Faults > 0 || report.Skipped > 0 {
		t.Errorf("the check found %q, skipped %d items, and ended with %v", report.Findings, report.Skipped, err)
	}
	c.verifyHistory()
}

func TestSingleShardNeedsNoRepair(t *testing.T) {
	s := newJobCluster(t, 1)
	s.recoverShards(1, s.ids())
	if r := s.machines[0].Applied().Recoveries; r.NeedsRepair() {
		t.Errorf("got %+v, want no repair", r)
	}
}

func TestJobEndsOnlyAfterTheRepair(t *testing.T) {
	s := newLikeCluster(t, false)
	s.markVertex(graph.VertexDelete, s.note, true)
	s.recoverShards(1, s.ids())
	for range 5 {
		s.stepJob(s.machines[1], 0, 10, true)
		s.drain()
	}
	if got := s.machines[1].VertexState(s.note); got != graph.VertexDeleting {
		t.Fatalf("the vertex is %v before the repair", got)
	}

	s.repairAll(nil)
	s.finishJobs()
}

func TestLossThatIsOlderThanTheLogNeedsACheck(t *testing.T) {
	c := newLossyCluster(t, 1)
	for _, id := range c.ids() {
		c.apply(c.machines[id], true, encodeRetention(graph.Retention{Age: time.Second}))
	}

	// Only shard 0 loses these entries.
	kept := len(c.logs[0])
	for range 4 {
		c.run(50)
		c.clockOffset += 2 * time.Second.Microseconds()
	}
	c.logs[0] = c.logs[0][:kept]
	c.history = nil
	c.promote(1)

	if !c.repairAll(nil) {
		t.Error("the repair ended without a check")
	}
	c.finishJobs()
	c.runOfflineCheck()
}

// The edge's own shard has kept the write, and the shard of the destination has lost the string ID.
func TestRepairDeletesEdgeWhoseStringIDIsLost(t *testing.T) {
	schema := schemaWithStringIDs(t)
	for name, c := range map[string]struct {
		recoveries uint32
		trimmed    bool // the sender cannot deliver the edge again
	}{
		"skipped":         {1, true},
		"delivered again": {1, false},
		"by a check":      {2, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newLikeCluster(t, false)
			if c.trimmed {
				s.trimAll()
			}
			s.lose(1, newJobCluster(t, 2))
			for _, id := range s.ids() {
				s.apply(s.machines[id], true, codec.EncodeInit(schema, 2))
			}

			for epoch := range c.recoveries {
				s.recoverShards(epoch+1, s.ids())
			}
			s.repairAll(nil)
			s.wantLike("after the repair", "absent")
		})
	}
}

func schemaWithStringIDs(t *testing.T) *graph.Schema {
	schema, err := graph.DecodeSchema([]byte(strings.Replace(
		strings.Replace(string(graphtest.WithFriends().Encode()), `"version":2`, `"version":3`, 1),
		`{"name":"note",`, `{"name":"note","ids":"string",`, 1)))
	graphtest.Must(t, err)
	return schema
}

// A shard that only an earlier promotion had recovered read its whole log for edges without string IDs.
func TestRepairWithoutALossReadsNoOldChanges(t *testing.T) {
	s := newLikeCluster(t, false)
	for _, id := range s.ids() {
		s.apply(s.machines[id], true, codec.EncodeInit(schemaWithStringIDs(t), 2))
	}
	s.recoverShards(1, []uint32{0})
	s.repairAll(nil)

	s.recoverShards(2, []uint32{1})
	checker, comparison := repairHost{testCluster: s.testCluster}.checker()
	done, err := checker.RepairFromLogs(t.Context(), comparison)
	if err != nil || !done.Ran || done.Compared > 0 {
		t.Errorf("RepairFromLogs = %+v, %v; want a repair that compares no edge", done, err)
	}
}

// lose takes a shard back to its state in another cluster.
func (c likeCluster) lose(id uint32, old *jobCluster) {
	c.machines[id], old.machines[id] = old.machines[id], c.machines[id]
}

// Both copies are hidden, each for a reason that no longer exists.
func TestRepairShowsEdgeThatALostJobHasHidden(t *testing.T) {
	s, old := newLikeCluster(t, false), newLikeCluster(t, false)
	for _, c := range []likeCluster{s, old} {
		c.markVertex(graph.VertexHide, c.user, true)
		c.finishJobs()
	}

	s.markVertex(graph.VertexUnhide, s.user, true)
	s.finishJobs()
	s.runJob(graph.VertexHide)
	s.trimAll()

	s.lose(1, old.jobCluster)
	s.promote()
	s.wantLike("after the repair", "visible")
}

// The shard of the forward edge loses everything since the like was added.
func TestErasureCoversEveryVersionOfAnEdge(t *testing.T) {
	write := func(s likeCluster, op graph.Op, time int64) {
		s.write(graph.Mutation{Op: op, Type: 1, Src: s.user.ID, Dst: s.note.ID, Time: time}, true)
		s.drain()
	}

	for name, run := range map[string]func(likeCluster){
		"with an older time": func(s likeCluster) {
			write(s, graph.OpUpdate, 2)
			s.runJob(graph.VertexDelete)
		},
		"added and deleted again": func(s likeCluster) {
			s.runJob(graph.VertexDelete)
			write(s, graph.OpAdd, s.now()+1)
			write(s, graph.OpDelete, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, old := newLikeCluster(t, false), newLikeCluster(t, false)
			write(s, graph.OpUpdate, 5)
			write(old, graph.OpUpdate, 5)
			run(s)
			s.trimAll()

			s.lose(0, old.jobCluster)
			s.promote()
			s.wantLike("after the repair", "absent")
		})
	}
}

// The parent's log has the erasure, and only the child's log has the add that followed it.
func TestRepairSparesEdgeThatWasAddedAgainAfterASplit(t *testing.T) {
	s := newLikeCluster(t, false)
	command := s.machines[1].RecoverCommand(1)
	s.runJob(graph.VertexDelete)

	s.split(1, 2, graph.SlotOf(s.note))
	s.drain()
	s.write(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: s.user.ID, Dst: s.note.ID, Time: 1}, true)
	s.drain()

	s.apply(s.machines[1], true, command)
	s.resumeStreams()
	s.repairAll(nil)
	s.wantLike("after the repair", "visible")
}

// The author's counter has counted a label that the forward edge has lost.
func TestDeleteDuringRepairSubtractsTheLabelThatWasCounted(t *testing.T) {
	t.Run("from logs", func(t *testing.T) { testDeleteDuringRepair(t, codec.RepairFromLogs) })
	t.Run("by check", func(t *testing.T) { testDeleteDuringRepair(t, codec.RepairByCheck) })
}

func testDeleteDuringRepair(t *testing.T, stage codec.RepairStage) {
	c := newLossyCluster(t, 1)
	user := graphtest.IDInSlots(1, 0, 10, 1)
	note := graphtest.IDInSlots(2, graph.NumSlots-10, graph.NumSlots-1, 1)
	write := func(op graph.Op, edgeType graph.EdgeType, labels ...string) {
		props := edgelist.Attributes{Labels: labels}.Encode()
		c.write(graph.Mutation{Op: op, Type: edgeType, Src: user, Dst: note, Time: 1, Props: props}, true)
		c.drain()
	}
	write(graph.OpAdd, 4)
	write(graph.OpAdd, 2, "1")

	kept := len(c.logs[0])
	write(graph.OpUpdate, 2, "2")
	c.logs[0] = c.logs[0][:kept]
	c.promote(1)

	for id := range uint32(len(c.machines)) {
		m := c.machines[id]
		r := m.Applied().Recoveries
		c.apply(m, true, codec.StageChange{Incident: r.Incident, From: r.Stage, To: stage}.Encode())
	}

	write(graph.OpDelete, 2)
	if r := c.runOfflineCheck(); r.Faults > 0 {
		t.Errorf("got the faults %q before the repair", r.Findings)
	}

	c.repairAll(nil)
	if r := c.runOfflineCheck(); r.Faults > 0 {
		t.Errorf("got the faults %q", r.Findings)
	}
}

// A check cannot find a request that both shards have lost the record of.
func TestJobScansAgainAfterACheck(t *testing.T) {
	s := newLikeCluster(t, false)
	s.markVertex(graph.VertexHide, s.note, true)
	s.finishScan(1)

	m := s.machines[1]
	for _, to := range []codec.RepairStage{codec.RepairByCheck, codec.NoRepair} {
		r := m.Applied().Recoveries
		s.apply(m, true, codec.StageChange{Incident: r.Incident, From: r.Stage, To: to}.Encode())
	}
	if m.Applied().Jobs[0].Scanned {
		t.Error("the job does not scan its lists again")
	}
}

func TestJobDoesNotEndOnAListThatIsBeingRefilled(t *testing.T) {
	s := newLikeCluster(t, false)
	s.markVertex(graph.VertexDelete, s.note, true)
	s.apply(s.machines[1], true, codec.EncodeClearList(graphtest.LikesOfNote(s.note.ID)))
	for range 3 {
		s.stepJob(s.machines[1], 0, 10, true)
	}

	s.repairAll(nil)
	s.finishJobs()
	s.wantLike("after the job", "absent")
}

// Other shards have seen the positions that followed the first recovery.
func TestRecoveryPassesThePositionsOfALostRecovery(t *testing.T) {
	first, second := newJobCluster(t, 2), newJobCluster(t, 2)
	first.recoverShards(1, first.ids())
	second.recoverShards(2, second.ids())

	seen, next := first.machines[0].Applied().Position, second.machines[0].Applied().Position
	if next < seen+codec.RecoveryGap {
		t.Errorf("the second recovery continues at %d, and the first at %d", next, seen)
	}
}

func TestSplitNearALossNeedsACheck(t *testing.T) {
	wantCheck := func(t *testing.T, s *jobCluster, id uint32) {
		if got := s.machines[id].Applied().Recoveries.Stage; got != codec.RepairByCheck {
			t.Errorf("shard %d is in stage %d, want %d", id, got, codec.RepairByCheck)
		}
	}

	t.Run("repeated split", func(t *testing.T) {
		s := newJobCluster(t, 2)
		s.recoverShards(1, s.ids())
		s.split(0, 2, graph.NumSlots/4)
		wantCheck(t, s, 0)
		wantCheck(t, s, 2)
	})

	t.Run("unknown sender", func(t *testing.T) {
		s := newJobCluster(t, 2)
		d := codec.Delivery{From: 2, UpTo: 5}
		s.apply(s.machines[1], true, d.Encode())
		s.recoverShards(1, s.ids())
		wantCheck(t, s, 1)
	})
}

// The receiver has heard from the child of a split that was lost and then repeated.
func TestChildOfARepeatedSplitWaitsForItsParent(t *testing.T) {
	s := newJobCluster(t, 2)
	deliver := func(d codec.Delivery) (rejected string) {
		res := s.apply(s.machines[1], true, d.Encode())
		return codec.DeliverResults(res[0])[0].Rejected
	}
	deliver(codec.Delivery{From: 2, UpTo: 5})

	next := codec.Delivery{From: 2, UpTo: 101, Predecessor: codec.Predecessor{Shard: 0, Base: 100}}
	if deliver(next) == "" {
		t.Error("the child has overtaken its parent")
	}

	deliver(codec.Delivery{From: 0, UpTo: 100})
	if rejected := deliver(next); rejected != "" {
		t.Error(rejected)
	}
}

// A shard that was split off or restored has the gaps of earlier recoveries, and streams that have sent nothing.
func TestEmptyDeliveryAfterAnOldRecoveryNeedsNoRepair(t *testing.T) {
	s := newJobCluster(t, 2)
	probe := codec.Delivery{From: 0, Gaps: 1}
	s.apply(s.machines[1], true, probe.Encode())
	if r := s.machines[1].Applied().Recoveries; r.NeedsRepair() {
		t.Errorf("got %+v, want no repair", r)
	}
}
