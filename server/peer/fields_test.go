package peer

import (
	"context"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/counter"
)

// This package copies every argument and result by hand. The test fills them by reflection, so it fails if a copy
// omits or confuses a field, also one that is added later.
func TestEveryFieldCrossesBetweenNodes(t *testing.T) {
	node := new(mirrorNode)
	_, client := serve(t, node, nil)

	for method := range reflect.TypeFor[Local]().Methods() {
		t.Run(method.Name, func(t *testing.T) {
			for seed := range uint64(16) {
				// Each side gets its own copy of the values, because some encoders work in place.
				sent := newSampleCall(method, seed)
				want := newSampleCall(method, seed)
				node.reply = newSampleCall(method, seed)

				got := sent.invoke(t, client)
				if diff := diffValues(want.inputs(), node.received); diff != "" {
					t.Fatalf("copy each argument in this package's client and server (-sent +received):\n%s", diff)
				}
				if diff := diffValues(want.outputs(), got); diff != "" {
					t.Fatalf("the client received other results (-sent +received):\n%s", diff)
				}
			}
		})
	}
}

func diffValues(want, got []any) string {
	return cmp.Diff(want, got,
		cmpopts.EquateEmpty(),
		cmpopts.EquateApproxTime(time.Minute), // The start of a call travels as its age.
		cmp.Transformer("error", func(err error) string { return fmt.Sprintf("%#v", err) }),
		cmp.Transformer("token", (*graph.Token).Encode),
		cmp.Transformer("schema", (*graph.Schema).Encode),
	)
}

// sampleCall holds the values of one call, without its context and its error.
type sampleCall struct {
	method  string
	args    []any
	results []any
	// callback is the type of the last parameter if the method passes its results to a function, or nil.
	callback reflect.Type
}

// newSampleCall returns a call whose values depend only on the arguments.
func newSampleCall(method reflect.Method, seed uint64) *sampleCall {
	s := sampler{
		rng:     rand.New(rand.NewPCG(seed, 0)),
		allTrue: seed == 0,
	}

	call := &sampleCall{method: method.Name}
	for i := 1; i < method.Type.NumIn(); i++ {
		if in := method.Type.In(i); in.Kind() == reflect.Func && method.Type.NumOut() == 1 {
			call.callback = in
			call.results = append(call.results, s.sample(in.In(0)))
			continue
		}
		call.args = append(call.args, s.sample(method.Type.In(i)))
	}
	for i := range method.Type.NumOut() - 1 {
		call.results = append(call.results, s.sample(method.Type.Out(i)))
	}

	call.relateValues()
	return call
}

// relateValues establishes the rules that hold between several values of a call.
func (c *sampleCall) relateValues() {
	switch c.method {
	case "Mutate":
		mutations := c.args[0].([]graph.Mutation)
		mutations[1].Single = mutations[0].Single

	case "Lookup":
		keepOneRow(c.args[1].([]graph.Lookup))

	case "LookupVersioned":
		keepOneRow(c.args[0].([]graph.Lookup))

	case "ReadFills":
		// A fill describes the vertex of its request.
		fills := c.args[1].([]graph.Fill)
		for i, request := range c.args[0].([]graph.FillRequest) {
			for j := range sampleLength {
				fills[i].Metrics[j].Counter.Vertex = request.List.Vertex
				fills[i].Metrics[j].Counter.Period = 0 // No cache holds periods.
				fills[i].Counts[j].List.Vertex = request.List.Vertex
			}
		}
	}
}

// keepOneRow gives each of the two lookups one result. Only the first has IDs.
func keepOneRow(qs []graph.Lookup) {
	qs[0].IDs = qs[0].IDs[:1]
	qs[1].IDs = nil
}

// firstOutput returns the index of the first argument that the method fills with results.
func (c *sampleCall) firstOutput() int {
	switch c.method {
	case "LookupVersioned":
		return len(c.args) - 2
	case "Lookup", "ReadLists", "FindNeighbors", "VertexStates", "LookupIDs", "LookupStrings", "InternIDs",
		"LastChanges", "ReadFills":
		return len(c.args) - 1
	}
	return len(c.args)
}

