package main

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// index is a local copy of the likes. A real consumer should store the data and the resume token
// in one transaction, so that a crash cannot lose changes.
type index struct {
	likes map[string]bool
	token string // resume token; if empty, the watch starts now
}

// apply updates the index. It must be idempotent, because a change can be delivered twice.
func (idx *index) apply(resp *lianav1.WatchResponse) {
	for _, c := range resp.GetChanges() {
		like := fmt.Sprintf("user %s, note %s", c.GetEdge().GetSrc().GetId(), c.GetEdge().GetDst().GetId())
		if c.GetKind() == lianav1.ChangeKind_EDGE_DELETED {
			delete(idx.likes, like)
		} else {
			idx.likes[like] = true
		}
		fmt.Println("change:", c.GetKind(), like)
	}
	if resp.GetResumeToken() != "" { // Only the last message of a batch has a token.
		idx.token = resp.GetResumeToken()
	}
}

// follow updates idx until done returns true, and resumes after transient errors. After
// CHANGES_TRIMMED or OLD_TIMELINE, the caller must rebuild the index (see docs/changes.md).
func follow(ctx context.Context, c lianav1.ChangesClient, idx *index, done func() bool) error {
	for {
		err := followOnce(ctx, c, idx, done)
		delay, retryable := retryDelay(err)
		if !retryable || ctx.Err() != nil {
			return err
		}
		time.Sleep(delay)
	}
}

func followOnce(ctx context.Context, c lianav1.ChangesClient, idx *index, done func() bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // Close the stream.
	stream, err := c.Watch(ctx, &lianav1.WatchRequest{ResumeToken: idx.token, EdgeTypes: []string{"like"}, Vertex: note(9)})
	if err != nil {
		return err
	}
	for {
		resp, err := stream.Recv()
		if err != nil {
			return err
		}
		if idx.apply(resp); done() {
			return nil
		}
	}
}

// watchLikes shows that a resumed watch receives the changes made while it was disconnected.
func watchLikes(ctx context.Context, conn *grpc.ClientConn) error {
	c, g := lianav1.NewChangesClient(conn), lianav1.NewGraphClient(conn)
	idx := &index{likes: map[string]bool{}}
	// The first message contains only the initial resume token.
	if err := follow(ctx, c, idx, func() bool { return idx.token != "" }); err != nil {
		return err
	}
	if _, err := g.AddEdge(ctx, &lianav1.AddEdgeRequest{Edge: &lianav1.Edge{Src: user(199), Type: "like", Dst: note(9)}}); err != nil {
		return err
	}
	if err := follow(ctx, c, idx, func() bool { return len(idx.likes) == 1 }); err != nil {
		return err
	}
	if _, err := g.DeleteEdge(ctx, &lianav1.DeleteEdgeRequest{Src: user(199), Type: "like", Dst: note(9)}); err != nil {
		return err
	}
	return follow(ctx, c, idx, func() bool { return len(idx.likes) == 0 })
}
