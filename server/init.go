package server

import (
	"context"
	"fmt"
	"strings"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/backend"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// An EmptyNode is a node that has no data, and has found no cluster to join.
type EmptyNode interface {
	// InitialKeys returns the encoded API keys of a cluster that the node would create, or nil if it would have none.
	InitialKeys() ([]byte, error)
	// Init implements Cluster.InitCluster.
	Init(ctx context.Context, forRestore bool) error
}

// AwaitInit makes the server pass requests to create a cluster to n, and tell all other callers why it is not ready.
// The caller must call stop before Attach.
func (s *Server) AwaitInit(n EmptyNode) (stop func()) {
	s.interceptor.empty.Store(&n)
	return func() { s.interceptor.empty.Store(nil) }
}

// initCluster implements Cluster.InitCluster.
func (s *Server) initCluster(ctx context.Context, forRestore bool) error {
	if n := s.interceptor.empty.Load(); n != nil {
		return (*n).Init(ctx, forRestore)
	}

	a := s.attached.Load()
	switch {
	case a == nil:
		return rpcerr.ErrNotReady
	case !a.Backend.Schema().AwaitsRestore:
		return fmt.Errorf("%w: this node belongs to cluster %s, and nothing was changed",
			backend.ErrClusterExists, a.Node.ClusterID)
	case !forRestore:
		return fmt.Errorf("%w: this node belongs to an unfinished restore; run `liana restore` again, "+
			"or empty the data directories of all nodes", backend.ErrClusterExists)
	}
	return nil
}

// notReady returns why a server without a backend rejects calls.
func (c *interceptor) notReady() error {
	if c.empty.Load() != nil {
		return backend.ErrNoCluster
	}
	return rpcerr.ErrNotReady
}

// authenticatorFor returns the authenticator for a method, which is "" for an HTTP request.
func (c *interceptor) authenticatorFor(method string) (*auth.Authenticator, error) {
	if c.serving.Load() {
		return c.authenticator, nil
	}

	n := c.empty.Load()
	if n == nil || method != pb.Cluster_InitCluster_FullMethodName {
		return nil, c.notReady() // The API keys are not loaded yet.
	}

	// The initial keys get an authenticator of their own, because they are invalid if the node joins a cluster.
	keys, err := (*n).InitialKeys()
	if err != nil {
		return nil, err
	}
	a, err := c.newAuthenticator()
	if err != nil {
		return nil, err
	}
	return a, a.UpdateKeys(1, keys)
}

// awaitsRestore reports whether a node with the given schema must serve no data yet. The restored schema can arrive
// through the shards before the restored API keys arrive through the catalog.
func (c *interceptor) awaitsRestore(schema *graph.Schema) bool {
	awaitsKeys := schema.RestoredFrom != "" && !c.authenticator.IsRestored()
	return schema.AwaitsRestore || awaitsKeys
}

// checkRestore returns an error if the cluster awaits a restore, unless the method is needed to perform or observe
// that. In particular, nobody can create an API key before the restore has set those of the old cluster.
func (c *interceptor) checkRestore(method string) error {
	if !c.awaitsRestore(c.schema()) {
		return nil
	}

	if method == pb.Admin_GetStatus_FullMethodName {
		return nil
	}

	service, _, _ := strings.Cut(method[1:], "/")
	switch service {
	case toolsv1.Uploads_ServiceDesc.ServiceName, pb.Cluster_ServiceDesc.ServiceName,
		toolsv1.Activity_ServiceDesc.ServiceName:
		return nil
	}
	return backend.ErrRestoring
}
