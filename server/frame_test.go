package server

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"strconv"
	"sync/atomic"
	"testing"

	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/api"
)

// methodOf returns the method of a request that writes one edge or counter.
func methodOf(req proto.Message) string {
	requests, counters := api.SingleWrites()
	maps.Copy(requests, counters)
	for method, newRequest := range requests {
		if proto.MessageName(newRequest()) == proto.MessageName(req) {
			return method
		}
	}
	return ""
}

// appendRecord appends a record without a timeout. Package callmux describes the kinds.
func appendRecord(b []byte, kind byte, id uint32, method string, payload []byte) []byte {
	b = binary.LittleEndian.AppendUint32(append(b, kind), id)
	b = binary.LittleEndian.AppendUint32(append(b, 0, 0, 0, 0, byte(len(method))), uint32(len(payload)))
	return append(append(b, method...), payload...)
}

func appendCall(b []byte, id uint32, method string, req proto.Message) []byte {
	payload, _ := proto.Marshal(req)
	return appendRecord(b, 1, id, method, payload)
}

// sendFrame makes single writes in one frame. It returns each call's status code and encoded response.
func sendFrame(ctx context.Context, t *testing.T, r *testEnv, requests ...proto.Message) ([]codes.Code, [][]byte) {
	t.Helper()
	var b []byte
	for i, req := range requests {
		b = appendCall(b, uint32(i), methodOf(req), req)
	}
	return sendRecords(ctx, t, r, b, len(requests))
}

// sendRecords is like sendFrame for encoded records, whose call IDs are below n.
func sendRecords(ctx context.Context, t *testing.T, r *testEnv, b []byte, n int) ([]codes.Code, [][]byte) {
	t.Helper()
	stream, err := pb.NewMultiplexerClient(r.conn).Multiplex(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(stream.Send(&pb.CallFrame{Records: b}), stream.CloseSend()); err != nil {
		t.Fatal(err)
	}
	statuses, responses := make([]codes.Code, n), make([][]byte, n)
	for {
		frame, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		for b := frame.Records; len(b) > 0; {
			kind, id, end := b[0], binary.LittleEndian.Uint32(b[1:]), 14+binary.LittleEndian.Uint32(b[10:])
			switch kind {
			case 4:
				responses[id] = b[14:end]
			case 5:
				var st statuspb.Status
				_ = proto.Unmarshal(b[14:end], &st)
				statuses[id] = codes.Code(st.Code)
			case 6:
				t.Fatalf("call %d was declined", id)
			case 7:
				return statuses, responses
			}
			b = b[end:]
		}
	}
}

func TestWritesOfAFrameShareBackendCallsButNotFailures(t *testing.T) {
	const writes, bad = 200, 17
	for name, tc := range map[string]struct {
		batchErr, resultErr error // what the backend reports if it gets the bad write
		want                codes.Code
		repeated            bool
	}{
		"no failure":     {},
		"rejected write": {resultErr: graph.ErrHidden, want: codes.FailedPrecondition},
		"invalid batch": {
			batchErr: graph.Invalidf("time", "now", "is late"), want: codes.InvalidArgument, repeated: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, owners := newTestEnv(t, nil), graph.InitialOwners(2)
			var calls atomic.Int64
			var applied [writes]atomic.Int64
			r.fake.onMutate = func(_ context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
				calls.Add(1)
				shards := map[[2]uint32]bool{}
				for _, m := range ms {
					def, _ := r.fake.Schema().EdgeTypeByID(m.Type)
					shards[[2]uint32{
						owners.OfSlot(graph.SlotOf(def.ForwardList(m.Src).Vertex)).Shard,
						owners.OfSlot(graph.SlotOf(def.InverseList(m.Dst).Vertex)).Shard,
					}] = true
					if m.Src == bad && tc.batchErr != nil {
						return nil, tc.batchErr
					}
				}
				if len(shards) > 1 {
					t.Errorf("a batch depends on the shards %v", shards)
				}
				results := make([]graph.MutationResult, len(ms))
				for i, m := range ms {
					applied[m.Src].Add(1)
					results[i] = graph.MutationResult{Outcome: graph.Changed, Changed: true, Created: m.Src%2 == 0}
					if m.Src == bad && tc.resultErr != nil {
						results[i] = graph.MutationResult{Outcome: graph.Failed, Err: tc.resultErr}
					}
				}
				return results, nil
			}
			requests := make([]proto.Message, writes)
			for i := range requests {
				id := strconv.Itoa(i)
				requests[i] = &pb.AddEdgeRequest{Edge: &pb.Edge{
					Src: &pb.Vertex{Type: "user", Id: id}, Type: "like", Dst: &pb.Vertex{Type: "note", Id: id},
				}}
			}
			statuses, responses := sendFrame(testCtx(t), t, r, requests...)
			for i := range requests {
				var resp pb.AddEdgeResponse
				_ = proto.Unmarshal(responses[i], &resp)
				if i == bad && tc.want != codes.OK {
					if statuses[i] != tc.want {
						t.Errorf("the bad write: got %v, want %v", statuses[i], tc.want)
					}
				} else if statuses[i] != codes.OK || resp.Created != (i%2 == 0) || resp.Token == "" ||
					applied[i].Load() != 1 {
					t.Errorf("write %d: got %v, %v after %d applications", i, statuses[i], &resp, applied[i].Load())
				}
			}
			if n := calls.Load(); !tc.repeated && n > writes/4 {
				t.Errorf("got %d backend calls for %d writes in one frame", n, writes)
			}
		})
	}
}
