package conformance

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/fieldtest"
)

// A recorder is a server that keeps all requests, and responds with messages whose fields are all set.
type recorder struct {
	pb.UnimplementedGraphServer
	pb.UnimplementedCountersServer
	pb.UnimplementedChangesServer
	addr string
	rpcs map[string]protoreflect.MethodDescriptor

	mu           sync.Mutex
	requests     map[string][]proto.Message // by RPC
	variant      int
	changedField string
}

func startRecorder(a actor) *recorder {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	a.check(err)
	r := &recorder{addr: listener.Addr().String(), rpcs: applicationRPCs(), requests: map[string][]proto.Message{}}
	server := grpc.NewServer(grpc.UnaryInterceptor(r.intercept))
	mux := callmux.NewServer(callmux.ServerConfig{Interceptor: r.intercept})
	for _, registrar := range []grpc.ServiceRegistrar{server, mux} {
		pb.RegisterGraphServer(registrar, r)
		pb.RegisterCountersServer(registrar, r)
	}
	pb.RegisterChangesServer(server, r)
	pb.RegisterMultiplexerServer(server, mux)
	healthpb.RegisterHealthServer(server, health.NewServer())
	go func() { _ = server.Serve(listener) }()
	a.t.Cleanup(server.Stop)
	return r
}

// respondWith selects the variant of later responses, and optionally a field that gets another value.
func (r *recorder) respondWith(variant int, changedField string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.variant, r.changedField = variant, changedField
}

// received reports whether any request of an RPC has set a field.
func (r *recorder) received(rpc, field string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.requests[rpc], func(req proto.Message) bool { return fieldtest.Has(req, field) })
}

// latest returns the last request of an RPC.
func (r *recorder) latest(rpc string) proto.Message {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requests[rpc][len(r.requests[rpc])-1]
}

