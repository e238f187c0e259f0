package client_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/lianatest"
)

// A call that waits for a retry keeps its writer, and the later calls share another one.
func TestWriterMakesOneCallAtATime(t *testing.T) {
	calls, release := make(chan *pb.WriterCall, 10), make(chan struct{})
	n := serve(t, func(req *pb.IncrByRequest, s grpc.ServerStream) error {
		if calls <- req.Writer; req.Increment.Delta == 0 && req.Writer.AgeMillis == 0 {
			return scripted('R')
		}
		return s.SendMsg(&pb.IncrByResponse{})
	})
	c := newClient(t, client.Config{
		Addrs: []string{n.addr}, DisableMultiplexing: true,
		OnRetry: func(error) { <-release },
	})
	var wg sync.WaitGroup
	wg.Go(func() { must(c.Incr(t.Context(), client.Counter{Key: "k"}, 0)) })
	stuck := <-calls
	must(c.Incr(t.Context(), client.Counter{Key: "k"}, 1))
	must(c.Incr(t.Context(), client.Counter{Key: "k"}, 1, client.WithRequestID("id")))
	must(c.Incr(t.Context(), client.Counter{Key: "k"}, 1))
	close(release)
	wg.Wait()
	first, withID, second := <-calls, <-calls, <-calls
	want(t, "1 1 2 true", stuck.Sequence, first.Sequence, second.Sequence, withID == nil)
	want(t, "false false true true", stuck.IdHigh == first.IdHigh, stuck.IdLow == first.IdLow,
		first.IdHigh == second.IdHigh, first.IdLow == second.IdLow)
}

// This test follows the rules in docs/api.md, as a client in another language does.
func TestWriterProtocol(t *testing.T) {
	t.Parallel()
	c := newClient(t, client.Config{Addrs: []string{lianatest.Start(t).Addr}, DisableRetries: true})
	edge := &pb.Edge{Src: &pb.Vertex{Type: "user", Id: "1"}, Type: "like", Dst: &pb.Vertex{Type: "note", Id: "1"}}
	increment := &pb.Increment{Counter: &pb.CounterRef{Key: "k"}, Delta: 1}
	const tooOld = 301_000
	for _, step := range []struct {
		id, sequence uint64
		age          uint32
		requestID    string
		want         string
	}{
		{1, 1, 0, "", "true 1 OK"}, {1, 1, 50, "", "true 1 OK"}, {1, 1, tooOld, "", "true 1 OK"},
		{1, 3, 299_000, "", "false 2 OK"}, {1, 2, 0, "", "false 0 OUTCOME_UNKNOWN"},
		{1, 4, tooOld, "", "false 0 OUTCOME_UNKNOWN"}, {2, 1, 1<<32 - 1, "", "false 0 OUTCOME_UNKNOWN"},
		{0, 1, 0, "", "false 0 INVALID_FIELD"}, {0, 0, 0, "", "false 0 INVALID_FIELD"},
		{1, 0, 0, "", "false 0 INVALID_FIELD"}, {1, 4, 0, "id", "false 0 INVALID_FIELD"},
		{1, 4, 0, "", "true 3 OK"},
	} {
		toggled, err := c.Stub().ToggleEdge(t.Context(), &pb.ToggleEdgeRequest{
			Edge: edge, RequestId: step.requestID,
			Writer: &pb.WriterCall{IdHigh: step.id, Sequence: step.sequence, AgeMillis: step.age},
		})
		sum, incrErr := pb.NewCountersClient(c.Conn()).IncrBy(t.Context(), &pb.IncrByRequest{
			Increment: increment, RequestId: step.requestID,
			Writer: &pb.WriterCall{IdLow: step.id, Sequence: step.sequence, AgeMillis: step.age},
		})
		want(t, fmt.Sprint(step, " ", step.want), step, toggled.GetExists(), sum.GetValue(), reasonOf(err))
		want(t, reasonOf(err), reasonOf(incrErr))
		if reasonOf(err) == "OUTCOME_UNKNOWN" {
			want(t, "call_expired", err.(*client.Error).Metadata["cause"])
		}
	}
}

func TestExpiredCallIsNotRetried(t *testing.T) {
	retries := 0
	conn := must(client.Dial(client.Config{
		Addrs: []string{lianatest.Start(t).Addr}, RetryTimeout: time.Second,
		OnRetry: func(err error) {
			if errors.Is(err, client.ErrOutcomeUnknown) {
				retries++
			}
		},
	}))
	defer conn.Close()
	_, err := pb.NewCountersClient(conn).IncrBy(t.Context(), &pb.IncrByRequest{
		Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "k"}, Delta: 1},
		Writer:    &pb.WriterCall{IdLow: 1, Sequence: 1, AgeMillis: 400_000},
	})
	want(t, "true 0", errors.Is(err, client.ErrOutcomeUnknown), retries)
}
