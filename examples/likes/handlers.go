package main

import (
	"net/http"
	"time"

	"github.com/lianadb/liana/clients/go/client"
)

func routes(c *client.Client, dailyLimit int64) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("PUT /notes/{id}", handle(c, publish))
	mux.Handle("PUT /notes/{id}/like", handle(c, like(dailyLimit)))
	mux.Handle("DELETE /notes/{id}/like", handle(c, unlike))
	mux.Handle("POST /notes/{id}/favorite", handle(c, toggleFavorite))
	mux.Handle("GET /feed", handle(c, feed))
	mux.Handle("GET /me/likes", handle(c, myLikes))
	mux.Handle("GET /authors/{id}", handle(c, author))
	return mux
}

// object is a JSON object.
type object map[string]any

func note(r *http.Request) client.Vertex { return client.V("note", r.PathValue("id")) }

func publish(r *http.Request, s *client.Session, me client.Vertex) (any, error) {
	res, err := s.AddEdge(r.Context(), client.E(me, "published", note(r)))
	return object{"changed": res.Changed}, err
}

func like(dailyLimit int64) handler {
	quota := client.WithQuota(client.Quota{Name: "likes", Limit: dailyLimit, Period: 24 * time.Hour})
	return func(r *http.Request, s *client.Session, me client.Vertex) (any, error) {
		res, err := s.AddEdge(r.Context(), client.E(me, "like", note(r)), client.ReturnCount(), quota)
		return object{"changed": res.Changed, "likes": res.Count}, err
	}
}

func unlike(r *http.Request, s *client.Session, me client.Vertex) (any, error) {
	res, err := s.DeleteEdge(r.Context(), client.E(me, "like", note(r)), client.ReturnCount())
	return object{"changed": res.Changed, "likes": res.Count}, err
}

func toggleFavorite(r *http.Request, s *client.Session, me client.Vertex) (any, error) {
	res, err := s.ToggleEdge(r.Context(), client.E(me, "favorite", note(r)), client.ReturnCount())
	return object{"favorited": res.Created, "favorites": res.Count}, err
}

func feed(r *http.Request, s *client.Session, me client.Vertex) (any, error) {
	var notes []client.Vertex
	for _, id := range r.URL.Query()["note"] {
		notes = append(notes, client.V("note", id))
	}

	data, err := s.GetVertices(r.Context(), notes, client.VertexQuery{
		Counts:      []client.ListKind{client.In("like"), client.In("favorite")},
		Metrics:     []string{"views"},
		Viewer:      me,
		ViewerEdges: []string{"like", "favorite"},
	})

	page := make([]object, len(data))
	for i, d := range data {
		page[i] = object{
			"id":        d.Vertex.ID,
			"likes":     d.Count(0),
			"favorites": d.Count(1),
			"views":     d.Metric(0),
			"liked":     d.ViewerHas(0),
			"favorited": d.ViewerHas(1),
		}
	}
	return page, err
}

func myLikes(r *http.Request, s *client.Session, me client.Vertex) (any, error) {
	list := client.List{Vertex: me, Type: "like", NeighborType: "note"}
	edges, next, err := s.ListEdges(r.Context(), list, client.Page{Size: 20, Token: r.FormValue("page")})
	ids := make([]string, len(edges))
	for i, e := range edges {
		ids[i] = e.Dst.ID
	}
	return object{"notes": ids, "next": next}, err
}

func author(r *http.Request, s *client.Session, _ client.Vertex) (any, error) {
	total, err := s.GetCounter(r.Context(), client.V("user", r.PathValue("id")).Metric("likes_received"))
	return object{"likes": total}, err
}
