package state_test

import (
	"fmt"
	"math"
	"math/rand"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/bulk"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// Two sets of state machines apply the same random log. One set keeps running, and the other is
// reopened from its store after every entry. Their results, their state in memory and their stored
// rows must be equal.
func TestReopenedMachineMatchesRunningMachine(t *testing.T) {
	t.Parallel()
	testscale.SkipRace(t, "the test needs several slow seeds to apply every kind of command")
	seeds := testscale.LowerForShort[int64](12, 3)
	if testscale.Long() {
		seeds = 400
	}
	applied, ran := map[byte]bool{}, int64(0)
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := newReopenTest(t, seed, applied)
			r.bulkLoad(seed%3 != 0)
			for range 3 {
				r.runSteps(60)
				r.backupAndRestore()
			}
			r.runSteps(100)
			r.announceCounters()
			r.compareStores()
			r.dropTypes()
			r.compareStores()
			ran++
		})
	}
	if ran < seeds {
		return
	}
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	for kind := range byte(255) {
		_, err := m.ApplyCommand([]byte{kind})
		if known := err == nil || err.Error() != codec.ErrUnknownCommand(kind).Error(); known && !applied[kind] {
			t.Errorf("command kind %#x was never applied; add it to reopenTest.randomCommand", kind)
		}
	}
}

type reopenTest struct {
	t                 *testing.T
	rng               *rand.Rand
	running, reopened *testCluster
	seed              int64
	applied           map[byte]bool // the kinds of commands
}

func newReopenTest(t *testing.T, seed int64, applied map[byte]bool) *reopenTest {
	r := &reopenTest{t: t, rng: rand.New(rand.NewSource(seed)), seed: seed, applied: applied}
	r.use(newJobCluster(t, 2).testCluster, newJobCluster(t, 2).testCluster)
	r.running.clockOffset = graph.StartOf1971 // No period starts before 1970.
	return r
}

// use continues the test with two equal sets of machines.
func (r *reopenTest) use(running, reopened *testCluster) {
	r.running, r.reopened = running, reopened
	for _, s := range []*testCluster{r.running, r.reopened} {
		s.smallPages = r.seed%2 == 0
		s.onMismatch = nil // Random repair commands clear inverse lists.
		for _, m := range s.machines {
			m.Config().OnMismatch = nil
			s.configurePages(m)
		}
	}
	r.running.onApply = func(id uint32, e kv.LogEntry, want []any) {
		for _, cmd := range e.Commands {
			r.applied[cmd[0]] = true
		}
		r.replay(id, e, want)
	}
}

// replay applies an entry to the second set of machines, reopens the machine and compares it.
func (r *reopenTest) replay(id uint32, e kv.LogEntry, want []any) {
	running, s := r.running.machines[id], r.reopened
	s.clockOffset = r.running.clockOffset
	if got := s.apply(s.machines[id], true, e.Commands...); !reflect.DeepEqual(got, want) {
		r.t.Fatalf("shard %d, entry %d (%.40x): the reopened machine returned %+v, want %+v",
			id, e.Index, e.Commands, got, want)
	}
	s.machines[id].Close()
	s.open(id)
	if running.AfterEntry().Write || running.Applied().Restoring {
		return // The running machine completes a split or a restore when it writes its batch.
	}
	r.compare(fmt.Sprintf("shard %d after entry %d (%.40x)", id, e.Index, e.Commands), replicatedState(s.machines[id]),
		replicatedState(running))
}

// replicatedState formats the fields that must survive a restart.
func replicatedState(m *state.Machine) string {
	var b strings.Builder
	fmt.Fprintf(&b, "schema %d, position %d, floor %d, recoveries %v\n",
		m.Applied().Schema.Version, m.Applied().Position, m.Applied().ChangesTrimmed,
		m.Applied().Recoveries)
	fmt.Fprintf(&b, "totals %x\nlineage %v\norigin %v\nretention %v\nowners %v\n",
		m.Applied().Totals.Encode(), m.Applied().Lineage, m.Applied().Origin, m.Applied().Retention, m.Applied().Owners)
	fmt.Fprintf(&b, "backfills %v\nmarks %v\nrestore %x\n", m.Applied().Backfills, m.Marks(), m.RestoreRow())
	for _, job := range m.Applied().Jobs {
		fmt.Fprintln(&b, "job", *job)
	}
	fmt.Fprintln(&b, "fan-outs", m.Applied().FanOuts)
	fmt.Fprintln(&b, "announcements", m.Applied().Announcements)
	fmt.Fprintln(&b, "purge", m.Applied().Purge)
	fmt.Fprintf(&b, "load %+v\n", m.Applied().Load)
	for _, s := range m.Streams() {
		if s.Last > 0 || s.Cursor > 0 || s.HasCursor {
			fmt.Fprintln(&b, "stream", s.Remote, "out", s.Trimmed, s.Spilled, s.Last, s.Reach, s.Predecessor,
				"in", s.HasCursor, s.Cursor)
		}
	}
	return b.String()
}

