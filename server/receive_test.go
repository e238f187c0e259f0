package server

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// allocatedBy returns the bytes that the process allocates during f. The test must not be parallel.
func allocatedBy(f func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}

// repeatField returns n copies of a length-delimited field.
func repeatField(number protowire.Number, value []byte, n int) []byte {
	return bytes.Repeat(protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), value), n)
}

// withEncoding makes m send the given bytes, so that the client need not allocate their items either.
func withEncoding[M proto.Message](m M, encoded []byte) M {
	m.ProtoReflect().SetUnknown(encoded)
	return m
}

func fieldNumber(m proto.Message, name string) protowire.Number {
	return m.ProtoReflect().Descriptor().Fields().ByTextName(name).Number()
}

func TestItemsAreCountedBeforeTheyAreAllocated(t *testing.T) {
	const million = 1_000_000
	r, ctx := newTestEnv(t, nil), testCtx(t)

	mutate := func(encoded []byte) error {
		_, err := r.graph.MutateEdges(ctx, withEncoding(&pb.MutateEdgesRequest{}, encoded))
		return err
	}
	wantInvalid := func(field string, err error) { wantError(t, err, codes.InvalidArgument, "INVALID_FIELD", field) }
	wantInvalidJSON := func(field, path, body string) {
		wantHTTPError(t, doHTTP(t, r.Server, "POST", path, body), http.StatusBadRequest, "INVALID_FIELD", field)
	}

	flat := repeatField(1, nil, million)
	nested := repeatField(1, repeatField(fieldNumber(&pb.Mutation{}, "conditions"), nil, 200), 9000)
	steps := repeatField(fieldNumber(&pb.TraverseRequest{}, "steps"), nil, million)
	announcement := repeatField(fieldNumber(&pb.CallFrame{}, "announcement"), flat, 1)
	objects := func(item string, n int) string { return "[" + strings.Repeat(item+",", n-1) + item + "]" }
	flatJSON := `{"mutations":` + objects("{}", million) + "}"
	nestedJSON := `{"mutations":` + objects(`{"conditions":`+objects("{}", 100)+"}", 9000) + "}"

	for name, send := range map[string]func(){
		"gRPC":        func() { wantInvalid("mutations", mutate(flat)) },
		"nested gRPC": func() { wantInvalid("request", mutate(nested)) },
		"JSON":        func() { wantInvalidJSON("mutations", "/v1/edges:mutate", flatJSON) },
		"nested JSON": func() { wantInvalidJSON("request", "/v1/edges:mutate", nestedJSON) },
		"stream": func() {
			stream, err := r.graph.Traverse(ctx, withEncoding(&pb.TraverseRequest{}, steps))
			if err == nil {
				_, err = stream.Recv()
			}
			wantInvalid("steps", err)
		},
		"multiplexed frame": func() {
			stream, err := pb.NewMultiplexerClient(r.conn).Multiplex(ctx)
			if err == nil {
				err = stream.Send(withEncoding(&pb.CallFrame{}, announcement))
			}
			for err == nil {
				_, err = stream.Recv()
			}
			wantInvalid("slots", err)
		},
	} {
		// The client and the server each copy the request a few times. Its items would take hundreds of MiB.
		if got, limit := allocatedBy(send), 6*r.cfg.Limits.MaxMessageBytes; got > limit {
			t.Errorf("%s: allocated %d bytes, want at most %d", name, got, limit)
		}
	}
}

func TestDensestValidBatchIsAccepted(t *testing.T) {
	r := newTestEnv(t, nil)
	m := &pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: "1", DstId: "2", Properties: map[string]string{}}
	for i := 0; proto.Size(m) < r.cfg.Limits.MaxMessageBytes/graph.MaxBatch-20; i++ {
		m.Properties[strconv.FormatInt(int64(i), 36)] = ""
	}

	b, err := proto.Marshal(&pb.MutateEdgesRequest{Mutations: slices.Repeat([]*pb.Mutation{m}, graph.MaxBatch)})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.interceptor.scale.Proto(b, new(pb.MutateEdgesRequest).ProtoReflect().Descriptor()); err != nil {
		t.Errorf("a batch of %d bytes: %v", len(b), err)
	}
}

// A request of many small items holds more of the limit than its encoded size, on every interface.
func TestRequestsAreChargedForTheirItems(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	shared := &r.interceptor.shared
	var held atomic.Int64
	r.fake.hook(func(f *fakeBackend) {
		f.onMutate = func(_ context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
			held.Store(max(shared.requestBytes.Used(), shared.bodyBytes.Used()))
			return make([]graph.MutationResult, len(ms)), nil
		}
	})

	const items = 500
	like := &pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: "1", DstId: "2"}
	req := &pb.MutateEdgesRequest{Mutations: slices.Repeat([]*pb.Mutation{like}, items)}
	wantCharge := func(name string, size int) {
		t.Helper()
		if got := held.Swap(0); got < 2*int64(size) {
			t.Errorf("%s: a request of %d bytes held %d, want several times its size", name, size, got)
		}
	}

	if _, err := r.graph.MutateEdges(ctx, req); err != nil {
		t.Fatal(err)
	}
	wantCharge("gRPC", proto.Size(req))

	item := `{"op":1,"type":"like","src_id":1,"dst_id":2}`
	body := `{"mutations":[` + strings.Repeat(item+",", items-1) + item + "]}"
	doHTTP(t, r.Server, "POST", "/v1/edges:mutate", body)
	wantCharge("JSON", len(body))

	mux := callmux.NewClient(r.conn, callmux.ClientConfig{})
	defer mux.Close()
	isMultiplexed := func(req *pb.MutateEdgesRequest) bool {
		sent, _ := mux.TryInvoke(ctx, pb.Graph_MutateEdges_FullMethodName, req, &pb.MutateEdgesResponse{})
		return sent
	}
	poll.Until(t, "a multiplexed call", func() bool { return isMultiplexed(req) })
	wantCharge("multiplexed", proto.Size(req))

	if isMultiplexed(withEncoding(&pb.MutateEdgesRequest{}, repeatField(1, nil, 15_000))) {
		t.Error("a heavy call was decoded without a reservation")
	}
}

