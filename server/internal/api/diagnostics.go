package api

import (
	"context"
	"time"

	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

// GetDiagnostics forwards the request to the node that it names, because a client often cannot reach the
// storage nodes.
func (s *activityService) GetDiagnostics(
	ctx context.Context, req *toolsv1.GetDiagnosticsRequest,
) (*toolsv1.GetDiagnosticsResponse, error) {
	a, err := s.local.attached()
	if err != nil {
		return nil, err
	}

	deadline, hasDeadline := ctx.Deadline()
	if hasDeadline && req.GetCpuSeconds() > 0 && cpuProfileLength(req) >= time.Until(deadline) {
		return nil, graph.Invalidf("cpu_seconds", "less than the call's timeout and limits.request_timeout",
			"a profile of %d seconds would not finish in time", req.GetCpuSeconds())
	}

	if req.GetNode() == "" || req.GetNode() == a.node.ID {
		return s.local.GetDiagnostics(ctx, req)
	}

	const allowed = "the full ID of a running node"
	peer, ok := a.otherNodes()[req.GetNode()]
	if !ok {
		return nil, graph.Invalidf("node", allowed, "the cluster has no node %.64q", req.GetNode())
	}

	resp, err := peer.GetDiagnostics(ctx, req)
	if err != nil {
		// Passing on UNAVAILABLE would make the client avoid this node, which is working.
		return nil, graph.Invalidf("node", allowed, "the node did not respond: %s", status.Convert(err).Message())
	}
	return resp, nil
}

func (la *localActivity) GetDiagnostics(
	ctx context.Context, req *toolsv1.GetDiagnosticsRequest,
) (*toolsv1.GetDiagnosticsResponse, error) {
	a, err := la.attached()
	if err != nil {
		return nil, err
	}
	return &toolsv1.GetDiagnosticsResponse{Files: a.node.Diagnostics(ctx, cpuProfileLength(req))}, nil
}

func cpuProfileLength(req *toolsv1.GetDiagnosticsRequest) time.Duration {
	return time.Duration(req.GetCpuSeconds()) * time.Second
}
