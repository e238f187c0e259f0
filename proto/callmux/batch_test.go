package callmux

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// batcher records the batches of a server. A request has the form "key prepare run finish". The last three words
// are optional, and give the time that each step waits. After the prefix "!", the step ignores its context, as a read
// from a disk does. Calls with the same key may share a batch.
type batcher struct {
	mu       sync.Mutex
	started  []string // for each batch, the keys of its calls
	ended    []time.Time
	finished []string // the requests, in the order in which their calls ended
}

func (b *batcher) intercept(ctx context.Context, req any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
	text := req.(*pb.HasEdgeRequest).Type
	words := strings.Fields(text + " - - -")

	waitInStep(ctx, words[1])
	return &testPending{
		batcher: b,
		ctx:     ctx,
		text:    text,
		words:   words,
	}, nil
}

func waitInStep(ctx context.Context, word string) {
	word, ignoresContext := strings.CutPrefix(word, "!")
	if ignoresContext {
		ctx = context.Background()
	}
	_, _ = echo(ctx, word)
}

func (b *batcher) state() (started string, ended []time.Time, finished string) {
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()

	started = strings.Join(slices.Sorted(slices.Values(b.started)), " ")
	return started, slices.Clone(b.ended), strings.Join(b.finished, ",")
}

type testPending struct {
	*batcher
	ctx   context.Context
	text  string
	words []string
}

func (p *testPending) Context() context.Context { return p.ctx }

func (p *testPending) Joins(first Pending) bool { return p.words[0] == first.(*testPending).words[0] }

func (p *testPending) Run(ctx context.Context, batch []Pending) {
	p.mu.Lock()
	p.started = append(p.started, strings.Repeat(p.words[0], len(batch)))
	p.mu.Unlock()

	waitInStep(ctx, p.words[2])

	p.mu.Lock()
	p.ended = append(p.ended, time.Now())
	p.mu.Unlock()
}

func (p *testPending) Finish() (any, error) {
	waitInStep(p.ctx, p.words[3])

	p.mu.Lock()
	defer p.mu.Unlock()
	p.finished = append(p.finished, p.text)
	return &pb.HasEdgeResponse{Token: p.text}, nil
}

// frameOf returns a frame with a call for each request. A request may end with "/" and a timeout.
func frameOf(firstID uint32, requests ...string) *pb.CallFrame {
	var b []byte
	for i, text := range requests {
		text, limit, _ := strings.Cut(text, "/")
		timeout, _ := time.ParseDuration(limit)
		payload, _ := proto.Marshal(&pb.HasEdgeRequest{Type: text})
		b = record{kindCall, firstID + uint32(i), timeout, []byte(testMethod), payload}.appendTo(b)
	}
	return &pb.CallFrame{Records: b}
}

func runBatcher(t *testing.T, test func(*testing.T, *batcher, pb.Multiplexer_MultiplexClient)) {
	b := new(batcher)
	cfg := ServerConfig{
		Interceptor: b.intercept,
		Batched:     func(string) bool { return true },
	}
	runWith(t, cfg, func(t *testing.T, e *env) {
		raw, err := e.client.rpc.Multiplex(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		want(t, "records of the greeting", countRecords(t, raw), 1)
		test(t, b, raw)
	})
}

func TestBatchesGroupByFrameKeyAndDeadline(t *testing.T) {
	runBatcher(t, func(t *testing.T, b *batcher, raw pb.Multiplexer_MultiplexClient) {
		const a, c = "a - 1h", "c - 1h"
		start := time.Now()
		_ = raw.Send(frameOf(1, a+"/1s", c, a+"/990ms", c, a+"/1s", a+"/5s", c+"/5s"))
		_ = raw.Send(frameOf(200, c))
		started, _, _ := b.state()
		want(t, "batches", started, "a aaa c c cc")

		time.Sleep(2 * time.Second)
		_, ended, _ := b.state()
		if len(ended) != 1 || ended[0].Sub(start) != 990*time.Millisecond {
			t.Errorf("got batches that ended at %v, want one that ended 990ms after %v", ended, start)
		}
	})
}

func TestBatchIsCanceledWithItsLastCall(t *testing.T) {
	runBatcher(t, func(t *testing.T, b *batcher, raw pb.Multiplexer_MultiplexClient) {
		_ = raw.Send(frameOf(1, "a - 1h", "a - 1h", "a - 1h"))
		for i, id := range []uint32{1, 1, 3, 2} {
			synctest.Wait()
			_ = raw.Send(&pb.CallFrame{Records: record{kind: kindCancel, id: id}.appendTo(nil)})
			_, ended, _ := b.state()
			want(t, "canceled batches", len(ended), i/3)
		}
	})
}

func TestWaitingStepDelaysNoOtherCall(t *testing.T) {
	for _, slow := range []string{"a 1s", "b - 1s", "a - - 1s"} {
		t.Run(slow, func(t *testing.T) {
			runBatcher(t, func(t *testing.T, b *batcher, raw pb.Multiplexer_MultiplexClient) {
				start := time.Now()
				_ = raw.Send(frameOf(1, "a", slow, "a"))
				for responses := 0; responses < 2; {
					responses += countRecords(t, raw)
				}
				want(t, "time until the other responses", time.Since(start), 0)

				want(t, "remaining responses", countRecords(t, raw), 1)
				_, _, finished := b.state()
				want(t, "finished calls", finished, "a,a,"+slow)
			})
		})
	}
}

func TestStalledStepDelaysOtherCallsOnlyBriefly(t *testing.T) {
	for _, stalled := range []string{"a !1s", "a - - !1s"} {
		for position := range 3 {
			t.Run(fmt.Sprint(stalled, " at ", position), func(t *testing.T) {
				runBatcher(t, func(t *testing.T, _ *batcher, raw pb.Multiplexer_MultiplexClient) {
					requests := slices.Insert([]string{"a", "a"}, position, stalled)

					// The second frame shows that the stream notices more than one stall.
					for _, firstID := range []uint32{1, 10} {
						start := time.Now()
						_ = raw.Send(frameOf(firstID, requests...))
						for responses := 0; responses < 2; {
							responses += countRecords(t, raw)
						}
						if elapsed := time.Since(start); elapsed > maxExclusiveTime {
							t.Errorf("the other responses took %v, want at most %v", elapsed, maxExclusiveTime)
						}

						want(t, "remaining responses", countRecords(t, raw), 1)
					}
				})
			})
		}
	}
}

func TestResponsesOfABatchShareAFrame(t *testing.T) {
	runBatcher(t, func(t *testing.T, _ *batcher, raw pb.Multiplexer_MultiplexClient) {
		_ = raw.Send(frameOf(1, slices.Repeat([]string{"a - 1ms"}, 50)...))
		want(t, "responses in the first frame", countRecords(t, raw), 50)
	})
}

// countRecords receives a frame and returns the number of its records.
func countRecords(t *testing.T, raw pb.Multiplexer_MultiplexClient) (n int) {
	frame, err := raw.Recv()
	if err != nil {
		t.Fatal(err)
	}

	for rest := frame.Records; len(rest) > 0; n++ {
		if _, rest, err = cutRecord(rest); err != nil {
			t.Fatal(err)
		}
	}
	return n
}