func (r *reopenTest) compare(what, reopened, running string) {
	got, want := strings.Split(reopened, "\n"), strings.Split(running, "\n")
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			r.t.Fatalf("%s:\nreopened: %s\nrunning:  %s", what, got[i], want[i])
		}
	}
}

func (r *reopenTest) compareStores() {
	for _, s := range []*testCluster{r.running, r.reopened} {
		for range 2 { // Commit twice so that each view includes the other shards' commits.
			for _, m := range s.machines {
				graphtest.Commit(r.t, m)
			}
		}
	}
	for id, m := range r.running.machines {
		r.compare(fmt.Sprintf("rows of shard %d", id), dumpState(r.t, r.reopened.machines[id]), dumpState(r.t, m))
	}
}

func (r *reopenTest) runSteps(n int) {
	s := r.running
	for range n {
		ids := s.ids()
		m, remote := s.machines[ids[r.rng.Intn(len(ids))]], ids[r.rng.Intn(len(ids))]
		s.clockOffset += r.rng.Int63n(3 * time.Second.Microseconds())
		if r.rng.Intn(4) == 0 {
			graphtest.Commit(r.t, m)
			if d := s.nextDelivery(m.Config().ID, remote, 1+r.rng.Intn(9)); d != nil && remote != m.Config().ID {
				s.deliver(remote, d, true)
			}
			continue
		}
		var cmds [][]byte
		for want := 1 + r.rng.Intn(3); len(cmds) < want; {
			if cmd := r.randomCommand(m, remote); cmd != nil {
				cmds = append(cmds, cmd)
			}
		}
		s.apply(m, r.rng.Intn(2) == 0, cmds...)
	}
}

