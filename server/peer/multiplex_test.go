package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// openStream keeps c busy until it multiplexes its calls.
func openStream(t *testing.T, c *Client) {
	t.Helper()
	for ctx := testCtx(t); ctx.Err() == nil; time.Sleep(time.Millisecond) {
		sent, _ := c.mux.TryInvoke(ctx, peerv1.Calls_Call_FullMethodName, &peerv1.Request{}, &peerv1.Response{})
		if sent {
			return
		}
	}
	t.Fatal("no call was multiplexed")
}

// sourceEcho derives its Lookup response from the request, which exposes misrouted responses.
type sourceEcho struct{ fakeNode }

func (*sourceEcho) Lookup(
	_ context.Context, _ graph.ReadOptions, qs []graph.Lookup, _ graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	src := qs[0].List.Vertex.ID
	if src%7 == 0 {
		return nil, fmt.Errorf("%w: %d", graph.ErrNoEdge, src)
	}
	results[0].Found = src%2 == 0
	return testToken(graph.Position(src)), nil
}

func TestBatchedResponsesReachTheirCallers(t *testing.T) {
	_, c := serve(t, &sourceEcho{}, nil)
	openStream(t, c)
	ctx := testCtx(t)
	var wg sync.WaitGroup
	for caller := range uint64(32) {
		wg.Go(func() {
			for i := range uint64(50) {
				src := caller<<32 | i
				qs, exists := []graph.Lookup{
					{List: graph.ListKey{Vertex: graph.Vertex{ID: src}}},
				}, make([]graph.LookupResult, 1)
				token, err := c.Lookup(ctx, graph.ReadOptions{}, qs, graph.AllTime(), exists)
				switch {
				case src%7 == 0 && errors.Is(err, graph.ErrNoEdge):
				case src%7 == 0 || err != nil || token.Position(0) != graph.Position(src) ||
					exists[0].Found != (src%2 == 0):
					t.Errorf("wrong response for source %d: %v, %v, %v", src, exists[0], token, err)
				}
			}
		})
	}
	wg.Wait()
}

// A write can depend on a delivery that arrives later on the same stream, so calls must not queue.
func TestBatchedCallsRunConcurrently(t *testing.T) {
	const calls = 500
	e := &blockingWrites{arrived: make(chan struct{}, calls), open: make(chan struct{})}
	_, c := serve(t, e, nil)
	openStream(t, c)
	ctx := testCtx(t)
	var wg sync.WaitGroup
	for range calls {
		wg.Go(func() {
			if err := writeCounter(ctx, c); err != nil {
				t.Error(err)
			}
		})
	}
	for range calls {
		select {
		case <-e.arrived:
		case <-ctx.Done():
			t.Fatal("some calls did not start while earlier ones were blocked")
		}
	}
	close(e.open)
	wg.Wait()
}

// blockingWrites blocks EditCounters until open is closed.
type blockingWrites struct {
	fakeNode
	arrived, open chan struct{}
}

func (w *blockingWrites) EditCounters(_ context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	w.arrived <- struct{}{}
	<-w.open
	return make([]graph.EditResult, len(es)), nil
}

// A request that is too large to batch uses a unary RPC.
func TestLargeRequest(t *testing.T) {
	e := &fakeNode{}
	_, c := serve(t, e, nil)
	openStream(t, c)
	ms := make([]graph.Mutation, 1000)
	for i := range ms {
		ms[i] = graph.Mutation{
			Op: graph.OpAdd, Type: 1, Src: 1, Dst: uint64(i + 1), Props: bytes.Repeat([]byte("p"), 200),
		}
	}
	res, token, err := c.Mutate(testCtx(t), ms, graph.WaitBoth)
	if err != nil || len(res) != len(ms) || token.Position(0) != 1 {
		t.Errorf("got %d results, token %v and error %v; want one result per mutation", len(res), token, err)
	}
}

// A canceled traversal must not leave work running on other nodes.
func TestCancellationReachesServer(t *testing.T) {
	w := &blockingReads{ended: make(chan error, 1), started: make(chan struct{}, 1)}
	_, c := serve(t, w, nil)
	openStream(t, c)
	list := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1}
	many := make([]graph.ListRead, graph.MaxBatch) // too large to batch
	for i := range many {
		many[i] = graph.ListRead{List: list, Limit: 1, Window: graph.AllTime()}
	}
	for name, call := range map[string]func(context.Context) (*graph.Token, error){
		"Lookup": func(ctx context.Context) (*graph.Token, error) { return lookupOne(ctx, c) },
		"ReadLists": func(ctx context.Context) (*graph.Token, error) {
			return c.ReadLists(ctx, graph.ReadOptions{}, many[:1], make([]graph.ListRun, 1))
		},
		"many ReadLists": func(ctx context.Context) (*graph.Token, error) {
			return c.ReadLists(ctx, graph.ReadOptions{}, many, make([]graph.ListRun, len(many)))
		},
		"FindNeighbors": func(ctx context.Context) (*graph.Token, error) {
			return c.FindNeighbors(ctx, graph.ReadOptions{}, []graph.ListKey{list}, []uint64{1},
				make([]graph.FoundNeighbors, 1))
		},
	} {
		ctx, cancel := context.WithCancel(testCtx(t))
		done := make(chan error, 1)
		go func() {
			_, err := call(ctx)
			done <- err
		}()
		<-w.started
		at := time.Now()
		cancel()
		if err := <-w.ended; !errors.Is(err, context.Canceled) {
			t.Errorf("%s: server got %v, want context.Canceled", name, err)
		}
		t.Logf("%s: the server was canceled after %v", name, time.Since(at))
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("%s: caller got %v, want context.Canceled", name, err)
		}
	}
}

