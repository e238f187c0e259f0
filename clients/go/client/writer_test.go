package client_test

import (
	"sync"
	"testing"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A call that waits for a retry keeps its writer, and the later calls share another one.
func TestWriterMakesOneCallAtATime(t *testing.T) {
	calls, release := make(chan *pb.WriterCall, 10), make(chan struct{})
	n := serve(t, func(req *pb.IncrByRequest, s grpc.ServerStream) error {
		calls <- req.Writer
		if req.Increment.Delta == 0 && req.Writer.AgeMillis == 0 {
			return scripted('R')
		}
		return s.SendMsg(&pb.IncrByResponse{})
	})
	c := newClient(t, client.Config{
		Addrs: []string{n.addr}, DisableMultiplexing: true,
		OnRetry: func(error) { <-release },
	})
	var wg sync.WaitGroup
	wg.Go(func() { must(c.IncrBy(t.Context(), client.Counter{Key: "k"}, 0)) })
	stuck := <-calls
	must(c.IncrBy(t.Context(), client.Counter{Key: "k"}, 1))
	must(c.IncrBy(t.Context(), client.Counter{Key: "k"}, 1, client.WithRequestID("id")))
	must(c.IncrBy(t.Context(), client.Counter{Key: "k"}, 1))
	close(release)
	wg.Wait()
	first, withID, second := <-calls, <-calls, <-calls
	want(t, "1 1 2 true", stuck.Sequence, first.Sequence, second.Sequence, withID == nil)
	want(t, "false false true true", stuck.IdHigh == first.IdHigh, stuck.IdLow == first.IdLow,
		first.IdHigh == second.IdHigh, first.IdLow == second.IdLow)
}
