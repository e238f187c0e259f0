package target

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Names in the default schema.
const (
	userType = "user"
	noteType = "note"
	likeType = "like"

	favoriteType  = "favorite"
	followType    = "follow"
	publishedType = "published"
	viewsMetric   = "views"
)

type lianaSession struct {
	client    *client.Client
	cookies   *cookieJar
	notes     []client.Vertex // reused
	texts     idTexts
	graph     lianav1.GraphClient
	ids       idFormat
	mutations []*lianav1.Mutation // reused
	source    []uint64            // reused for the source ID of HasEdges

	linearizable bool // see LianaOptions
}

func newLianaSession(c *client.Client, cookies *cookieJar, o LianaOptions) *lianaSession {
	return &lianaSession{
		client:  c,
		cookies: cookies,
		graph:   lianav1.NewGraphClient(c.Conn()),
		ids:     idFormat{o.UUIDs},
		source:  make([]uint64, 1),

		linearizable: o.Linearizable,
	}
}

// Close does nothing, because all sessions share the client.
func (s *lianaSession) Close() error { return nil }

func (s *lianaSession) AddEdge(ctx context.Context, e workload.Edge) (bool, error) {
	edge := &lianav1.Edge{Src: s.ids.user(e.Src), Type: likeType, Dst: s.ids.note(e.Dst), Time: e.Time}
	r, err := s.graph.AddEdge(ctx, &lianav1.AddEdgeRequest{Edge: edge})
	return r.GetChanged(), err
}

func (s *lianaSession) DeleteEdge(ctx context.Context, e workload.Edge) (bool, error) {
	r, err := s.graph.DeleteEdge(ctx,
		&lianav1.DeleteEdgeRequest{Src: s.ids.user(e.Src), Type: likeType, Dst: s.ids.note(e.Dst)})
	return r.GetChanged(), err
}

func (s *lianaSession) AddEdges(ctx context.Context, edges []workload.Edge) (int, error) {
	for len(s.mutations) < len(edges) {
		s.mutations = append(s.mutations, &lianav1.Mutation{Op: lianav1.MutationOp_ADD, Type: likeType})
	}
	batch := s.mutations[:len(edges)]
	for i, e := range edges {
		batch[i].SrcId, batch[i].DstId, batch[i].Time = s.ids.format(e.Src), s.ids.format(e.Dst), e.Time
	}
	r, err := s.graph.MutateEdges(ctx, &lianav1.MutateEdgesRequest{Mutations: batch})
	if err != nil {
		return 0, err
	}
	return countChanged(r.GetOutcomes(), r.GetErrors(), len(batch))
}

// countChanged returns the number of new edges in a batch. It returns an error if any mutation has
// an outcome other than CHANGED or UNCHANGED.
func countChanged(outcomes []lianav1.Outcome, errs []*lianav1.ItemError, want int) (int, error) {
	if len(outcomes) != want {
		return 0, fmt.Errorf("liana: the server returned %d outcomes for %d mutations", len(outcomes), want)
	}

	changed := 0
	failed := 0
	for _, o := range outcomes {
		switch o {
		case lianav1.Outcome_CHANGED:
			changed++
		case lianav1.Outcome_UNCHANGED:
		default:
			failed++
		}
	}
	if failed == 0 {
		return changed, nil
	}

	reason := "no reason given"
	if len(errs) > 0 {
		reason = errs[0].GetReason() + ": " + errs[0].GetMessage()
	}
	return changed, fmt.Errorf("liana: %d of %d mutations failed: %s", failed, want, reason)
}

func (s *lianaSession) HasEdges(ctx context.Context, src uint64, dsts []uint64, exists []bool) error {
	s.source[0] = src
	req := &lianav1.HasEdgesRequest{Type: likeType}
	req.SrcIds, req.PackedSrcIds = s.ids.batch(s.source)
	req.DstIds, req.PackedDstIds = s.ids.batch(dsts)
	r, err := s.graph.HasEdges(ctx, req)
	if err != nil {
		return err
	}
	if len(r.GetExists()) != len(dsts) {
		return fmt.Errorf("liana: got %d results for %d lookups", len(r.GetExists()), len(dsts))
	}
	copy(exists, r.GetExists())
	return nil
}

func (s *lianaSession) CountEdges(ctx context.Context, in bool, ids []uint64, counts []uint64) error {
	texts, packed := s.ids.batch(ids)
	r, err := s.graph.BatchCountEdges(ctx, &lianav1.BatchCountEdgesRequest{
		Vertices: &lianav1.VertexBatch{
			Types:     []string{s.vertexOf(List{In: in}).GetType()},
			Ids:       texts,
			PackedIds: packed,
		},
		Lists: []*lianav1.ListKind{{Type: likeType, Direction: direction(in), NeighborType: neighborType(in)}},
	})
	if err != nil {
		return err
	}
	if len(r.GetCounts()) != len(ids) {
		return fmt.Errorf("liana: got %d counts for %d vertices", len(r.GetCounts()), len(ids))
	}
	copy(counts, r.GetCounts())
	return nil
}

func (s *lianaSession) vertexOf(l List) *lianav1.Vertex {
	if l.In {
		return s.ids.note(l.Vertex)
	}
	return s.ids.user(l.Vertex)
}

// neighborType returns the vertex type by which to filter a list. A user's likes are restricted to
// notes, because the other benchmarked systems store only likes of notes.
func neighborType(in bool) string {
	if in {
		return ""
	}
	return noteType
}

func direction(in bool) lianav1.Direction {
	if in {
		return lianav1.Direction_IN
	}
	return lianav1.Direction_OUT
}

func (s *lianaSession) ListNewest(ctx context.Context, l List, skip, limit int, page []Neighbor) ([]Neighbor, error) {
	r, err := s.graph.ListEdges(ctx, &lianav1.ListEdgesRequest{
		Vertex:       s.vertexOf(l),
		Type:         likeType,
		Direction:    direction(l.In),
		NeighborType: neighborType(l.In),
		Order:        lianav1.Order_NEWEST_FIRST,
		PageSize:     int32(limit),
		Skip:         uint64(skip),
		AllowPacked:  true,
	})
	if err != nil {
		return page, err
	}

	for i, id := range r.GetPacked().GetNeighborIds() {
		page = append(page, Neighbor{ID: id, Time: r.GetPacked().GetTimes()[i]})
	}

	for _, e := range r.GetEdges() {
		neighbor := e.GetDst()
		if l.In {
			neighbor = e.GetSrc()
		}

		id, err := s.ids.parse(neighbor.GetId())
		if err != nil {
			return page, err
		}
		page = append(page, Neighbor{ID: id, Time: e.GetTime()})
	}
	return page, nil
}
