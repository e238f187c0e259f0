package client_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func Example() {
	c, err := client.New(client.Config{Addrs: []string{os.Getenv("LIANA_ADDR")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, session := context.Background(), c.Session("")

	user, note := client.V("user", "42"), client.V("note", "7")
	if _, err := session.AddEdge(ctx, client.E(user, "like", note)); err != nil {
		log.Fatal(err)
	}
	feed, err := session.GetVertices(ctx, []client.Vertex{note, client.V("note", "8")}, client.VertexQuery{
		Counts: []client.ListKind{client.In("like")}, Viewer: user, ViewerEdges: []string{"like"},
	})
	if err != nil {
		log.Fatal(err)
	}
	for _, item := range feed {
		fmt.Println(item.Vertex, "likes:", item.Count(0), "liked:", item.ViewerHas(0))
	}
	for like, err := range session.Edges(ctx, user.Out("like"), client.NewestFirst) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(user, "likes", like.Dst)
	}
	// Output:
	// note:7 likes: 1 liked: true
	// note:8 likes: 0 liked: false
	// user:42 likes note:7
}

func ExampleNew() {
	c, err := client.New(client.Config{
		Addrs:  []string{"liana-1.example.com:7400", "liana-2.example.com:7400", "liana-3.example.com:7400"},
		TLS:    &tls.Config{}, // Set RootCAs for a private certificate authority.
		APIKey: os.Getenv("LIANA_API_KEY"),
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
}

func ExampleClient_GetVertices() {
	c, err := client.New(client.Config{Addrs: []string{os.Getenv("LIANA_ADDR")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx := context.Background()
	session := c.Session("")
	user := client.V("user", "43")
	if _, err := session.AddEdge(ctx, client.E(user, "like", client.V("note", "101"))); err != nil {
		log.Fatal(err)
	}

	notes := []client.Vertex{client.V("note", "101"), client.V("note", "102")}
	page, err := session.GetVertices(ctx, notes, client.VertexQuery{
		Counts:      []client.ListKind{client.In("like")},
		Viewer:      user,
		ViewerEdges: []string{"like"},
	})
	if err != nil {
		log.Fatal(err)
	}
	for _, note := range page {
		fmt.Println(note.Vertex.ID, "likes:", note.Count(0), "liked:", note.ViewerHas(0))
	}
	// Output:
	// 101 likes: 1 liked: true
	// 102 likes: 0 liked: false
}

func ExampleClient_HTTPSession() {
	c, err := client.New(client.Config{Addrs: []string{os.Getenv("LIANA_ADDR")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	toggleFavorite := func(w http.ResponseWriter, r *http.Request) {
		edge := client.E(client.V("user", "43"), "favorite", client.V("note", r.FormValue("note")))
		result, err := c.HTTPSession(w, r).ToggleEdge(r.Context(), edge, client.ReturnCount())
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprintln(w, "favorite:", result.Created, "count:", result.Count)
	}
	w := httptest.NewRecorder()
	toggleFavorite(w, httptest.NewRequest("POST", "/favorite?note=9", nil))
	fmt.Print(w.Body, "cookie: ", w.Result().Cookies()[0].Name)
	// Output:
	// favorite: true count: 1
	// cookie: liana_session
}

func ExampleWithQuota() {
	c, err := client.New(client.Config{Addrs: []string{os.Getenv("LIANA_ADDR")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	// User 42 may share a note five times per day.
	quota := client.WithQuota(client.Quota{Name: "user:42", Limit: 5, Period: 24 * time.Hour})
	_, err = c.IncrBy(context.Background(), client.V("note", "7").Metric("shares"), 6, quota)
	var e *client.Error
	if errors.As(err, &e) && errors.Is(err, client.ErrQuotaExceeded) {
		fmt.Println("the limit is", e.Metadata["limit"])
	}
	// Output: the limit is 5
}

func ExampleClient_Watch() {
	c, err := client.New(client.Config{Addrs: []string{os.Getenv("LIANA_ADDR")}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, author := context.Background(), client.V("user", "45")
	if _, err := c.AddEdge(ctx, client.E(client.V("user", "44"), "follow", author)); err != nil {
		log.Fatal(err)
	}

	for batch, err := range c.Watch(ctx, client.WatchQuery{Vertex: author, FromOldest: true}) {
		if err != nil {
			log.Fatal(err)
		}
		for _, change := range batch.Changes {
			fmt.Println(change.Kind, change.Edge.Src, change.Edge.Type, change.Edge.Dst)
		}
		if len(batch.Changes) > 0 {
			break // A real consumer stores batch.ResumeToken and continues.
		}
	}
	// Output: EDGE_ADDED user:44 follow user:45
}

func ExampleDial() {
	conn, err := client.Dial(client.Config{Addrs: []string{os.Getenv("LIANA_ADDR")}})
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()

	cluster, err := lianav1.NewClusterClient(conn).GetCluster(context.Background(), &lianav1.GetClusterRequest{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("nodes:", len(cluster.GetNodes()))
	// Output: nodes: 1
}
