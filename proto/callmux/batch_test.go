package callmux

import (
	"context"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// joiner is a handler that joins the batch named by its request. A batch waits for its context to end.
type joiner struct {
	mu      sync.Mutex
	started []string // for each batch, its items
	ended   []time.Time
}

func (j *joiner) handle(ctx context.Context, text string) (string, error) {
	if text == "slow" {
		return echo(ctx, "1m")
	}
	Join(ctx, text, text, func(ctx context.Context, items []string) {
		j.mu.Lock()
		j.started = append(j.started, strings.Join(items, ""))
		j.mu.Unlock()
		<-ctx.Done()
		j.mu.Lock()
		j.ended = append(j.ended, time.Now())
		j.mu.Unlock()
	})
	return text, nil
}

func (j *joiner) state() (started string, ended []time.Time) {
	synctest.Wait()
	j.mu.Lock()
	defer j.mu.Unlock()
	return strings.Join(slices.Sorted(slices.Values(j.started)), " "), slices.Clone(j.ended)
}

// frameOf returns a frame with a call for each request. A request may end with "/" and a timeout. The frame ends
// with slow calls, so that the other handlers have reached Join before the last call starts.
func frameOf(firstID uint32, requests ...string) *pb.CallFrame {
	var b []byte
	for i, text := range append(requests, slices.Repeat([]string{"slow"}, 100)...) {
		text, limit, _ := strings.Cut(text, "/")
		timeout, _ := time.ParseDuration(limit)
		payload, _ := proto.Marshal(&pb.HasEdgeRequest{Type: text})
		b = record{kindCall, firstID + uint32(i), timeout, []byte(testMethod), payload}.appendTo(b)
	}
	return &pb.CallFrame{Records: b}
}

func runJoiner(t *testing.T, test func(*testing.T, *joiner, pb.Multiplexer_MultiplexClient)) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // The handlers of a frame then start in order.
	run(t, func(t *testing.T, e *env) {
		j := new(joiner)
		e.handle = j.handle
		raw, err := e.client.rpc.Multiplex(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		test(t, j, raw)
	})
}

func TestJoinGroupsByFrameKeyAndDeadline(t *testing.T) {
	runJoiner(t, func(t *testing.T, j *joiner, raw pb.Multiplexer_MultiplexClient) {
		start := time.Now()
		_ = raw.Send(frameOf(1, "slow", "a/1s", "b", "a/990ms", "b", "a/1s", "a/5s", "b/5s"))
		_ = raw.Send(frameOf(200, "b"))
		started, _ := j.state()
		want(t, "batches", started, "a aaa b b bb")
		time.Sleep(2 * time.Second)
		_, ended := j.state()
		if len(ended) != 1 || ended[0].Sub(start) != 990*time.Millisecond {
			t.Errorf("got batches that ended at %v, want one that ended 990ms after %v", ended, start)
		}
	})
}

func TestBatchIsCanceledWithItsLastCall(t *testing.T) {
	runJoiner(t, func(t *testing.T, j *joiner, raw pb.Multiplexer_MultiplexClient) {
		_ = raw.Send(frameOf(1, "a", "a", "a"))
		for i, id := range []uint32{1, 1, 3, 2} {
			synctest.Wait()
			_ = raw.Send(&pb.CallFrame{Records: record{kind: kindCancel, id: id}.appendTo(nil)})
			_, ended := j.state()
			want(t, "canceled batches", len(ended), i/3)
		}
	})
}

func TestJoinWithoutFrameRunsAlone(t *testing.T) {
	var got []int
	Join(t.Context(), "key", 7, func(_ context.Context, items []int) { got = items })
	want(t, "ran with its own item", slices.Equal(got, []int{7}), true)
}
