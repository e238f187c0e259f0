package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/router"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/internal/capacity"
)

// Local serves requests from the replicas on this node.
type Local interface {
	router.Service
	Checker
	BackupSource
	Deliver(ctx context.Context, to uint32, delivery []byte) ([]byte, error)
}

var errUnsupportedRequest = errors.New("this node's Liana version does not support the request type")

type callCounts struct{ reads, writes, deliveries, controls atomic.Uint64 }

func (c *callCounts) add(req *peerv1.Request) {
	switch {
	case req.GetClass() == peerv1.Request_READ:
		c.reads.Add(1)
	case req.GetDeliver() != nil:
		c.deliveries.Add(1)
	case req.GetClass() == peerv1.Request_WRITE:
		c.writes.Add(1)
	default:
		c.controls.Add(1)
	}
}

// callsServer implements the Calls service.
type callsServer struct {
	peerv1.UnimplementedCallsServer
	local    Local
	meta     *graph.Metadata  // may be nil
	tracer   calltrace.Tracer // may be nil
	log      *slog.Logger
	stopping <-chan struct{}
	counts   *callCounts

	lookupResults sync.Pool // see serveLookup

	// reads, if non-nil, limits concurrent reads, to protect the node when many gateways lose their caches at
	// once. Writes have no such limit, because it could cause a deadlock: client writes could use up
	// the limit while they wait for cross-shard updates, which also arrive as writes.
	reads *capacity.Share
}

// Call serves one request.
func (s *callsServer) Call(ctx context.Context, req *peerv1.Request) (res *peerv1.Response, err error) {
	defer recoverPanic(s.log, req.GetClass() != peerv1.Request_READ, &err)
	s.counts.add(req)
	select {
	case <-s.stopping:
		return nil, fmt.Errorf("%w: the node is shutting down", graph.ErrUnreachable)
	default:
	}
	ctx = calltrace.Resume(ctx, s.tracer, req.GetTraceparent())
	if s.meta == nil || req.GetSchemaVersion() == 0 {
		return s.serve(ctx, req)
	}

	before := s.meta.Schema()
	if err = checkSchema(before, req); err == nil {
		res, err = s.serve(ctx, req)
	}
	return withSchema(s.meta.Schema(), req, res, retryIfOlder(before, req, err))
}

func (s *callsServer) serve(ctx context.Context, req *peerv1.Request) (*peerv1.Response, error) {
	switch req.GetClass() {
	case peerv1.Request_READ:
		if s.reads != nil {
			if err := s.reads.Acquire(1); err != nil {
				return nil, err
			}
			defer s.reads.Release(1)
		}
		return s.serveRead(ctx, req)
	case peerv1.Request_WRITE:
		return serveWrite(graph.WithSchemaVersion(ctx, req.GetSchemaVersion()), s.local, req)
	case peerv1.Request_CONTROL:
		return serveControl(ctx, s.local, req)
	}
	return nil, errUnsupportedRequest
}