func (c *sampleCall) inputs() []any  { return c.args[:c.firstOutput()] }
func (c *sampleCall) outputs() []any { return slices.Concat(c.args[c.firstOutput():], c.results) }

// invoke calls the method of the client, and returns the outputs.
func (c *sampleCall) invoke(t *testing.T, client *Client) []any {
	args := []reflect.Value{reflect.ValueOf(testCtx(t))}
	for i, arg := range c.args {
		args = append(args, reflect.ValueOf(arg))
		if i >= c.firstOutput() {
			reflect.ValueOf(arg).Clear()
		}
	}

	var received []reflect.Value
	if c.callback != nil {
		args = append(args, reflect.MakeFunc(c.callback, func(in []reflect.Value) []reflect.Value {
			received = append(received, in...)
			return []reflect.Value{reflect.Zero(c.callback.Out(0))}
		}))
	}

	results := reflect.ValueOf(client).MethodByName(c.method).Call(args)
	last := len(results) - 1
	if err := results[last]; !err.IsNil() {
		t.Fatal(err)
	}

	c.results = nil
	for _, result := range append(results[:last], received...) {
		c.results = append(c.results, result.Interface())
	}
	return c.outputs()
}

// sampleLength is the length of every slice and map.
const sampleLength = 2

// sampler fills values with random contents. Only a Boolean can be zero, unless adjust says otherwise.
type sampler struct {
	rng     *rand.Rand
	allTrue bool
}

func (s sampler) sample(t reflect.Type) any {
	v := reflect.New(t).Elem()
	s.fill(v)
	return v.Interface()
}

func (s sampler) fill(v reflect.Value) {
	if s.fillOpaque(v.Addr().Interface()) {
		return
	}

	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(s.allTrue || s.rng.IntN(2) == 0)
	case reflect.Int, reflect.Int8: // An int holds a length or a limit.
		v.SetInt(1 + s.rng.Int64N(100))
	case reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(int64(s.rng.Uint64() | 1))
	case reflect.Uint8: // Some of these share a byte with a flag.
		v.SetUint(10 + s.rng.Uint64N(118))
	case reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(s.rng.Uint64() | 1)
	case reflect.Float64:
		v.SetFloat(1 + s.rng.Float64())
	case reflect.String:
		v.SetString(fmt.Sprint(s.rng.Uint32()))
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		s.fill(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), sampleLength, sampleLength))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			s.fill(v.Index(i))
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		for range sampleLength {
			v.SetMapIndex(reflect.ValueOf(s.sample(v.Type().Key())), reflect.ValueOf(s.sample(v.Type().Elem())))
		}
	case reflect.Struct:
		for _, field := range v.Fields() {
			s.fill(field)
		}
	default:
		panic("bug: no sample value for " + v.Type().String())
	}

	s.adjust(v.Addr().Interface())
}

// fillOpaque fills the types that have an encoding of their own or a small range. It returns false for others.
func (s sampler) fillOpaque(pointer any) bool {
	switch p := pointer.(type) {
	case *error:
		*p = &graph.MovedError{Shard: s.rng.Uint32(), Leader: "b"}
	case **graph.Token:
		*p = testToken(graph.Position(s.rng.Uint64() | 1))
	case **graph.Schema:
		*p = graph.DefaultSchema()
	case *time.Time:
		*p = time.Now().Add(-time.Hour)
	case *time.Duration:
		*p = time.Duration(1+s.rng.IntN(5000)) * time.Millisecond
	case *graph.Slot:
		*p = graph.Slot(1 + s.rng.IntN(graph.NumSlots-1))
	case *graph.Direction:
		*p = graph.In
	case *func(check.Progress): // Progress is reported only within a node.
	default:
		return false
	}
	return true
}

