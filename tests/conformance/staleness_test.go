package conformance

import (
	"context"
	"strconv"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// An echoNode answers a count with the staleness limit of its request.
type echoNode struct{ pb.UnimplementedGraphServer }

func (echoNode) CountEdges(_ context.Context, req *pb.CountEdgesRequest) (*pb.CountEdgesResponse, error) {
	return &pb.CountEdgesResponse{Count: uint64(req.GetConsistency().GetMaxStalenessMs()), Token: "token"}, nil
}

// Each read has its own staleness limit or else that of its client, even if it is sent together with others.
func testMaxStaleness(sc *scenario) {
	const second, minute, day int64 = 1000, 60_000, 86_400_000
	sc.each(func(a actor) {
		addrs := []string{serveFakeNode(a, echoNode{})}
		strict := a.connectTo(addrs...)
		tolerant := a.connect(request{Addrs: addrs, MaxStalenessMillis: new(minute)})
		session := tolerant.resume("")
		count := func(limit *int64) request {
			return request{Op: "count", Vertex: a.user(0), Type: "like", MaxStalenessMillis: limit}
		}

		cases := []struct {
			reader actor
			limit  *int64
			want   int64
		}{
			{strict, nil, 0},
			{strict, new(day), day},
			{tolerant, nil, minute},
			{tolerant, new(int64(1500)), 1500},
			{tolerant, new(int64(0)), 0},
			{tolerant.linearizable(), nil, 0},
			{session, nil, minute},
			{session, new(second), second},
		}
		for range 5 { // The first calls open the multiplexed streams.
			concurrently(len(cases), func(i int) {
				c := cases[i]
				c.reader.want(count(c.limit), response{Count: strconv.FormatInt(c.want, 10)})
			})
		}

		for _, limit := range []int64{-1, second - 1, day + 1} {
			strict.wantError(count(&limit), "invalid", "")
			if _, err := a.tryConnect(request{Addrs: addrs, MaxStalenessMillis: &limit}); err == nil {
				a.fatalf("the client accepted a default staleness limit of %d ms", limit)
			}
		}
	})
}
