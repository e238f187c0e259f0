package clitest

import (
	"context"
	"math"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func (f *FakeServer) counter(ref *lianav1.CounterRef) *lianav1.Counter {
	name := cli.FormatCounter(ref)
	if f.counters[name] == nil {
		f.counters[name] = &lianav1.Counter{Counter: ref}
	}
	return f.counters[name]
}

func (f *FakeServer) IncrBy(_ context.Context, r *lianav1.IncrByRequest) (*lianav1.IncrByResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Last["incr"] = r
	c, i := f.counter(r.GetIncrement().GetCounter()), r.GetIncrement()
	sum := c.Value + i.Delta
	if i.Delta > 0 && c.Value > math.MaxInt64-i.Delta {
		return nil, status.Error(codes.OutOfRange, "the counter would overflow")
	}
	aboveMax := i.Max != nil && sum > *i.Max
	belowMin := i.Min != nil && sum < *i.Min
	if aboveMax || belowMin {
		return &lianav1.IncrByResponse{Value: c.Value, Token: f.token()}, nil
	}
	if !c.Exists {
		c.ExpireAt = i.ExpireAt
	}
	c.Value, c.Exists = sum, true
	f.writes++
	return &lianav1.IncrByResponse{Value: sum, Changed: true, Token: f.token()}, nil
}

func (f *FakeServer) BatchIncrBy(
	ctx context.Context, r *lianav1.BatchIncrByRequest,
) (*lianav1.BatchIncrByResponse, error) {
	resp := new(lianav1.BatchIncrByResponse)
	for _, i := range r.GetIncrements() {
		one, err := f.IncrBy(ctx, &lianav1.IncrByRequest{Increment: i})
		if err != nil {
			return nil, err
		}
		resp.Results = append(resp.Results, &lianav1.IncrementResult{Value: one.Value, Changed: one.Changed})
	}
	return resp, nil
}

func (f *FakeServer) BatchGet(
	_ context.Context, r *lianav1.BatchGetCountersRequest,
) (*lianav1.BatchGetCountersResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	resp := new(lianav1.BatchGetCountersResponse)
	for _, ref := range r.GetCounters() {
		c := f.counter(ref)
		resp.Counters = append(resp.Counters,
			&lianav1.Counter{Counter: ref, Value: c.Value, Exists: c.Exists, ExpireAt: c.ExpireAt})
	}
	return resp, nil
}

func (f *FakeServer) Get(_ context.Context, r *lianav1.GetCounterRequest) (*lianav1.GetCounterResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	resp := &lianav1.GetCounterResponse{Token: f.token()}
	ref := r.GetCounter()
	if ref.GetVertex() == nil {
		resp.Counters = append(resp.Counters, f.counter(ref))
		return resp, nil
	}
	metrics := r.GetMetrics()
	if len(metrics) == 0 {
		metrics = []string{"views", "replies", "shares"}
	}
	for _, metric := range metrics {
		resp.Counters = append(resp.Counters, f.counter(&lianav1.CounterRef{Vertex: ref.Vertex, Metric: metric}))
	}
	return resp, nil
}

func (f *FakeServer) Set(_ context.Context, r *lianav1.SetCounterRequest) (*lianav1.SetCounterResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	c := f.counter(r.GetCounter())
	c.Value, c.Exists, c.ExpireAt = r.GetValue(), true, r.GetExpireAt()
	f.writes++
	return &lianav1.SetCounterResponse{Token: f.token()}, nil
}

func (f *FakeServer) Delete(
	_ context.Context, r *lianav1.DeleteCounterRequest,
) (*lianav1.DeleteCounterResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	exists := f.counter(r.GetCounter()).Exists
	delete(f.counters, cli.FormatCounter(r.GetCounter()))
	f.writes++
	return &lianav1.DeleteCounterResponse{Changed: exists, Token: f.token()}, nil
}

func (f *FakeServer) GetSchema(context.Context, *lianav1.GetSchemaRequest) (*lianav1.GetSchemaResponse, error) {
	return &lianav1.GetSchemaResponse{Yaml: graph.DefaultSchema().YAML(), Version: 1, Time: time.Now().UnixMicro()}, nil
}

func (f *FakeServer) GetStatus(context.Context, *lianav1.GetStatusRequest) (*lianav1.GetStatusResponse, error) {
	f.Mu.Lock()
	cluster := f.ClusterID
	f.Mu.Unlock()
	return &lianav1.GetStatusResponse{
		Version: "test", ClusterId: cluster, NodeId: "n1", Health: f.health(), Shards: []*lianav1.ShardStatus{
			{Id: 1, LastSlot: 2047, Leader: true, Applied: 12, Position: 7},
			{Id: 2, FirstSlot: 2048, LastSlot: 4095, Fault: "corrupt page", Health: "unhealthy"},
		},
	}, nil
}

func (f *FakeServer) Check(r *lianav1.CheckRequest, stream grpc.ServerStreamingServer[lianav1.CheckResponse]) error {
	f.Mu.Lock()
	f.WholeCluster = r.GetCluster()
	f.Mu.Unlock()
	for _, r := range f.CheckResponses {
		if err := stream.Send(r); err != nil {
			return err
		}
	}
	return nil
}

func (f *FakeServer) ExportEdges(
	r *lianav1.ExportEdgesRequest, stream grpc.ServerStreamingServer[lianav1.ExportEdgesResponse],
) error {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	for key, e := range f.Edges {
		if r.GetType() != "" && r.GetType() != key.kind {
			continue
		}
		if f.onBatch != nil {
			f.Batches++
			if err := f.onBatch(f.Batches); err != nil {
				return err
			}
		}
		if err := stream.Send(&lianav1.ExportEdgesResponse{Edges: []*lianav1.Edge{e}}); err != nil {
			return err
		}
	}
	return nil
}

func (f *FakeServer) ExportCounters(
	_ *lianav1.ExportCountersRequest, stream grpc.ServerStreamingServer[lianav1.ExportCountersResponse],
) error {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	part := &lianav1.ExportCountersResponse{Done: 1}
	for _, c := range f.counters {
		ref := c.GetCounter()
		part.Counters = append(part.Counters, &lianav1.ExportedCounter{
			Vertex: ref.GetVertex(), Metric: ref.GetMetric(), Key: ref.GetKey(), Value: c.GetValue(),
			ExpireAt: c.GetExpireAt(),
		})
	}
	return stream.Send(part)
}

func (f *FakeServer) ListHiddenVertices(
	*lianav1.ListHiddenVerticesRequest, grpc.ServerStreamingServer[lianav1.ListHiddenVerticesResponse],
) error {
	return nil
}
