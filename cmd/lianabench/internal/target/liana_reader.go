package target

import (
	"context"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// StoreReader reads likes. Its reads are linearizable, and so bypass the cache. It needs integer IDs, and is safe
// for concurrent use.
type StoreReader struct {
	Client *client.Client
}

// HasLikes reports for each edge whether its user's list contains it.
func (r StoreReader) HasLikes(ctx context.Context, edges []workload.Edge) ([]bool, error) {
	likes := make([]client.Edge, len(edges))
	for i, e := range edges {
		likes[i] = client.E(vertex(userType, e.Src), likeType, vertex(noteType, e.Dst))
	}
	return r.Client.Linearizable().HasEdges(ctx, likes)
}

// Likers returns all users in a note's list.
func (r StoreReader) Likers(ctx context.Context, note uint64) ([]uint64, error) {
	list := client.List{Vertex: vertex(noteType, note), Type: likeType, Incoming: true}

	var users []uint64
	for e, err := range r.Client.Linearizable().Edges(ctx, list, client.NewestFirst) {
		if err != nil {
			return nil, err
		}

		user, err := idFormat{}.parse(e.Src.ID)
		if err != nil {
			return nil, err
		}
		users = append(users, user)
	}
	return users, nil
}

// Notes returns the likes, favorites and views of each note.
func (r StoreReader) Notes(ctx context.Context, ids []uint64) ([]workload.Note, error) {
	data, err := r.Client.Linearizable().GetVertices(ctx, vertices(noteType, ids), client.VertexQuery{
		Counts:  []client.ListKind{client.In(likeType), client.In(favoriteType)},
		Metrics: []string{viewsMetric},
	})
	notes := make([]workload.Note, len(data))
	for i, d := range data {
		notes[i] = workload.Note{Likes: d.Count(0), Favorites: d.Count(1), Views: d.Metric(0)}
	}
	return notes, err
}

// LikesGiven returns the number of likes of each user.
func (r StoreReader) LikesGiven(ctx context.Context, users []uint64) ([]int64, error) {
	return r.Client.Linearizable().BatchCountEdges(ctx, client.List{Type: likeType}, vertices(userType, users))
}

func vertex(vertexType string, id uint64) client.Vertex {
	return client.V(vertexType, lianav1.FormatID(id))
}

func vertices(vertexType string, ids []uint64) []client.Vertex {
	all := make([]client.Vertex, len(ids))
	for i, id := range ids {
		all[i] = vertex(vertexType, id)
	}
	return all
}
