package target

import (
	"context"
	"time"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// VertexDeleter is implemented by servers that can delete a vertex with all its edges.
type VertexDeleter interface {
	// DeleteNote deletes a note and waits for the background job that removes its edges.
	DeleteNote(ctx context.Context, note uint64) error
}

// DeleteNote implements VertexDeleter.
func (s *lianaServer) DeleteNote(ctx context.Context, note uint64) error {
	graph := lianav1.NewGraphClient(s.conns[0])
	v := &lianav1.Vertex{Type: noteType, Id: lianav1.FormatID(note)}
	job, err := graph.DeleteVertex(ctx, &lianav1.DeleteVertexRequest{Vertex: v})
	for err == nil && job.GetState() != lianav1.VertexState_VERTEX_ACTIVE {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
		job, err = graph.GetVertexJob(ctx, &lianav1.GetVertexJobRequest{Vertex: v})
	}
	return err
}