// randomCommand returns a command for m, or nil if the kind it drew is not applicable now.
func (r *reopenTest) randomCommand(m *state.Machine, remote uint32) []byte {
	rng, s, view := r.rng, r.running, m.Views().Peek()
	vertex := graph.Vertex{Type: graph.VertexType(1 + rng.Intn(2)), ID: uint64(rng.Intn(12))}
	ref := graph.CounterRef{Key: fmt.Sprint("key", rng.Intn(4))}
	if rng.Intn(2) == 0 {
		ref = graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: vertex.ID}, Metric: 1}
	}
	expiry := rng.Int63n(2) * (s.clockOffset + rng.Int63n(time.Minute.Microseconds()))
	switch rng.Intn(31) {
	case 0:
		inc := graphtest.EditCommand(fmt.Sprint(rng.Intn(5)),
			graph.CounterEdit{Counter: ref, Kind: counter.Add, Value: 1, ExpireAt: expiry})
		return inc
	case 1:
		return graphtest.EditCommand("", graph.CounterEdit{
			Counter: ref, Kind: counter.Put, Value: rng.Int63n(9), ExpireAt: expiry, RejectPastExpiry: true,
		})
	case 2:
		return graphtest.EditCommand("", graph.CounterEdit{Counter: ref, Kind: counter.Remove})
	case 3:
		return codec.EncodeEdits([]graph.CounterEdit{{Counter: ref, Kind: counter.Add, Value: -2}}, []int{0})
	case 4:
		return []byte{codec.CmdExpire}
	case 5:
		return trimCommand(remote, s.acked[[2]uint32{m.Config().ID, remote}])
	case 6:
		return codec.EncodeSetOwners(s.machines[remote].Applied().Owners)
	case 7:
		if len(s.machines) < 5 && rng.Intn(3) == 0 {
			return codec.Split{
				Child: uint32(len(s.machines)), At: (m.Applied().Descriptor.First + m.Applied().Descriptor.Last) / 2,
			}.Encode()
		}
	case 8:
		_, c := randomClear(rng, 1)
		return codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexOp(1 + rng.Intn(4)), Vertex: vertex, Clear: c})
	case 9, 10, 11:
		if len(view.Jobs) > 0 {
			j := view.Jobs[rng.Intn(len(view.Jobs))]
			if j.Scanned {
				return codec.EncodeJobEnds(codec.JobEnd{Vertex: j.Vertex, Job: j.Job})
			}
			return codec.EncodeJobSteps(graphtest.JobStep(r.t, m, j, 4))
		}
	case 12:
		if rng.Intn(4) == 0 {
			return codec.EncodeRaiseLevel(graph.CurrentFeatureLevel)
		}
		return codec.EncodeInit(r.grow(view.Schema), 2)
	case 13:
		if rng.Intn(4) == 0 {
			return codec.EncodeFanOutStep(codec.FanOutKey{Vertex: vertex})
		}
		step, ok, err := view.NextBackfill(2, 100)
		graphtest.Must(r.t, err)
		if ok {
			return step.Encode()
		}
	case 14:
		if rng.Intn(2) == 0 {
			return codec.Barrier{Position: graph.Position(rng.Uint64()) % (view.Position + 1)}.Encode()
		}
		return codec.EncodeStreamEnd(graph.SlotOf(vertex))
	case 15:
		return codec.EncodeRepairInverse([]graph.EdgeName{{Type: 1, Src: vertex.ID, Dst: uint64(rng.Intn(12))}})
	case 16:
		return (&codec.Adjustment{
			ID:      fmt.Sprint(rng.Intn(9)),
			Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: vertex.ID}, Metric: 1}, Delta: 1,
		}).Encode()
	case 17:
		return codec.EncodeCheckpoint(1 + uint64(rng.Intn(9)))
	case 18:
		return codec.EncodeClearList(graphtest.LikesOfNote(vertex.ID))
	case 19:
		return encodeRetention(graph.Retention{Entries: 5000, Age: time.Duration(rng.Intn(60)) * time.Second})
	case 20:
		if rng.Intn(4) == 0 {
			return codec.EncodeRecover(0)
		}
		r := view.Recoveries
		switch rng.Intn(3) {
		case 0:
			edge := graph.EdgeName{Type: 1, Src: uint64(rng.Intn(30)), Dst: uint64(rng.Intn(12))}
			return codec.EncodeErasures([]codec.Erasure{{Edge: edge, Until: 25}})
		case 1:
			correction := codec.Correction{Counter: graph.CounterRef{Vertex: vertex, Metric: 1}, Delta: 1}
			return codec.Corrections{Incident: r.Incident, Deltas: []codec.Correction{correction}}.Encode()
		}
		return codec.StageChange{Incident: r.Incident, From: r.Stage, To: codec.RepairStage(rng.Intn(4))}.Encode()
	case 21:
		if remote != m.Config().ID {
			return codec.Skip{From: remote, To: 1}.Encode()
		}
	case 28, 29:
		ref = graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: vertex.ID}, Metric: 1}
		at := s.clockOffset - rng.Int63n(4*time.Hour.Microseconds())
		return graphtest.EditCommand("", graph.CounterEdit{Counter: ref, Kind: counter.Add, Value: 3, Time: at})
	case 30:
		if rng.Intn(2) == 0 {
			return codec.EncodeFanOutStep(codec.FanOutKey{})
		}
		s.clockOffset += rng.Int63n(6 * time.Hour.Microseconds())
		keys, _, err := view.FindExpiredPeriods(nil, s.clockOffset, 1000)
		graphtest.Must(r.t, err)
		return codec.EncodeTrimPeriods(keys)
	case 27:
		id := graph.StringID{Type: stringVertexType, Text: fmt.Sprint(rng.Intn(9)), Hash: uint64(rng.Intn(2)) << 63}
		if rng.Intn(2) == 0 {
			first, _, _ := id.Probe(func(graph.Vertex) (string, error) { return "", nil })
			sweeps := []codec.StringIDSweep{
				{Retire: []graph.Vertex{first}},
				{Revive: []graph.Vertex{first}},
				{Retire: []graph.Vertex{first}, Erase: []graph.Vertex{first}, RetiredBy: math.MaxInt64},
			}
			return sweeps[rng.Intn(len(sweeps))].Encode()
		}
		colliding := graph.StringID{Type: id.Type, Text: fmt.Sprint(rng.Intn(9)), Hash: id.Hash}
		return codec.EncodeIntern([]graph.StringID{id, colliding}, []int{0, 1})
	default:
		var ms []graph.Mutation
		for range 12 {
			mu := graphtest.RandomMutation(rng, []graph.EdgeType{1, 1, 2, 3, 4, graphtest.FriendType})
			if mu.Type != graphtest.FriendType || mu.Src < mu.Dst {
				ms = append(ms, s.withRandomExpiry(rng, mu))
			}
		}
		// The command has no version, the current one, an earlier one, or a later one.
		current := view.Schema.Version
		versions := []uint64{0, 0, current, current, current - 1, current + 1<<48}
		return codec.Guard(versions[rng.Intn(len(versions))], graphtest.MutateCommand(ms...))
	}
	return nil
}