func (r *recorder) intercept(
	ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (any, error) {
	rpc := strings.ReplaceAll(strings.TrimPrefix(info.FullMethod, "/liana.v1."), "/", ".")
	if r.rpcs[rpc] == nil {
		return handle(ctx, req)
	}
	output, err := protoregistry.GlobalTypes.FindMessageByName(r.rpcs[rpc].Output().FullName())
	if err != nil {
		return nil, err
	}
	return r.respond(rpc, req.(proto.Message), output.New().Interface()), nil
}

func (r *recorder) Traverse(req *pb.TraverseRequest, stream pb.Graph_TraverseServer) error {
	return stream.SendMsg(r.respond("Graph.Traverse", req, &pb.TraverseResponse{}))
}

func (r *recorder) Watch(req *pb.WatchRequest, stream pb.Changes_WatchServer) error {
	if err := stream.SendMsg(r.respond("Changes.Watch", req, &pb.WatchResponse{})); err != nil {
		return err
	}
	if !req.GetUntilCaughtUp() {
		<-stream.Context().Done()
	}
	return nil
}

// respond records req, and fills in and returns the empty message resp.
func (r *recorder) respond(rpc string, req, resp proto.Message) proto.Message {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests[rpc] = append(r.requests[rpc], proto.Clone(req))
	fieldtest.Fill(resp)
	selectVariant(resp, r.variant)
	matchRequest(resp, req)
	if slices.Contains(fieldtest.Paths(resp.ProtoReflect().Descriptor()), r.changedField) {
		fieldtest.Change(resp, r.changedField)
	}
	if page, ok := resp.(*pb.GetVerticesResponse); ok && r.changedField == "viewer_edges.exists" {
		for _, column := range page.ViewerEdges {
			column.Details = nil // A missing edge has none.
		}
	}
	if req, ok := req.(*pb.GetVerticesRequest); ok {
		encodePage(resp.(*pb.GetVerticesResponse), req)
	}
	return resp
}

// responseVariants is the number of variants that together contain all fields of any response.
const responseVariants = 5

// selectVariant chooses among the fields of a filled response that exclude each other.
func selectVariant(resp proto.Message, variant int) {
	switch resp := resp.(type) {
	case *pb.MutateEdgesResponse:
		if variant == 0 {
			resp.Errors = nil
			return
		}
		resp.Outcomes[0] = pb.Outcome_FAILED
		resp.Errors[0].Reason, resp.Errors[0].Retryable = "QUOTA_EXCEEDED", false
	case *pb.BatchIncrByResponse:
		if variant == 0 {
			resp.Errors = nil
			return
		}
		resp.Errors[0].Reason, resp.Errors[0].Retryable = "QUOTA_EXCEEDED", false
	case *pb.ListEdgesResponse:
		resp.Packed = nil
	case *pb.GetCounterResponse:
		selectCounter(resp.Counters[0].Counter, variant)
	case *pb.BatchGetCountersResponse:
		selectCounter(resp.Counters[0].Counter, variant)
	case *pb.WatchResponse:
		change := resp.Changes[0]
		switch variant {
		case 0:
			change.Kind, change.Counter = pb.ChangeKind_EDGE_UPDATED, nil
		case 1:
			change.Kind, change.Counter = pb.ChangeKind_EDGE_DELETED, nil
		default:
			change.Kind, change.Edge = pb.ChangeKind_COUNTER_CHANGED, nil
			selectCounter(change.Counter, variant)
		}
	}
}

func selectCounter(c *pb.CounterRef, variant int) {
	switch variant % 3 {
	case 0:
		c.Key, c.BinaryKey = "", nil
	case 1:
		c.Vertex, c.Metric, c.BinaryKey = nil, "", nil
	default:
		c.Vertex, c.Metric, c.Key = nil, "", ""
	}
}

// matchRequest gives a response as many items as its request has.
func matchRequest(resp, req proto.Message) {
	switch req := req.(type) {
	case *pb.MutateEdgesRequest:
		resp := resp.(*pb.MutateEdgesResponse)
		repeat(&resp.Outcomes, len(req.Mutations))
		repeatError(&resp.Errors, len(req.Mutations))
	case *pb.HasEdgesRequest:
		resp := resp.(*pb.HasEdgesResponse)
		n := max(len(req.SrcIds), len(req.DstIds), len(req.PackedSrcIds), len(req.PackedDstIds))
		repeat(&resp.Exists, n)
		repeat(&resp.Details, n)
	case *pb.BatchCountEdgesRequest:
		repeat(&resp.(*pb.BatchCountEdgesResponse).Counts, batchSize(req.Vertices)*len(req.Lists))
	case *pb.GetVerticesRequest:
		resp := resp.(*pb.GetVerticesResponse)
		n := batchSize(req.Vertices)
		repeat(&resp.Counts[0].Values, n)
		repeat(&resp.Counts, len(req.Counts))
		repeat(&resp.Metrics[0].Values, n)
		repeat(&resp.Metrics, len(req.Metrics))
		repeat(&resp.MetricWindows[0].Values, n)
		repeat(&resp.MetricWindows, len(req.MetricWindows))
		repeat(&resp.ViewerEdges[0].Exists, n)
		repeat(&resp.ViewerEdges[0].Details, n)
		repeat(&resp.ViewerEdges, len(req.ViewerEdges))
		resizeLabels(resp.TopLabels[0], n)
		repeat(&resp.TopLabels, len(req.TopLabels))
		repeat(&resp.NewestNeighbors[0].Values, n)
		repeat(&resp.NewestNeighbors, len(req.NewestNeighbors))
	case *pb.IntersectManyRequest:
		repeat(&resp.(*pb.IntersectManyResponse).Results, batchSize(req.Vertices))
	case *pb.BatchIncrByRequest:
		resp := resp.(*pb.BatchIncrByResponse)
		repeat(&resp.Results, len(req.Increments))
		repeatError(&resp.Errors, len(req.Increments))
	case *pb.GetCounterRequest:
		repeat(&resp.(*pb.GetCounterResponse).Counters, max(1, len(req.Metrics)))
	case *pb.BatchGetCountersRequest:
		repeat(&resp.(*pb.BatchGetCountersResponse).Counters, len(req.Counters))
	}
}

// encodePage moves the columns of a page to its dense form, if the request asks for that.
func encodePage(resp *pb.GetVerticesResponse, req *pb.GetVerticesRequest) {
	resp.Dense = nil
	if !req.Dense {
		return
	}

	var table pb.DenseTable
	shape := req.DenseShape()
	table.Reset(shape)
	for i, column := range slices.Concat(resp.Counts, resp.Metrics) {
		copy(table.Values(i), column.Values)
	}
	for i, column := range resp.MetricWindows {
		copy(table.Values(shape.Counts+shape.Metrics+i), column.Values)
		resp.MetricWindows[i] = &pb.WindowColumn{Range: column.Range}
	}
	for i, column := range resp.TopLabels {
		encodeLabels(table.Labels(i), column)
	}

	for i, column := range resp.ViewerEdges {
		for row, exists := range column.Exists {
			if exists {
				table.Edges(i).Set(row)
			}
		}
		if shape.Details {
			_ = table.AddDetails(i, func(row int, buf []byte) (int64, []byte, error) {
				edge := column.DetailsByRow()[row]
				rest := &pb.EdgeDetails{Properties: edge.Properties, Labels: edge.Labels, ExpireAt: edge.ExpireAt}
				buf, err := proto.MarshalOptions{}.MarshalAppend(buf, rest)
				return edge.Time, buf, err
			})
		}
	}

	resp.Dense = table.Append(nil)
	resp.Counts, resp.Metrics, resp.TopLabels, resp.ViewerEdges = nil, nil, nil, nil
}

func encodeLabels(out *pb.DenseLabelsBuilder, column *pb.LabelsColumn) {
	for _, name := range column.Labels {
		out.AddName(name)
	}
	for row, other := range column.Other {
		for i := column.Offsets[row]; i < column.Offsets[row+1]; i++ {
			out.AddPair(int(column.LabelIndexes[i]), column.Counts[i])
		}
		out.EndRow(other)
	}
}

// resizeLabels gives a column n rows, of which the first has two labels. The column stays valid if fieldtest.Change
// sets all numbers in one of its fields to 2.
func resizeLabels(c *pb.LabelsColumn, n int) {
	c.Labels = []string{"first", "second", "third"}
	c.LabelIndexes = []uint32{0, 1}
	c.Offsets = append([]uint32{0}, slices.Repeat([]uint32{2}, n)...)
	repeat(&c.Counts, 2)
	repeat(&c.Other, n)
}

func repeat[T any](list *[]T, n int) { *list = slices.Repeat(*list, n) }

func batchSize(b *pb.VertexBatch) int { return len(b.GetIds()) + len(b.GetPackedIds()) }

// repeatError gives each of n items a copy of the first error, if there is one.
func repeatError(errs *[]*pb.ItemError, n int) {
	repeat(errs, n)
	for i, e := range *errs {
		(*errs)[i] = proto.CloneOf(e)
		(*errs)[i].Index = uint32(i)
	}
}
