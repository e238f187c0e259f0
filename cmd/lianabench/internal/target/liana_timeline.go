//go:build !baseline

// The Go client of the released commit cannot read a timeline, so a build with its modules omits this file.

package target

import (
	"context"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// LoadTimelines implements TimelineLoader.
func (s *lianaServer) LoadTimelines(ctx context.Context, t *workload.Timelines) ([]TimelineQuery, error) {
	if err := s.loadEdges(ctx, publishedType, sourceOf(t.Posts)); err != nil {
		return nil, err
	}
	if err := s.loadEdges(ctx, followType, sourceOf(t.Follows)); err != nil {
		return nil, err
	}
	return []TimelineQuery{{Name: "via", Read: s.readTimeline}}, nil
}

func (s *lianaServer) readTimeline(ctx context.Context, viewer uint64, page []workload.Edge) ([]workload.Edge, error) {
	ids := idFormat{s.opts.UUIDs}
	posts, err := s.conns[0].ListEdgesVia(ctx, ids.vertex(userType, viewer).Out(publishedType),
		client.Via{Edges: client.Out(followType)}, client.Page{Size: workload.TimelinePageSize})
	if err != nil {
		return nil, err
	}

	for _, e := range posts.Edges {
		post := workload.Edge{Time: e.Time.UnixMicro()}
		if post.Src, post.Dst, err = ids.parsePair(e.Src.ID, e.Dst.ID); err != nil {
			return nil, err
		}
		page = append(page, post)
	}
	return page, nil
}