// bulkLoad loads likes into the empty shards, with other commands between the phases. It then
// commits or aborts the load.
func (r *reopenTest) bulkLoad(commit bool) {
	s := r.running
	schema := s.machines[0].Applied().Schema
	def, _ := schema.EdgeTypeByID(1)
	step := func(id uint32, c codec.UploadCommand) {
		c.UploadID = loadID(1)
		// The test injects CmdRecover at random. If a shard applies it before the first part of the
		// load, the shard aborts the load and must reject all parts.
		m := s.machines[id]
		wantRejected := c.Op == codec.UploadOpStage && m.Recoveries() > 0 &&
			m.Applied().Load.Phase == graph.UploadAborting
		res := s.apply(m, r.rng.Intn(2) == 0, c.Encode())[0].(codec.DeliverResult)
		if (res.Rejected != "") != wantRejected {
			r.t.Fatalf("shard %d, load operation %d: got rejection %q, want rejected %v",
				id, c.Op, res.Rejected, wantRejected)
		}
	}
	phase := func(op codec.UploadOp) {
		for _, id := range s.ids() {
			step(id, codec.UploadCommand{Op: op, Types: []graph.EdgeType{def.ID}})
		}
		r.runSteps(3)
	}
	phase(codec.UploadOpBegin)
	phase(codec.UploadOpStart)
	b := bulk.NewBuilder(bulk.Config{
		PartBytes: 500, RunBytes: 1 << 20, TempDir: r.t.TempDir(), Lists: edgelist.DefaultOptions(),
	})
	defer b.Close()
	for range 50 {
		m := graph.Mutation{
			Op: graph.OpAdd, Type: def.ID, Src: uint64(r.rng.Intn(12)), Dst: uint64(r.rng.Intn(12)), Time: 1,
		}
		graphtest.Must(r.t, b.Add(def, new(s.withRandomExpiry(r.rng, m))))
	}
	_, err := b.Build(s.machines[0].Applied().Owners, 1, func(p graph.UploadPart, _ float64) error {
		step(p.Shard, codec.UploadCommand{Op: codec.UploadOpStage, Part: p})
		return nil
	})
	graphtest.Must(r.t, err)
	phase(codec.UploadOpPrepare)
	if commit {
		phase(codec.UploadOpCommit)
	}
	for _, id := range s.ids() {
		for s.machines[id].Applied().Load.Phase < graph.UploadAborted {
			step(id, codec.UploadCommand{Op: codec.UploadOpAbort})
			step(id, s.nextDiscard(id, 1+r.rng.Intn(20)))
		}
	}
	phase(codec.UploadOpRelease)
}

// announceCounters makes the derived counters incomplete and then complete, and starts to announce them.
func (r *reopenTest) announceCounters() {
	s := r.running
	grown := r.grow(s.machines[0].Applied().Schema)
	incomplete := grown.Recomputing(grown.DerivedCounters())
	for _, schema := range []*graph.Schema{incomplete, incomplete.Completed(incomplete.IncompleteCounters())} {
		for _, id := range s.ids() {
			s.apply(s.machines[id], true, codec.EncodeInit(schema, 2))
		}
	}

	for _, id := range s.ids() {
		m := s.machines[id]
		graphtest.Commit(r.t, m)
		step, err := m.Views().Peek().NextAnnouncement(1, 100)
		graphtest.Must(r.t, err)
		s.apply(m, false, step.Encode())
	}
}

