package server

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/dictionary"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// wantInvalidItem checks that one of failures rejects the given field of the item at index.
func wantInvalidItem(t *testing.T, failures []*pb.ItemError, index int, field string) {
	t.Helper()
	at := slices.IndexFunc(failures, func(f *pb.ItemError) bool { return f.Index == uint32(index) })
	if at < 0 {
		t.Fatalf("item %d has none of the errors %v, want one for %s", index, failures, field)
	}

	failure := failures[at]
	namesField := strings.HasPrefix(failure.GetMessage(), field+": ")
	if failure.GetReason() != "INVALID_FIELD" || failure.GetRetryable() || !namesField {
		t.Errorf("got the error {%v}, want INVALID_FIELD for %s", failure, field)
	}
}

func TestBadValueFailsOnlyItsMutation(t *testing.T) {
	r, ctx := serveBackend(t, openGraph(t), nil), testCtx(t)
	now := time.Now()

	cases := []struct {
		field  string
		change func(*pb.Mutation)
	}{
		{"time", func(m *pb.Mutation) { m.Time = now.Add(time.Hour).UnixMicro() }},
		{"time", func(m *pb.Mutation) { m.Time = now.UnixMilli() }},
		{"time", func(m *pb.Mutation) { m.Op, m.Time = pb.MutationOp_DELETE, now.UnixMicro() }},
		{"src_id", func(m *pb.Mutation) { m.SrcId = "" }},
		{"dst_id", func(m *pb.Mutation) { m.DstId = pb.FormatID(graph.MaxID + 1) }},
		{"expire_at", func(m *pb.Mutation) { m.ExpireAt = now.Unix() }},
		{"labels", func(m *pb.Mutation) { m.Labels = []string{"fire"} }},
		{"properties", func(m *pb.Mutation) { m.Properties = map[string]string{"": "x"} }},
		{"properties", func(m *pb.Mutation) { m.Properties = map[string]string{"k": strings.Repeat("v", 1024)} }},
		{"properties", func(m *pb.Mutation) { m.Op, m.Properties = pb.MutationOp_DELETE, map[string]string{"k": "v"} }},
		{"quota.limit", func(m *pb.Mutation) { m.Quota = &pb.Quota{Name: "q", Limit: -1, PeriodSeconds: 1} }},
	}

	req := &pb.MutateEdgesRequest{RequestId: "mixed"}
	var want []pb.Outcome
	for i, c := range cases {
		bad := &pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: "1", DstId: "100"}
		c.change(bad)
		good := &pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: "1", DstId: pb.FormatID(uint64(i))}

		req.Mutations = append(req.Mutations, bad, good)
		want = append(want, pb.Outcome_FAILED, pb.Outcome_CHANGED)
	}

	for range 2 { // A retry must find the saved result of each valid item.
		resp, err := r.graph.MutateEdges(ctx, req)
		if err != nil || !slices.Equal(resp.GetOutcomes(), want) {
			t.Fatalf("got {%v}, %v; want the outcomes %v", resp, err, want)
		}
		for i, c := range cases {
			wantInvalidItem(t, resp.GetErrors(), 2*i, c.field)
		}

		count, err := r.graph.CountEdges(ctx,
			&pb.CountEdgesRequest{Vertex: user(1), Type: "like", Consistency: &pb.Consistency{Token: resp.Token}})
		if err != nil || count.GetCount() != uint64(len(cases)) {
			t.Fatalf("got {%v}, %v; want %d likes", count, err, len(cases))
		}
	}

	resp, err := r.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: req.Mutations[2:3]})
	if err != nil {
		t.Fatalf("a batch without a valid item: %v", err)
	}
	wantInvalidItem(t, resp.GetErrors(), 0, "time")
}

func TestBadValueFailsOnlyItsIncrement(t *testing.T) {
	r, ctx := serveBackend(t, openGraph(t), nil), testCtx(t)
	key := &pb.CounterRef{Key: "k"}

	cases := []struct {
		field string
		bad   *pb.Increment
	}{
		{"counter.key", &pb.Increment{Counter: &pb.CounterRef{Key: strings.Repeat("k", 513)}}},
		{"counter.vertex.id", &pb.Increment{Counter: &pb.CounterRef{Vertex: note(graph.MaxID + 1), Metric: "views"}}},
		{"receipt", &pb.Increment{Counter: key, Delta: 1, Receipt: strings.Repeat("r", 65)}},
		{"expire_at", &pb.Increment{Counter: key, Delta: 1, ExpireAt: time.Now().Unix()}},
		{"max", &pb.Increment{Counter: key, Delta: 1, Min: new(int64(2)), Max: new(int64(1))}},
	}

	req := new(pb.BatchIncrByRequest)
	for _, c := range cases {
		req.Increments = append(req.Increments, c.bad, &pb.Increment{Counter: key, Delta: 1})
	}

	resp, err := r.counters.BatchIncrBy(ctx, req)
	if err != nil || len(resp.GetErrors()) != len(cases) {
		t.Fatalf("got {%v}, %v; want %d errors of items", resp, err, len(cases))
	}
	for i, c := range cases {
		wantInvalidItem(t, resp.GetErrors(), 2*i, c.field)
		if bad, good := resp.Results[2*i], resp.Results[2*i+1]; bad.Changed || good.Value != int64(i+1) {
			t.Errorf("%s: got the results {%v} and {%v}, want no change and the value %d", c.field, bad, good, i+1)
		}
	}
}

// recordingDictionary is like countingDictionary, but reports the IDs that it interns.
type recordingDictionary struct {
	countingDictionary
	added chan graph.StringID
}

func (d *recordingDictionary) InternIDs(ctx context.Context, ids []graph.StringID) ([]uint64, error) {
	for _, id := range ids {
		d.added <- id
	}
	return d.countingDictionary.InternIDs(ctx, ids)
}

func TestInvalidItemAddsNoStringID(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: user, ids: string}, {name: note}]
edges: [{name: like, from: user, to: note}]`))
	if err != nil {
		t.Fatal(err)
	}

	meta := graph.NewMetadata(graph.InitialOwners(2), nil, time.Now)
	meta.ObserveSchema(schema)
	store := &recordingDictionary{added: make(chan graph.StringID, 10)}

	applied := make(chan []graph.Mutation, 1)
	fake := newFakeBackend()
	fake.schema = schema
	fake.onMutate = func(_ context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
		applied <- ms
		return applyAll(ms), nil
	}

	r := serveQuietly(t, testConfig(), fake, dictionary.New(dictionary.Config{}, meta, store))
	resp, err := pb.NewGraphClient(r.conn).MutateEdges(testCtx(t), &pb.MutateEdgesRequest{Mutations: []*pb.Mutation{
		{Op: pb.MutationOp_ADD, Type: "like", SrcId: "ann", DstId: "x"},
		{Op: pb.MutationOp_ADD, Type: "like", SrcId: "bob", DstId: "1", Labels: []string{"fire"}},
		{Op: pb.MutationOp_ADD, Type: "like", SrcId: "cat", DstId: "1"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	wantInvalidItem(t, resp.GetErrors(), 0, "dst_id")
	wantInvalidItem(t, resp.GetErrors(), 1, "labels")

	if n := len(store.added); n != 1 {
		t.Fatalf("the dictionary has got %d IDs, want 1", n)
	}
	if id, ms := <-store.added, <-applied; id.Text != "cat" || len(ms) != 1 || ms[0].Src != firstCandidate(id) {
		t.Errorf("got the ID %+v and the mutations %+v, want only those of the valid item", id, ms)
	}
}
