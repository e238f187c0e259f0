package target

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// cookieJar holds each user's session token, as the browsers of the example service do.
type cookieJar struct {
	tokens sync.Map // by user ID
	// old is the token of the run's first write. Every user has liked something before the run, so a
	// user who has not written since sends this token instead of none.
	old atomic.Value
}

// resume returns the session and the vertex of a user.
func (s *lianaSession) resume(user uint64) (*client.Session, client.Vertex) {
	me := client.V(userType, s.ids.format(user))
	if s.linearizable {
		return s.client.Linearizable().Session(""), me
	}

	token, ok := s.cookies.tokens.Load(user)
	if !ok {
		token = s.cookies.old.Load()
	}
	text, _ := token.(string)
	return s.client.Session(text), me
}

// noteVertices returns the vertices of a page. The next call reuses the slice.
func (s *lianaSession) noteVertices(ids []uint64) []client.Vertex {
	s.notes = s.notes[:0]
	for _, id := range s.texts.format("", s.ids, ids) {
		s.notes = append(s.notes, client.V(noteType, id))
	}
	return s.notes
}

func (s *lianaSession) Feed(ctx context.Context, viewer uint64, notes []uint64, page []workload.Note) error {
	session, me := s.resume(viewer)
	data, err := session.GetVertices(ctx, s.noteVertices(notes), client.VertexQuery{
		Counts:      []client.ListKind{client.In(likeType), client.In(favoriteType)},
		Metrics:     []string{viewsMetric},
		Viewer:      me,
		ViewerEdges: []string{likeType},
	})
	for i, d := range data {
		page[i] = workload.Note{
			Likes:     d.Count(0),
			Favorites: d.Count(1),
			Views:     d.Metric(0),
			Liked:     d.ViewerHas(0),
		}
	}
	return err
}

func (s *lianaSession) OwnLikes(ctx context.Context, user uint64, limit int, page []Neighbor) ([]Neighbor, error) {
	session, me := s.resume(user)
	list := client.List{Vertex: me, Type: likeType, NeighborType: noteType}
	edges, _, err := session.ListEdges(ctx, list, client.Page{Size: limit})
	for _, e := range edges {
		id, err := s.ids.parse(e.Dst.ID)
		if err != nil {
			return page, err
		}
		page = append(page, Neighbor{ID: id, Time: e.Time.UnixMicro()})
	}
	return page, err
}

func (s *lianaSession) SetLike(ctx context.Context, e workload.Edge, liked bool) (bool, int64, error) {
	session, me := s.resume(e.Src)
	write := session.DeleteEdge
	if liked {
		write = session.AddEdge
	}
	r, err := write(ctx, client.E(me, likeType, client.V(noteType, s.ids.format(e.Dst))), client.ReturnCount())
	if err == nil {
		s.cookies.tokens.Store(e.Src, session.Token())
		s.cookies.old.CompareAndSwap(nil, session.Token())
	}
	return r.Changed, r.Count, err
}
