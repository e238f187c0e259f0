package callmux

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// batcher records the batches of a server. A request has the form "key start run finish". The last three words
// are optional, and give the time that each step waits. After the prefix "!", the step ignores its context, as a read
// from a disk does. The calls of a group share a batch if they have the same key.
type batcher struct {
	stream atomic.Pointer[serverStream]

	mu       sync.Mutex
	started  []string // for each batch, the keys of its calls
	ended    []time.Time
	finished []string // the requests, in the order in which their calls ended
}

func (b *batcher) serve(g *Group) {
	b.stream.Store(g.stream)
	works := map[string]*testWork{}
	for call, req := range g.Calls() {
		text := req.(*pb.HasEdgeRequest).Type
		waitInStep(call, word(text, 1))

		key := word(text, 0)
		if works[key] == nil {
			works[key] = &testWork{batcher: b}
		}
		works[key].calls = append(works[key].calls, call)
		works[key].texts = append(works[key].texts, text)
	}

	for _, key := range slices.Sorted(maps.Keys(works)) {
		g.Schedule(works[key], works[key].calls)
	}
}

func word(text string, i int) string { return strings.Fields(text + " - - -")[i] }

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

type testWork struct {
	*batcher
	calls []*ServerCall
	texts []string
}

func (w *testWork) Run(ctx context.Context) {
	w.mu.Lock()
	w.started = append(w.started, strings.Repeat(word(w.texts[0], 0), len(w.calls)))
	w.mu.Unlock()

	waitInStep(ctx, word(w.texts[0], 2))

	w.mu.Lock()
	w.ended = append(w.ended, time.Now())
	w.mu.Unlock()
}

func (w *testWork) Finish(i int) (any, error) {
	waitInStep(w.calls[i], word(w.texts[i], 3))

	w.mu.Lock()
	defer w.mu.Unlock()
	w.finished = append(w.finished, w.texts[i])
	return &pb.HasEdgeResponse{Token: w.texts[i]}, nil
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
	runBatcherWith(t, ServerConfig{}, test)
}

func runBatcherWith(t *testing.T, cfg ServerConfig, test func(*testing.T, *batcher, pb.Multiplexer_MultiplexClient)) {
	b := new(batcher)
	runWith(t, cfg, func(t *testing.T, e *env) {
		newRequest := func() proto.Message { return new(pb.HasEdgeRequest) }
		e.server.GroupCalls(b.serve, map[string]func() proto.Message{testMethod: newRequest})
		raw, err := e.client.rpc.Multiplex(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		want(t, "records of the greeting", countRecords(t, raw), 1)
		test(t, b, raw)
	})
}

func TestBatchesShareAGroupAKeyAndADeadline(t *testing.T) {
	runBatcher(t, func(t *testing.T, b *batcher, raw pb.Multiplexer_MultiplexClient) {
		const a, c = "a - 1h", "c - 1h"
		start := time.Now()
		_ = raw.Send(frameOf(1, a+"/1s", c, a+"/990ms", c, a+"/1s", a+"/5s", c+"/5s"))
		synctest.Wait()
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
	for _, slow := range []string{"b - 1s", "a - - 1s"} {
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
	for _, stalled := range []string{"b - !1s", "a - - !1s"} {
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

func TestFramesThatWaitTogetherFormOneGroup(t *testing.T) {
	runBatcher(t, func(t *testing.T, b *batcher, raw pb.Multiplexer_MultiplexClient) {
		// The first call keeps the stream's only worker busy while the later frames arrive.
		_ = raw.Send(frameOf(1, "a !1s", "a"))
		synctest.Wait()
		s := b.stream.Load()
		s.mu.Lock()
		s.spare = true // No other worker wakes up.
		s.mu.Unlock()

		for id := range uint32(3) {
			_ = raw.Send(frameOf(10+id, "c"))
			synctest.Wait()
		}
		time.Sleep(time.Second)
		started, _, _ := b.state()
		want(t, "batches", started, "aa ccc")
	})
}

func TestRejectedCallsLeaveTheirGroup(t *testing.T) {
	cfg := ServerConfig{Weigh: func(_ string, request []byte) (int64, bool) { return 1, len(request) < 100 }}
	runBatcherWith(t, cfg, func(t *testing.T, b *batcher, raw pb.Multiplexer_MultiplexClient) {
		frame := frameOf(1, strings.Repeat("x", 100), "a", "a")
		frame.Records = record{kindCall, 4, 0, []byte(testMethod), []byte{0xff}}.appendTo(frame.Records)
		_ = raw.Send(frame)

		kinds := map[uint32]kind{}
		for len(kinds) < 4 {
			frame, err := raw.Recv()
			if err != nil {
				t.Fatal(err)
			}
			for r, rest, err := cutRecord(frame.Records); err == nil; r, rest, err = cutRecord(rest) {
				kinds[r.id] = r.kind
			}
		}

		got := [...]kind{kinds[1], kinds[2], kinds[3], kinds[4]}
		want(t, "results", got, [...]kind{kindDeclined, kindResponse, kindResponse, kindError})
		started, _, _ := b.state()
		want(t, "batches", started, "aa")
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