func TestDeadlineReachesServer(t *testing.T) {
	w := &blockingReads{ended: make(chan error, 1), started: make(chan struct{}, 1)}
	_, c := serve(t, w, nil)
	openStream(t, c)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	go func() {
		<-w.started
		cancel()
	}()
	_, _ = lookupOne(ctx, c)
	if err := <-w.ended; err == nil {
		t.Error("the call did not end")
	}
	if !w.hadDeadline {
		t.Error("the server's context had no deadline")
	}
}

// blockingReads blocks reads until their context ends.
type blockingReads struct {
	fakeNode
	started     chan struct{}
	ended       chan error
	hadDeadline bool
}

func (r *blockingReads) block(ctx context.Context) (*graph.Token, error) {
	_, r.hadDeadline = ctx.Deadline()
	r.started <- struct{}{}
	<-ctx.Done()
	r.ended <- ctx.Err()
	return nil, ctx.Err()
}

func (r *blockingReads) Lookup(
	ctx context.Context, _ graph.ReadOptions, _ []graph.Lookup, _ graph.Window, _ []graph.LookupResult,
) (*graph.Token, error) {
	return r.block(ctx)
}

func (r *blockingReads) ReadLists(
	ctx context.Context, _ graph.ReadOptions, _ []graph.ListRead, _ []graph.ListRun,
) (*graph.Token, error) {
	return r.block(ctx)
}

func (r *blockingReads) FindNeighbors(
	ctx context.Context, _ graph.ReadOptions, _ []graph.ListKey, _ []uint64, _ []graph.FoundNeighbors,
) (*graph.Token, error) {
	return r.block(ctx)
}

// A stopping server finishes calls in flight and rejects new ones as safe to retry.
func TestGracefulStopLeavesNoUnknownOutcome(t *testing.T) {
	e := &fakeNode{block: make(chan struct{}), arrived: make(chan struct{}, 1)}
	p, c := serve(t, e, nil)
	openStream(t, c)
	p.stopTimeout = time.Minute
	ctx := testCtx(t)
	set := func() error {
		err := writeCounter(ctx, c)
		return err
	}
	inFlight := make(chan error, 1)
	go func() { inFlight <- set() }()
	<-e.arrived
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		p.Stop()
	}()
	<-p.running.Done()
	for range 20 {
		if err := set(); !errors.Is(err, graph.ErrUnreachable) || errors.Is(err, kv.ErrOutcomeUnknown) {
			t.Fatalf("write during shutdown: got %v, want only ErrUnreachable", err)
		}
	}
	started := time.Now()
	close(e.block)
	if err := <-inFlight; err != nil {
		t.Errorf("in-flight write failed: %v", err)
	}
	<-stopped
	if took := time.Since(started); took >= p.stopTimeout {
		t.Errorf("Stop took %v after the last call, want a graceful stop", took)
	}
}

// invalidPage returns a page token that is not valid UTF-8.
type invalidPage struct{ fakeNode }

func (*invalidPage) ListEdges(context.Context, graph.ReadOptions, graph.ListQuery) (graph.ListPage, error) {
	return graph.ListPage{Next: "\xff"}, nil
}

func TestClientSurvivesBadMessages(t *testing.T) {
	_, c := serve(t, &invalidPage{}, nil)
	openStream(t, c)
	ctx := testCtx(t)
	if _, err := c.write(ctx, &peerv1.Request{}); !strings.Contains(fmt.Sprint(err), errUnsupportedRequest.Error()) {
		t.Errorf("unknown request type: got %v, want %v", err, errUnsupportedRequest)
	}
	_, err := c.EditCounters(ctx, []graph.CounterEdit{{ID: graph.WriteID{Request: "\xff"}}})
	if err == nil || errors.Is(err, kv.ErrOutcomeUnknown) {
		t.Errorf("request that cannot be encoded: got %v, want an error for an unsent request", err)
	}
	page := &peerv1.Request{
		Class: peerv1.Request_READ, Body: &peerv1.Request_ListEdges{ListEdges: &peerv1.ListEdgesRequest{}},
	}
	if _, err := c.call(ctx, true, page); !errors.Is(err, kv.ErrOutcomeUnknown) { // It is sent as a write.
		t.Errorf("response that cannot be encoded: got %v, want ErrOutcomeUnknown", err)
	}
	if _, err := c.Deliver(ctx, 1, []byte("d")); err != nil {
		t.Errorf("next call: got %v, want success", err)
	}
}