// dropTypes drops most types in one shard after another, and purges them between random commands.
func (r *reopenTest) dropTypes() {
	schema, err := r.grow(r.running.machines[0].Applied().Schema).Successor(onlyFollows(r.t))
	graphtest.Must(r.t, err)
	s := r.running
	for _, id := range s.ids() {
		m := s.machines[id]
		s.apply(m, true, codec.EncodeInit(schema, 2))
		step := nextPurgeStep(r.t, m)
		r.runSteps(5)
		s.apply(m, false, step)
		r.runSteps(5)
	}
	// A shard that was split off during a purge must finish that purge itself.
	for _, id := range s.ids() {
		if m := s.machines[id]; m.Applied().Purge != nil {
			graphtest.Commit(r.t, m)
			s.apply(m, false, nextPurgeStep(r.t, m))
		}
	}
}

// grow returns grownSchema as a successor of current. It returns current if that has already grown.
func (r *reopenTest) grow(current *graph.Schema) *graph.Schema {
	if current.HasVertexType(stringVertexType) || current.VertexTypeDropped(stringVertexType) {
		return current
	}
	s := grownSchema(r.t)
	s.Version = current.Version + 2
	return s
}

const stringVertexType = 9

// grownSchema adds friends, derived counters, periods and a vertex type with string IDs.
func grownSchema(t *testing.T) *graph.Schema {
	const version = 3
	s, err := graphtest.ExtendedSchema(version, true, true)
	graphtest.Must(t, err)
	tag := fmt.Sprintf(`"vertices":[{"name":"tag","id":%d,"ids":"string"},`, stringVertexType)
	const periods = `"periods":{"step":"1h","keep":"3h"},`
	const sum = `"name":"views_received","id":3,"derived":{"sum":"views","over":"published"}},{`
	s, err = graph.DecodeSchema([]byte(strings.NewReplacer(
		`"vertices":[`, tag,
		`"name":"views",`, periods+`"name":"views",`,
		`"name":"favorites_received",`, periods+sum+periods+`"name":"favorites_received",`,
	).Replace(string(s.Encode()))))
	graphtest.Must(t, err)
	return s
}

// backupAndRestore continues the test in new clusters that get the current data rows, with other commands between
// the phases. One restore in four follows another that was aborted, and one follows another that was abandoned.
func (r *reopenTest) backupAndRestore() {
	old := r.running
	old.drain()
	r.compareStores()

	var position graph.Position
	var schema *graph.Schema
	for _, id := range old.ids() {
		v := old.machines[id].Applied()
		position = max(position, v.Position)
		if schema == nil || v.Schema.Version > schema.Version {
			schema = v.Schema
		}
	}

	r.use(newRestoreCluster(r.t, 2), newRestoreCluster(r.t, 2))
	s := r.running
	s.clockOffset = old.clockOffset + int64(old.index)

	attempts := [][]codec.UploadOp{restoreSteps}
	switch r.rng.Intn(4) {
	case 0:
		attempts = [][]codec.UploadOp{{codec.UploadOpBegin, codec.UploadOpStage, codec.UploadOpAbort}, restoreSteps}
	case 1:
		attempts = [][]codec.UploadOp{{codec.UploadOpBegin, codec.UploadOpStage}, restoreSteps}
	}

	c := codec.UploadCommand{Position: position, Schema: graph.RestorePlaceholder().Restored(schema, 1).Encode()}
	for i, ops := range attempts {
		c.UploadID = restoreID(uint64(i + 1))
		for _, c.Op = range ops {
			for _, id := range s.ids() {
				c.Part = lastPart(restorableRows(r.t, old.store, s.machines[id].Applied().Descriptor))
				if rejected := s.applyRestore(id, c); rejected != "" {
					r.t.Fatalf("shard %d rejected restore operation %d: %s", id, c.Op, rejected)
				}
			}
			r.runSteps(3)
		}
	}
}

func restorableRows(t *testing.T, store kv.Reader, own *graph.ShardDescriptor) []byte {
	it, err := store.NewIter(codec.DataSpan(own))
	graphtest.Must(t, err)
	defer it.Close()
	var b backup.Builder
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.Value()
		graphtest.Must(t, err)
		if codec.InBackup(it.Key()) {
			b.Add(it.Key(), value)
		}
	}
	graphtest.Must(t, it.Error())
	return b.Content
}
