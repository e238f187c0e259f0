package load

import (
	"context"
	"net"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph/client"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// busyServer fails every mutation with a retryable error.
type busyServer struct {
	lianav1.UnimplementedGraphServer
}

func (busyServer) MutateEdges(_ context.Context, req *lianav1.MutateEdgesRequest) (*lianav1.MutateEdgesResponse, error) {
	resp := new(lianav1.MutateEdgesResponse)
	for i := range req.GetMutations() {
		resp.Outcomes = append(resp.Outcomes, lianav1.Outcome_FAILED)
		resp.Errors = append(resp.Errors, &lianav1.MutationError{Index: uint32(i), Reason: "BUSY", Message: "overloaded", Retryable: true})
	}
	return resp, nil
}

func (s busyServer) StreamMutations(stream lianav1.Graph_StreamMutationsServer) error {
	for {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		resp, _ := s.MutateEdges(stream.Context(), &lianav1.MutateEdgesRequest{Mutations: req.Mutations})
		err = stream.Send(&lianav1.StreamMutationsResponse{Sequence: req.Sequence, Outcomes: resp.Outcomes, Errors: resp.Errors})
		if err != nil {
			return err
		}
	}
}

// endlessSource returns batches of ten mutations.
type endlessSource struct{}

func (endlessSource) Next(context.Context) (*Batch, error) {
	return &Batch{Mutations: slices.Repeat([]*lianav1.Mutation{{Type: "like"}}, 10)}, nil
}

func TestRunGivesUpWithServerError(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	lianav1.RegisterGraphServer(server, busyServer{})
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	conn, err := client.Dial(client.Config{Addrs: []string{listener.Addr().String()}, RetryTimeout: 50 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	err = Run(t.Context(), Options{
		Client: lianav1.NewGraphClient(conn), Source: endlessSource{}, InFlight: 2, RetryTimeout: 200 * time.Millisecond,
		OnBatch: func(*Batch, Result) error { t.Error("OnBatch was called for a failed batch"); return nil },
	})
	const want = "gave up after retrying for 200ms: the server could not apply 10 mutations: BUSY overloaded"
	if got := status.Convert(err).Message(); got != want {
		t.Errorf("got error %q, want %q", got, want)
	}
}

// memoryCounters stores counters by key.
type memoryCounters struct {
	lianav1.CountersClient
	values map[string]int64
}

func (m memoryCounters) BatchGet(_ context.Context, req *lianav1.BatchGetCountersRequest, _ ...grpc.CallOption) (*lianav1.BatchGetCountersResponse, error) {
	resp := new(lianav1.BatchGetCountersResponse)
	for _, ref := range req.Counters {
		value, exists := m.values[ref.Key]
		resp.Counters = append(resp.Counters, &lianav1.Counter{Value: value, Exists: exists})
	}
	return resp, nil
}

func (m memoryCounters) IncrByBatch(_ context.Context, req *lianav1.IncrByBatchRequest, _ ...grpc.CallOption) (*lianav1.IncrByBatchResponse, error) {
	resp := new(lianav1.IncrByBatchResponse)
	for _, increment := range req.Increments {
		m.values[increment.Counter.Key] += increment.Delta
		resp.Results = append(resp.Results, &lianav1.IncrementResult{Changed: true})
	}
	return resp, nil
}

// Redis SCAN can return a key twice, even within one batch.
func TestDuplicateCounterIsAddedOnce(t *testing.T) {
	client := memoryCounters{values: map[string]int64{}}
	ref := &lianav1.CounterRef{Key: "quota:a"}
	rows := []*CounterRow{{Ref: ref}, {Ref: ref}, {Ref: &lianav1.CounterRef{Key: "quota:b"}}}
	read := func(_ context.Context, rows []*CounterRow) error {
		for _, row := range rows {
			row.Value = 7
		}
		return nil
	}
	total := &batchTally{batch: &Batch{Counters: rows}}
	if err := (&CounterSync{Client: client, ReadSource: read}).apply(t.Context(), total); err != nil {
		t.Fatal(err)
	}
	if got := client.values[ref.Key]; got != 7 || total.Created != 2 || total.Existing != 1 {
		t.Errorf("got value %d and %+v, want 7, with 2 created and 1 existing", got, total.Result)
	}
}