// adjust makes a value valid, and clears the fields that need not reach another node. Each needs a reason.
func (s sampler) adjust(pointer any) {
	switch p := pointer.(type) {
	case *graph.WriteID:
		p.Late = false // The leader derives it from the age of the call.
	case *graph.ReadOptions:
		p.PreferLeader = false // It only guides the choice of a node.
	case *graph.CounterEdit:
		p.Single = false // Only the router's admission control uses it.
	case *graph.ShardJobs:
		p.SlotFraction = 0 // The router sets it.
	case *check.Report:
		// Only the node that coordinates a check sets these.
		p.Repairable = 0
		p.StaleTotals = 0
		p.RepairedFaults = 0
		p.Repaired = nil
	case *counter.Bounds:
		if !p.HasMin {
			p.Min = 0
		}
		if !p.HasMax {
			p.Max = 0
		}
	case *graph.FoundNeighbors:
		p.Indexes = []uint32{1, 1} // They refer to the neighbors of the request.
	case *graph.Fill:
		for i := range sampleLength {
			p.Metrics[i].Counter.Key = "" // A metric has no key.
		}
	}
}

// mirrorNode records the inputs of a call, and answers with the outputs of reply. It does not embed Local, so that
// a new method cannot escape the test.
type mirrorNode struct {
	reply    *sampleCall
	received []any
}

func (n *mirrorNode) serve(args ...any) error {
	first := n.reply.firstOutput()
	n.received = args[:first]
	for i := first; i < len(args); i++ {
		reflect.Copy(reflect.ValueOf(args[i]), reflect.ValueOf(n.reply.args[i]))
	}
	return nil
}

// answer serves a method that has one result besides its error.
func answer[R any](n *mirrorNode, args ...any) (R, error) {
	return n.reply.results[0].(R), n.serve(args...)
}

func (n *mirrorNode) Mutate(
	_ context.Context, ms []graph.Mutation, wait graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	return n.reply.results[0].([]graph.MutationResult), n.reply.results[1].(*graph.Token), n.serve(ms, wait)
}

func (n *mirrorNode) Lookup(
	_ context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	return answer[*graph.Token](n, ro, qs, w, results)
}

func (n *mirrorNode) LookupVersioned(
	_ context.Context, qs []graph.Lookup, slots []graph.Slot,
	results []graph.LookupResult, versions []graph.ReadVersion,
) error {
	return n.serve(qs, slots, results, versions)
}

func (n *mirrorNode) ListEdges(_ context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error) {
	return answer[graph.ListPage](n, ro, q)
}

func (n *mirrorNode) ReadLists(
	_ context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
) (*graph.Token, error) {
	return answer[*graph.Token](n, ro, reads, runs)
}

func (n *mirrorNode) FindNeighbors(
	_ context.Context, ro graph.ReadOptions, lists []graph.ListKey, neighbors []uint64, found []graph.FoundNeighbors,
) (*graph.Token, error) {
	return answer[*graph.Token](n, ro, lists, neighbors, found)
}

func (n *mirrorNode) MergeLists(
	_ context.Context, ro graph.ReadOptions, q graph.MergeQuery,
) (graph.MergedEdges, *graph.Token, error) {
	return n.reply.results[0].(graph.MergedEdges), n.reply.results[1].(*graph.Token), n.serve(ro, q)
}

func (n *mirrorNode) ShardRanking(_ context.Context, q graph.RankingQuery) (graph.Ranking, error) {
	return answer[graph.Ranking](n, q)
}

func (n *mirrorNode) ShardTotals(_ context.Context, q graph.TotalsQuery) (graph.Totals, error) {
	return answer[graph.Totals](n, q)
}

func (n *mirrorNode) EditCounters(_ context.Context, edits []graph.CounterEdit) ([]graph.EditResult, error) {
	return answer[[]graph.EditResult](n, edits)
}

func (n *mirrorNode) VertexJobs(_ context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error) {
	return answer[[]graph.JobResult](n, reqs)
}

func (n *mirrorNode) ShardJobs(_ context.Context, shard uint32) (graph.ShardJobs, error) {
	return answer[graph.ShardJobs](n, shard)
}

func (n *mirrorNode) ShardMayLoseData(
	_ context.Context, shard graph.ShardDescriptor, next *graph.Schema,
) (bool, error) {
	return answer[bool](n, shard, next)
}

func (n *mirrorNode) VertexStates(
	_ context.Context, vs []graph.Vertex, wantMarks []uint32, states []graph.VertexState,
) ([]graph.ShardMarks, error) {
	return answer[[]graph.ShardMarks](n, vs, wantMarks, states)
}

