package peer

import (
	"errors"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// The test has no catalog, so only the responses can update the sender's schema.
func TestResponsesCarryNewerSchema(t *testing.T) {
	old := graph.RestorePlaceholder()
	restored := old.Restored(graph.DefaultSchema(), 1)
	connect := func(sender, responder *graph.Schema, err error) (*Client, *graph.Metadata) {
		var metas [2]*graph.Metadata
		for i, s := range []*graph.Schema{sender, responder} {
			metas[i] = graph.NewMetadata(graph.InitialOwners(1), nil, time.Now)
			metas[i].ObserveSchema(s)
		}
		p, listenErr := Listen(net.Listen, "127.0.0.1:0", nil, slog.New(slog.DiscardHandler))
		if listenErr != nil {
			t.Fatal(listenErr)
		}
		p.Serve(Services{NodeID: "b", Local: &fakeNode{err: err}, Meta: metas[1], Cluster: noCluster{}})
		t.Cleanup(p.Stop)
		c := clientOf(t, p, "b")
		c.meta.Store(metas[0])
		return c, metas[0]
	}
	read := func(c *Client) error {
		return c.LookupStrings(t.Context(), graph.ReadOptions{}, []graph.Vertex{{Type: 2, ID: 9}}, make([]string, 1))
	}
	write := func(c *Client) error {
		return c.InternIDs(t.Context(), []graph.StringID{{Type: 2, Text: "a"}}, make([]uint64, 1))
	}
	for name, test := range map[string]struct {
		call      func(*Client) error
		err, want error
	}{
		"read": {call: read}, "failed read": {read, graph.ErrNoEdge, graph.ErrNoEdge},
		"write": {write, nil, graph.ErrSchemaChanged},
	} {
		c, meta := connect(old, restored, test.err)
		if err := test.call(c); !errors.Is(err, test.want) || meta.Schema().Version != restored.Version {
			t.Errorf("%s: got error %v and the schema %s; want %v and the restored schema",
				name, err, meta.Schema().Encode(), test.want)
		}
	}
}

// A standby node can miss a schema change, and then gets writes from nodes that are looking for a leader.
func TestOlderSchemaDoesNotRejectARequestForGood(t *testing.T) {
	schema := graph.DefaultSchema()
	invalid := graph.Invalidf("type", "an edge type declared in the schema", "unknown edge type 10")

	for newer, wantRetry := range map[uint64]bool{0: false, 1: true} {
		req := &peerv1.Request{Class: peerv1.Request_WRITE, SchemaVersion: schema.Version + newer}
		if err := retryIfOlder(schema, req, invalid); graph.CanRetryWrite(err) != wantRetry {
			t.Errorf("a writer that is %d versions ahead got %v; want a retry to be %t", newer, err, wantRetry)
		}

		req.Class = peerv1.Request_READ
		if err := retryIfOlder(schema, req, invalid); graph.CanRetryRead(err) != wantRetry {
			t.Errorf("a reader that is %d versions ahead got %v; want a retry to be %t", newer, err, wantRetry)
		}
	}
}
