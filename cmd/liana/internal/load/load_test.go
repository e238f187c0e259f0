package load

import (
	"context"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/proto/clients/go/client"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// busyServer fails every mutation with a retryable error.
type busyServer struct {
	lianav1.UnimplementedGraphServer
}

func (busyServer) MutateEdges(
	_ context.Context, req *lianav1.MutateEdgesRequest,
) (*lianav1.MutateEdgesResponse, error) {
	resp := new(lianav1.MutateEdgesResponse)
	for i := range req.GetMutations() {
		resp.Outcomes = append(resp.Outcomes, lianav1.Outcome_FAILED)
		resp.Errors = append(resp.Errors,
			&lianav1.MutationError{Index: uint32(i), Reason: "OVERLOADED", Message: "overloaded", Retryable: true})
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
		err = stream.Send(&lianav1.StreamMutationsResponse{
			Sequence: req.Sequence, Outcomes: resp.Outcomes, Errors: resp.Errors,
		})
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

func serve(t *testing.T, service lianav1.GraphServer) lianav1.GraphClient {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	lianav1.RegisterGraphServer(server, service)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	conn, err := client.Dial(client.Config{
		Addrs: []string{listener.Addr().String()}, RetryTimeout: 50 * time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return lianav1.NewGraphClient(conn)
}

func TestRunGivesUpWithServerError(t *testing.T) {
	err := Run(t.Context(), Options{
		Client: serve(t, busyServer{}), Source: endlessSource{}, InFlight: 2, RetryTimeout: 200 * time.Millisecond,
		OnBatch: func(*Batch, Result) error { t.Error("OnBatch was called for a failed batch"); return nil },
	})
	const want = "gave up after retrying for 200ms: the server could not apply 10 mutations: OVERLOADED overloaded"
	if got := status.Convert(err).Message(); got != want {
		t.Errorf("got error %q, want %q", got, want)
	}
}

// memoryCounters stores counters by key.
type memoryCounters struct {
	lianav1.CountersClient
	values map[string]int64
}

func (m memoryCounters) BatchGet(
	_ context.Context, req *lianav1.BatchGetCountersRequest, _ ...grpc.CallOption,
) (*lianav1.BatchGetCountersResponse, error) {
	resp := new(lianav1.BatchGetCountersResponse)
	for _, ref := range req.Counters {
		value, exists := m.values[ref.Key]
		resp.Counters = append(resp.Counters, &lianav1.Counter{Value: value, Exists: exists})
	}
	return resp, nil
}

func (m memoryCounters) IncrByBatch(
	_ context.Context, req *lianav1.IncrByBatchRequest, _ ...grpc.CallOption,
) (*lianav1.IncrByBatchResponse, error) {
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

// flakyServer fails the first batch of a stream. It records the times of the mutations that it applies.
type flakyServer struct {
	lianav1.UnimplementedGraphServer
	applied chan int64
}

func (s flakyServer) MutateEdges(
	_ context.Context, req *lianav1.MutateEdgesRequest,
) (*lianav1.MutateEdgesResponse, error) {
	s.applied <- req.Mutations[0].Time
	return &lianav1.MutateEdgesResponse{Outcomes: []lianav1.Outcome{lianav1.Outcome_CHANGED}}, nil
}

func (s flakyServer) StreamMutations(stream lianav1.Graph_StreamMutationsServer) error {
	for {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		if req.Sequence == 0 {
			continue // Respond only after the next batch, which must not wait for this one.
		}
		s.applied <- req.Mutations[0].Time
		if req.Sequence == 1 {
			_ = stream.Send(&lianav1.StreamMutationsResponse{Outcomes: []lianav1.Outcome{lianav1.Outcome_FAILED}})
		}
		_ = stream.Send(&lianav1.StreamMutationsResponse{
			Sequence: req.Sequence, Outcomes: []lianav1.Outcome{lianav1.Outcome_CHANGED},
		})
	}
}

// mutationSource returns one batch for each mutation.
type mutationSource []*lianav1.Mutation

func (s *mutationSource) Next(context.Context) (b *Batch, err error) {
	if len(*s) == 0 {
		return nil, io.EOF
	}
	b, *s = &Batch{Mutations: (*s)[:1]}, (*s)[1:]
	return b, nil
}

func TestRetryIsNotOvertakenByWriteOfSameEdge(t *testing.T) {
	server := flakyServer{applied: make(chan int64, 3)}
	source := mutationSource{
		{SrcId: "1", DstId: "7", Time: 1}, {SrcId: "2", DstId: "7", Time: 2}, {SrcId: "1", DstId: "7", Time: 3},
	}
	err := Run(t.Context(), Options{
		Client: serve(t, server), Source: &source, InFlight: 8, OnBatch: func(*Batch, Result) error { return nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := [3]int64{<-server.applied, <-server.applied, <-server.applied}, [3]int64{2, 1, 3}; got != want {
		t.Errorf("the rows were applied in the order %v, want %v", got, want)
	}
}

// forgetfulServer ends the stream at the first attempt of a batch, and reports an unknown outcome for later ones.
// It records the writer of each attempt by the source ID of its mutation.
type forgetfulServer struct {
	lianav1.UnimplementedGraphServer
	mu       sync.Mutex
	attempts map[string][]*lianav1.WriterCall
}

func (s *forgetfulServer) record(m *lianav1.Mutation, w *lianav1.WriterCall) (attempt int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.attempts[m.SrcId] = append(s.attempts[m.SrcId], w)
	return len(s.attempts[m.SrcId])
}

func (s *forgetfulServer) StreamMutations(stream lianav1.Graph_StreamMutationsServer) error {
	for {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		if s.record(req.Mutations[0], req.Writer) == 1 {
			return status.Error(codes.Unavailable, "the connection is lost")
		}
		_ = stream.Send(&lianav1.StreamMutationsResponse{
			Sequence: req.Sequence, Outcomes: []lianav1.Outcome{lianav1.Outcome_OUTCOME_UNKNOWN},
		})
	}
}

func (s *forgetfulServer) MutateEdges(
	_ context.Context, req *lianav1.MutateEdgesRequest,
) (*lianav1.MutateEdgesResponse, error) {
	s.record(req.Mutations[0], req.Writer)
	return &lianav1.MutateEdgesResponse{Outcomes: []lianav1.Outcome{lianav1.Outcome_CHANGED}}, nil
}

func TestResentBatchSupersedesItsEarlierAttempts(t *testing.T) {
	server := &forgetfulServer{attempts: map[string][]*lianav1.WriterCall{}}
	source := mutationSource{{SrcId: "1", DstId: "7"}, {SrcId: "2", DstId: "7"}}
	err := Run(t.Context(), Options{
		Client: serve(t, server), Source: &source, InFlight: 2, OnBatch: func(*Batch, Result) error { return nil },
	})
	if err != nil {
		t.Fatal(err)
	}

	server.mu.Lock()
	defer server.mu.Unlock()
	for src, calls := range server.attempts {
		for i := 1; i < len(calls); i++ {
			if calls[i].GetIdLow() != calls[0].GetIdLow() || calls[i].GetSequence() <= calls[i-1].GetSequence() {
				t.Errorf("batch %s was sent as %v, want one writer with increasing sequence numbers", src, calls)
			}
		}
	}
	if server.attempts["1"][0].GetIdLow() == server.attempts["2"][0].GetIdLow() {
		t.Error("two pending batches had the same writer")
	}
}