func (n *mirrorNode) LookupIDs(
	_ context.Context, ro graph.ReadOptions, ids []graph.StringID, internal []uint64,
) error {
	return n.serve(ro, ids, internal)
}

func (n *mirrorNode) LookupStrings(
	_ context.Context, ro graph.ReadOptions, vs []graph.Vertex, texts []string,
) error {
	return n.serve(ro, vs, texts)
}

func (n *mirrorNode) InternIDs(_ context.Context, ids []graph.StringID, internal []uint64) error {
	return n.serve(ids, internal)
}

func (n *mirrorNode) ChangeRows(_ context.Context, req graph.ChangesRequest) (graph.ChangeRows, error) {
	return answer[graph.ChangeRows](n, req)
}

func (n *mirrorNode) LastChanges(
	_ context.Context, ro graph.ReadOptions, shard uint32, slots []graph.Slot, at []graph.Position,
) (graph.ShardHead, error) {
	return answer[graph.ShardHead](n, ro, shard, slots, at)
}

func (n *mirrorNode) ReadFills(_ context.Context, requests []graph.FillRequest, fills []graph.Fill) error {
	return n.serve(requests, fills)
}

func (n *mirrorNode) Deliver(_ context.Context, to uint32, delivery []byte) ([]byte, error) {
	return answer[[]byte](n, to, delivery)
}

func (n *mirrorNode) Check(_ context.Context, progress func(check.Progress)) (check.Report, error) {
	return answer[check.Report](n, progress)
}

func (n *mirrorNode) CheckShard(_ context.Context, shard uint32) (check.Report, error) {
	return answer[check.Report](n, shard)
}

func (n *mirrorNode) Checksum(_ context.Context, shard uint32, checkpoint uint64) (check.Checksum, error) {
	return answer[check.Checksum](n, shard, checkpoint)
}

func (n *mirrorNode) SumEdges(_ context.Context, shard uint32, seed uint64) ([]uint64, error) {
	return answer[[]uint64](n, shard, seed)
}

func (n *mirrorNode) FindEdges(
	_ context.Context, shard uint32, seed uint64, buckets []uint32, found func([]check.Entry) error,
) error {
	entries, _ := answer[[]check.Entry](n, shard, seed, buckets)
	return found(entries)
}

func (n *mirrorNode) ObserveEdges(
	_ context.Context, shard uint32, seed uint64, entries []check.Entry,
) (*check.Observation, error) {
	return answer[*check.Observation](n, shard, seed, entries)
}

func (n *mirrorNode) SumDerived(_ context.Context, shard uint32, seed uint64) ([]uint64, error) {
	return answer[[]uint64](n, shard, seed)
}

func (n *mirrorNode) FindDerived(
	_ context.Context, req check.DerivedRequest, found func(*check.DerivedParts) error,
) error {
	parts, _ := answer[*check.DerivedParts](n, req)
	return found(parts)
}

func (n *mirrorNode) ReadLog(_ context.Context, shard uint32, after graph.Position) (*check.LogPage, error) {
	return answer[*check.LogPage](n, shard, after)
}

func (n *mirrorNode) MarkCorrupt(_ context.Context, shard uint32, reason string) error {
	return n.serve(shard, reason)
}

func (n *mirrorNode) PauseWrites(_ context.Context, id uint64, d time.Duration) error {
	return n.serve(id, d)
}

func (n *mirrorNode) PinSnapshot(_ context.Context, id snapshot.ID) (snapshot.Info, error) {
	return answer[snapshot.Info](n, id)
}

func (n *mirrorNode) KeepSnapshots(_ context.Context, id uint64, keep bool) error {
	return n.serve(id, keep)
}

func (n *mirrorNode) ReadSnapshot(
	_ context.Context, id snapshot.ID, after []byte, known backup.Digest,
) (snapshot.Block, error) {
	return answer[snapshot.Block](n, id, after, known)
}

func (n *mirrorNode) ReadExport(
	_ context.Context, id snapshot.ID, q snapshot.ExportQuery, from snapshot.ExportCursor,
) (snapshot.ExportPage, error) {
	return answer[snapshot.ExportPage](n, id, q, from)
}