// unfinishedCalls sends the start of gRPC messages on one connection, and never their last byte.
type unfinishedCalls struct {
	sent       sync.WaitGroup
	overloaded atomic.Int64
	abandon    func() // ends the calls and waits for them
}

func startUnfinishedCalls(t *testing.T, r *testEnv, method string, calls int) *unfinishedCalls {
	transport := &http.Transport{Protocols: new(http.Protocols), MaxConnsPerHost: 1}
	transport.Protocols.SetUnencryptedHTTP2(true)

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	u := &unfinishedCalls{abandon: func() {
		cancel()
		running.Wait()
		transport.CloseIdleConnections()
	}}
	t.Cleanup(u.abandon)

	length := r.cfg.Limits.MaxMessageBytes
	message := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(length)), make([]byte, length-1)...)
	for range calls {
		body, writer := io.Pipe()
		context.AfterFunc(ctx, func() { _ = writer.CloseWithError(ctx.Err()) })
		u.sent.Go(func() { _, _ = writer.Write(message) })

		running.Go(func() {
			defer body.Close()
			req, _ := http.NewRequestWithContext(ctx, "POST", "http://"+r.GRPCAddr()+method, body)
			req.Header.Set("Content-Type", "application/grpc")
			resp, err := transport.RoundTrip(req)
			if err != nil {
				return
			}
			defer resp.Body.Close()

			if strings.Contains(resp.Header.Get("Grpc-Message"), "limits.max_call_bytes") {
				u.overloaded.Add(1)
			}
			_, _ = io.Copy(io.Discard, resp.Body)
		})
	}
	return u
}

func withSmallMessages(c *Config) { c.Limits.MaxMessageBytes, c.Limits.MaxCallBytes = 2<<20, 16<<20 }

func TestUnfinishedRequestsNeedAReservation(t *testing.T) {
	r := newTestEnv(t, withSmallMessages)
	limit := r.interceptor.shared.requestBytes

	const calls = 40
	u := startUnfinishedCalls(t, r, pb.Graph_MutateEdges_FullMethodName, calls)
	poll.Until(t, "each call has a reservation or an error", func() bool {
		// If flow control divides the length of a message between two frames, the inbox is charged instead.
		held := limit.Used() + r.interceptor.shared.inboxBytes.Used() + freeInboxBytes
		return held/int64(r.cfg.Limits.MaxMessageBytes)+u.overloaded.Load() == calls
	})
	if u.overloaded.Load() == calls || limit.Used() > int64(r.cfg.Limits.MaxCallBytes) {
		t.Errorf("%d calls were rejected, and the others hold %d bytes", u.overloaded.Load(), limit.Used())
	}
	if _, err := r.graph.HasEdge(testCtx(t), hasRequest); err != nil {
		t.Errorf("a small call: %v", err)
	}

	u.abandon()
	poll.Until(t, "the memory is released", func() bool {
		return limit.Used() == 0 && r.interceptor.shared.inboxBytes.Used() == 0
	})
}

func TestUnfinishedFramesCloseTheirConnection(t *testing.T) {
	r := newTestEnv(t, withSmallMessages)
	limit := r.interceptor.shared.inboxBytes

	u := startUnfinishedCalls(t, r, pb.Multiplexer_Multiplex_FullMethodName, 40)
	u.sent.Wait()
	if limit.Usage().Rejected == 0 {
		t.Error("the server has buffered all frames")
	}

	u.abandon()
	poll.Until(t, "the memory is released", func() bool { return limit.Used() == 0 })
}

func TestConsumedFramesAreNotCharged(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	mux := callmux.NewClient(r.conn, callmux.ClientConfig{})
	defer mux.Close()

	req := &pb.HasEdgeRequest{Type: strings.Repeat("x", callmux.MaxRequestBytes/2)}
	for sent := 0; sent < 20 && ctx.Err() == nil; {
		if ok, _ := mux.TryInvoke(ctx, pb.Graph_HasEdge_FullMethodName, req, &pb.HasEdgeResponse{}); ok {
			sent++
		}
	}
	if got := r.interceptor.shared.inboxBytes.Used(); got != 0 || ctx.Err() != nil {
		t.Errorf("an idle stream holds %d bytes (error: %v)", got, ctx.Err())
	}
}
