package target

import (
	"context"
	"fmt"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// FriendsQuerier is implemented by servers that can count how many of a user's friends like a note.
type FriendsQuerier interface {
	// Follow adds follow edges from user to at most 10,000 others.
	Follow(ctx context.Context, user uint64, others []uint64) error
	// CountFriendsWhoLiked counts the users who are followed by the given user and like the note.
	CountFriendsWhoLiked(ctx context.Context, user, note uint64) (int, error)
}

// Follow implements FriendsQuerier.
func (s *lianaServer) Follow(ctx context.Context, user uint64, others []uint64) error {
	ms := make([]*lianav1.Mutation, len(others))
	for i, u := range others {
		ms[i] = &lianav1.Mutation{Op: lianav1.MutationOp_ADD, Type: "follow", SrcId: lianav1.FormatID(user), DstId: lianav1.FormatID(u)}
	}
	resp, err := lianav1.NewGraphClient(s.conns[0]).MutateEdges(ctx, &lianav1.MutateEdgesRequest{Mutations: ms})
	if err == nil && len(resp.GetErrors()) > 0 {
		err = fmt.Errorf("%d of %d writes of follow edges failed: %s", len(resp.GetErrors()), len(others), resp.GetErrors()[0].GetMessage())
	}
	return err
}

// CountFriendsWhoLiked implements FriendsQuerier.
func (s *lianaServer) CountFriendsWhoLiked(ctx context.Context, user, note uint64) (int, error) {
	conn := s.conns[s.roundRobin.Add(1)%uint64(len(s.conns))]
	resp, err := lianav1.NewGraphClient(conn).CombineLists(ctx, &lianav1.CombineListsRequest{
		Op: lianav1.SetOp_INTERSECTION, A: &lianav1.EdgeList{Vertex: &lianav1.Vertex{Type: userType, Id: lianav1.FormatID(user)}, Type: "follow"},
		B: &lianav1.EdgeList{Vertex: &lianav1.Vertex{Type: noteType, Id: lianav1.FormatID(note)}, Type: likeType,
			Direction: lianav1.Direction_IN},
		PageSize: 1000,
	})
	return len(resp.GetMembers()), err
}
