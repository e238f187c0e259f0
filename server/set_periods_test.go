package server

import (
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestMetricWithPeriodsCannotBeSetForAnIntegerID(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: note, metrics: [{name: views, periods: {step: 1d, keep: 30d}}, {name: claps}]}]
edges: [{name: cite, from: note, to: note}]`))
	if err != nil {
		t.Fatal(err)
	}
	fake := newFakeBackend()
	fake.schema = schema
	r := serveBackend(t, fake, nil)

	set := func(metric string) error {
		ref := &pb.CounterRef{Vertex: &pb.Vertex{Type: "note", Id: "7"}, Metric: metric}
		_, err := r.counters.Set(testCtx(t), &pb.SetCounterRequest{Counter: ref, Value: 1})
		return err
	}
	wantError(t, set("views"), codes.InvalidArgument, "INVALID_FIELD", "counter")
	if err := set("claps"); err != nil {
		t.Errorf("a metric without periods: %v", err)
	}
}
