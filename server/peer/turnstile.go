package peer

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// turnstile bounds the reads that this node answers for others at once. Each gateway bounds
// its own calls, and there may be many gateways: when their caches are lost, all of them ask
// here. Only reads are refused. Of writes some wait for deliveries, which must get through.
type turnstile struct {
	most   int64 // 0: no bound
	log    *slog.Logger
	inside atomic.Int64
}

// pass is a grpc.UnaryServerInterceptor.
func (t *turnstile) pass(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (res any, err error) {
	defer func() {
		if p := recover(); p != nil {
			res, err = nil, ToStatus(t.caught(info.FullMethod, p))
		}
	}()
	if t.most == 0 || !isRead(info.FullMethod) {
		return handle(ctx, req)
	}
	defer t.inside.Add(-1)
	if t.inside.Add(1) > t.most {
		return nil, ToStatus(fmt.Errorf("%w (allowed: %d)", graph.ErrTooManyReads, t.most))
	}
	return handle(ctx, req)
}

// caught is what a node is told whose call has panicked: nothing that has it repeat the call,
// here or at the next replica.
func (t *turnstile) caught(method string, panicked any) error {
	t.log.Error("panic in a call of another node", "method", method, "panic", panicked, "stack", string(debug.Stack()))
	if isRead(method) {
		return fmt.Errorf("panic in %s", method)
	}
	return fmt.Errorf("%w: panic in %s", kv.ErrOutcomeUnknown, method)
}

// isRead reports whether a method reads the state for somebody who may as well ask later.
func isRead(method string) bool {
	switch method {
	case peerv1.Calls_HasEdges_FullMethodName, peerv1.Calls_GetEdge_FullMethodName, peerv1.Calls_CountEdges_FullMethodName,
		peerv1.Calls_ListEdges_FullMethodName, peerv1.Calls_ReadLists_FullMethodName, peerv1.Calls_FindPeers_FullMethodName,
		peerv1.Calls_GetCounters_FullMethodName, peerv1.Cache_Excerpts_FullMethodName:
		return true
	}
	return false
}
