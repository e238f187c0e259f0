package lianatest_test

import (
	"net"
	"testing"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/lianatest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestNodesAreIndependent(t *testing.T) {
	like := client.E(client.V("user", "0"), "like", client.V("note", "0"))
	for range 2 {
		c := lianatest.Start(t)
		if result, err := c.AddEdge(t.Context(), like); err != nil || !result.Changed {
			t.Errorf("got %+v, %v; want a new edge", result, err)
		}
		for _, addr := range []string{c.Addr, c.HTTPAddr, c.RESPAddr} {
			conn, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			_ = conn.Close()
		}
	}
}

func TestWithSchema(t *testing.T) {
	c := lianatest.Start(t, lianatest.WithSchema(`
vertices: [{name: reader}, {name: book}]
edges: [{name: bookmark, from: reader, to: book}]`))
	_, err := c.AddEdge(t.Context(), client.E(client.V("reader", "1"), "bookmark", client.V("book", "2")))
	if err != nil {
		t.Error(err)
	}
}
