package server

import (
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// idleBackend accepts each write and does nothing, so that a benchmark measures only the layers above it.
type idleBackend struct {
	*fakeBackend
	owners graph.Owners
}

func (b idleBackend) Owners() graph.Owners { return b.owners }

func (idleBackend) Mutate(
	_ context.Context, ms []graph.Mutation, _ graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	results := applyAll(ms)
	tokens := make([]graph.Token, len(ms))
	seen := []graph.SlotPosition{{Slot: 1, Position: 1 << 20}, {Slot: 2, Position: 1 << 20}}
	for i := range results {
		tokens[i].Seen = seen
		results[i].Token = &tokens[i]
	}
	return results, nil, nil
}

func (idleBackend) EditCounters(_ context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	results := make([]graph.EditResult, len(es))
	for i := range results {
		results[i].Position = 1 << 20
	}
	return results, nil
}

// replayedStream sends the same frame again whenever its calls have been answered.
type replayedStream struct {
	grpc.ServerStream
	ctx      context.Context
	b        *testing.B
	records  []byte
	frames   int // that remain to be sent
	answered chan struct{}
	results  int
}

const replayedCalls = 20

func (s *replayedStream) Context() context.Context { return s.ctx }

func (s *replayedStream) Recv() (*pb.CallFrame, error) {
	<-s.answered
	if s.frames--; s.frames < 0 {
		return nil, io.EOF
	}
	return &pb.CallFrame{Records: s.records}, nil
}

func (s *replayedStream) Send(frame *pb.CallFrame) error {
	for b := frame.Records; len(b) > 0; b = b[14+binary.LittleEndian.Uint32(b[10:]):] {
		switch b[0] {
		case 3: // ready
			s.answered <- struct{}{}
		case 5, 6: // error, declined
			s.b.Errorf("a call has failed: %q", b)
			fallthrough
		case 4: // response
			if s.results++; s.results%replayedCalls == 0 {
				s.answered <- struct{}{}
			}
		}
	}
	return nil
}

// BenchmarkMultiplexed measures a call from its frame to the backend and back, without the network.
func BenchmarkMultiplexed(b *testing.B) {
	cfg := testConfig()
	cfg.Limits.MaxConnectionAge = 0 // The stream has no connection.
	s, err := Listen(net.Listen, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = s.Stop(context.Background()) }()
	s.Attach(Attachment{Cluster: fakeCluster{}, Backend: idleBackend{newFakeBackend(), graph.InitialOwners(1)}})
	<-s.Ready()

	caller, err := s.Authenticator().Authenticate("", func() bool { return true })
	if err != nil {
		b.Fatal(err)
	}

	edge := like(123456789012, 987654321098)
	writer := &pb.WriterCall{IdHigh: 1, IdLow: 2, Sequence: 3}
	increment := &pb.Increment{Counter: &pb.CounterRef{Vertex: edge.Dst, Metric: "views"}, Delta: 1}
	for _, call := range []struct {
		method string
		req    proto.Message
	}{
		{pb.Graph_AddEdge_FullMethodName, &pb.AddEdgeRequest{Edge: edge, Writer: writer}},
		{pb.Counters_IncrBy_FullMethodName, &pb.IncrByRequest{Increment: increment, Writer: writer}},
		{pb.Graph_HasEdge_FullMethodName, &pb.HasEdgeRequest{Src: edge.Src, Type: edge.Type, Dst: edge.Dst}},
	} {
		b.Run(string(proto.MessageName(call.req).Name()), func(b *testing.B) {
			stream := &replayedStream{
				ctx:      context.WithValue(b.Context(), callerKey{}, caller),
				b:        b,
				frames:   b.N/replayedCalls + 1,
				answered: make(chan struct{}, 1),
			}
			for id := range uint32(replayedCalls) {
				stream.records = appendCall(stream.records, id, call.method, call.req)
			}

			b.ReportAllocs()
			before := cpuTime(b)
			if err := s.newMultiplexer().Multiplex(stream); err != nil {
				b.Fatal(err)
			}
			b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N), "cpu-ns/op")
		})
	}
}
