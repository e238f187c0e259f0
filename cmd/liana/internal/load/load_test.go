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

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/proto/clocktest"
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
			&lianav1.ItemError{Index: uint32(i), Reason: "OVERLOADED", Message: "overloaded", Retryable: true})
	}
	return resp, nil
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

func (m memoryCounters) BatchIncrBy(
	_ context.Context, req *lianav1.BatchIncrByRequest, _ ...grpc.CallOption,
) (*lianav1.BatchIncrByResponse, error) {
	resp := new(lianav1.BatchIncrByResponse)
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

// mutationSource returns one batch for each mutation.
type mutationSource []*lianav1.Mutation

func (s *mutationSource) Next(context.Context) (b *Batch, err error) {
	if len(*s) == 0 {
		return nil, io.EOF
	}
	b, *s = &Batch{Mutations: (*s)[:1]}, (*s)[1:]
	return b, nil
}

// scriptedClient passes the only mutation of each call to a function, and reports it as changed.
type scriptedClient struct {
	lianav1.GraphClient
	apply func(*lianav1.Mutation) error
}

func (c scriptedClient) MutateEdges(
	_ context.Context, req *lianav1.MutateEdgesRequest, _ ...grpc.CallOption,
) (*lianav1.MutateEdgesResponse, error) {
	if err := c.apply(req.Mutations[0]); err != nil {
		return nil, err
	}
	return &lianav1.MutateEdgesResponse{Outcomes: []lianav1.Outcome{lianav1.Outcome_CHANGED}}, nil
}

// The first attempt of the first batch fails. Only an independent batch may overtake its retry, and the results
// are still reported in the order of the source.
func TestOnlyIndependentBatchOvertakesRetry(t *testing.T) {
	for name, c := range map[string]struct {
		second *lianav1.Mutation
		want   []int64
	}{
		"other edge":      {&lianav1.Mutation{SrcId: "1", DstId: "8"}, []int64{2, 1}},
		"same edge":       {&lianav1.Mutation{SrcId: "1", DstId: "7"}, []int64{1, 2}},
		"reverse edge":    {&lianav1.Mutation{SrcId: "7", DstId: "1"}, []int64{1, 2}},
		"sequential type": {&lianav1.Mutation{SrcId: "1", DstId: "8", Type: "limited"}, []int64{1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				var mu sync.Mutex
				var failed bool
				var applied, reported []int64
				apply := func(m *lianav1.Mutation) error {
					mu.Lock()
					defer mu.Unlock()
					if m.Time == 1 && !failed {
						failed = true
						return status.Error(codes.Unavailable, "the connection is lost")
					}
					applied = append(applied, m.Time)
					return nil
				}

				c.second.Time = 2
				err := Run(t.Context(), Options{
					Client:     scriptedClient{apply: apply},
					Source:     &mutationSource{{SrcId: "1", DstId: "7", Time: 1}, c.second},
					InFlight:   8,
					Sequential: func(m *lianav1.Mutation) bool { return m.Type == "limited" },
					OnBatch: func(b *Batch, _ Result) error {
						reported = append(reported, b.Mutations[0].Time)
						return nil
					},
				})
				if err != nil || !slices.Equal(applied, c.want) || !slices.Equal(reported, []int64{1, 2}) {
					t.Errorf("applied %v and reported %v with the error %v, want %v and [1 2]",
						applied, reported, err, c.want)
				}
			})
		})
	}
}

// A resumed import starts after the last reported batch, so no batch after a failed one may be reported.
func TestBatchesAfterFailureAreNotReported(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		apply := func(m *lianav1.Mutation) error {
			if m.SrcId != "2" {
				return nil
			}
			time.Sleep(time.Second) // The third batch succeeds meanwhile.
			return status.Error(codes.PermissionDenied, "the key is revoked")
		}

		var reported []string
		err := Run(t.Context(), Options{
			Client:   scriptedClient{apply: apply},
			Source:   &mutationSource{{SrcId: "1"}, {SrcId: "2"}, {SrcId: "3"}},
			InFlight: 8,
			OnBatch: func(b *Batch, _ Result) error {
				reported = append(reported, b.Mutations[0].SrcId)
				return nil
			},
		})
		if status.Code(err) != codes.PermissionDenied || !slices.Equal(reported, []string{"1"}) {
			t.Errorf("reported %v with the error %v, want [1] and PermissionDenied", reported, err)
		}
	})
}

