package server

import (
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/backend"
)

func TestRestoredDataWaitsForRestoredKeys(t *testing.T) {
	schema := graph.RestorePlaceholder().ForCluster("b").Restored(graph.DefaultSchema().ForCluster("a"), 1)
	c := &interceptor{authenticator: auth.NewAuthenticator(true)}
	c.backendSchema = func() *graph.Schema { return schema }
	c.serving.Store(true)

	if err := c.checkRestore(pb.Graph_CountEdges_FullMethodName); !errors.Is(err, backend.ErrRestoring) {
		t.Errorf("before the keys have arrived: got %v, want ErrRestoring", err)
	}

	c.authenticator.MarkRestored()
	if err := c.checkRestore(pb.Graph_CountEdges_FullMethodName); err != nil {
		t.Errorf("after the keys have arrived: %v", err)
	}
}
