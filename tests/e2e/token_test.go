package e2e

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// A batch read on another node must see the write whose token it passes, even if the written list
// comes last and the write was too large for the token to list all its slots.
func TestBatchReadsHonorTokensAcrossNodes(t *testing.T) {
	t.Run("without cache", func(t *testing.T) {
		simulate(t, func(t *testing.T) { checkBatchReadsHonorTokens(t, startThreeNodes(t)) })
	})
	t.Run("with cache", func(t *testing.T) {
		checkBatchReadsHonorTokens(t, startThreeNodes(t, "--redis", redistest.Start(t).Addr))
	})
}

func checkBatchReadsHonorTokens(t *testing.T, tc *testCluster) {
	const notes = 60
	read := &pb.BatchCountEdgesRequest{Lists: []*pb.ListKind{{Type: "like", Direction: pb.Direction_IN}}}
	for id := range uint64(notes) {
		read.Vertices = read.Vertices.Append(note(id + 1))
	}
	for round := range 60 {
		write := &pb.MutateEdgesRequest{Wait: []pb.Wait{pb.Wait_BOTH, pb.Wait_FORWARD}[round%2]}
		first := uint64(notes)
		if round%5 == 0 {
			first = 1
		}
		for id := first; id <= notes; id++ {
			write.Mutations = append(write.Mutations, &pb.Mutation{
				Op: pb.MutationOp_ADD, Type: "like", SrcId: pb.FormatID(uint64(round + 1)), DstId: pb.FormatID(id),
			})
		}
		poll.Until(t, "an acknowledged write", func() bool {
			resp, err := tc.node(round%3).graph.MutateEdges(testCtx(t), write)
			read.Consistency = &pb.Consistency{Token: resp.GetToken()}
			return err == nil && len(resp.GetErrors()) == 0
		})
		var resp *pb.BatchCountEdgesResponse
		var err error
		poll.Until(t, "an available replica", func() bool {
			resp, err = tc.node((round+1)%3).graph.BatchCountEdges(testCtx(t), read)
			return status.Code(err) != codes.Unavailable
		})
		if err != nil {
			t.Fatal(err)
		}
		if got := resp.GetCounts()[notes-1]; got != uint64(round+1) {
			t.Fatalf("after %d mutations with wait %v: %d likes, want %d",
				len(write.Mutations), write.Wait, got, round+1)
		}
	}
}