// forgetfulClient fails the first attempt of a batch, and reports an unknown outcome for the second. It records
// the writer of each attempt by the source ID of its mutation.
type forgetfulClient struct {
	lianav1.GraphClient
	mu       sync.Mutex
	attempts map[string][]*lianav1.WriterCall
}

func (c *forgetfulClient) record(m *lianav1.Mutation, w *lianav1.WriterCall) (attempt int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.attempts[m.SrcId] = append(c.attempts[m.SrcId], w)
	return len(c.attempts[m.SrcId])
}

func (c *forgetfulClient) MutateEdges(
	_ context.Context, req *lianav1.MutateEdgesRequest, _ ...grpc.CallOption,
) (*lianav1.MutateEdgesResponse, error) {
	switch c.record(req.Mutations[0], req.Writer) {
	case 1:
		return nil, status.Error(codes.Unavailable, "the connection is lost")
	case 2:
		return &lianav1.MutateEdgesResponse{Outcomes: []lianav1.Outcome{lianav1.Outcome_OUTCOME_UNKNOWN}}, nil
	}
	return &lianav1.MutateEdgesResponse{Outcomes: []lianav1.Outcome{lianav1.Outcome_CHANGED}}, nil
}

func TestResentBatchSupersedesItsEarlierAttempts(t *testing.T) {
	server := &forgetfulClient{attempts: map[string][]*lianav1.WriterCall{}}
	source := mutationSource{{SrcId: "1", DstId: "7"}, {SrcId: "2", DstId: "7"}}
	err := Run(t.Context(), Options{
		Client: server, Source: &source, InFlight: 2, OnBatch: func(*Batch, Result) error { return nil },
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

func TestRowOfStoppedShardIsNeitherSkippedNorRetried(t *testing.T) {
	tally := &batchTally{}
	resend, err := tally.record([]int{0}, []lianav1.Outcome{lianav1.Outcome_FAILED},
		[]*lianav1.ItemError{{Reason: "SHARD_STOPPED"}})
	if err == nil || isRetryable(err) || IsRejected(err) {
		t.Errorf("got the error %v and the rows %v to resend, want an error that ends the load", err, resend)
	}

	if isRetryable(&client.Error{Code: codes.Unavailable, Reason: "SHARD_STOPPED"}) {
		t.Error("a whole batch that fails with SHARD_STOPPED is retried")
	}
}

// populatedClient records its last mutation, and reports that each edge exists already.
type populatedClient struct {
	lianav1.GraphClient
	last *lianav1.Mutation
}

func (c *populatedClient) MutateEdges(
	_ context.Context, req *lianav1.MutateEdgesRequest, _ ...grpc.CallOption,
) (*lianav1.MutateEdgesResponse, error) {
	c.last = req.Mutations[0]
	return &lianav1.MutateEdgesResponse{Outcomes: []lianav1.Outcome{lianav1.Outcome_UNCHANGED}}, nil
}

func TestOverwriteAlsoResetsTheFieldsThatARowLacks(t *testing.T) {
	client := &populatedClient{}
	err := Run(t.Context(), Options{
		Client:    client,
		Source:    &mutationSource{{Op: lianav1.MutationOp_ADD, SrcId: "1", DstId: "7"}},
		InFlight:  1,
		Overwrite: func(context.Context, []*lianav1.Mutation) ([]bool, error) { return []bool{true}, nil },
		OnBatch:   func(*Batch, Result) error { return nil },
	})
	if err != nil || !slices.Contains(client.last.GetUpdateMask(), lianav1.EdgeField_ALL_FIELDS) {
		t.Errorf("sent %v with the error %v, want an update of all fields", client.last, err)
	}
}
