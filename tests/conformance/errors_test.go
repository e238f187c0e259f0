package conformance

import (
	"context"

	"google.golang.org/grpc/codes"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// typedErrors maps a reason to its status code, and to the kind that a driver derives from the error's type.
var typedErrors = map[string]struct {
	code codes.Code
	kind string
}{
	"INVALID_FIELD":         {codes.InvalidArgument, "invalid"},
	"COMMAND_TOO_LARGE":     {codes.InvalidArgument, "invalid"},
	"EDGE_NOT_FOUND":        {codes.NotFound, "not_found"},
	"QUOTA_EXCEEDED":        {codes.FailedPrecondition, "quota_exceeded"},
	"CONDITION_FAILED":      {codes.FailedPrecondition, "condition_failed"},
	"LIST_FULL":             {codes.ResourceExhausted, "list_full"},
	"DEGREE_LIMIT_EXCEEDED": {codes.FailedPrecondition, "list_full"},
	"LABEL_LIMIT_EXCEEDED":  {codes.FailedPrecondition, "label_limit"},
	"WRITE_TOO_OLD":         {codes.FailedPrecondition, "write_too_old"},
	"VERTEX_HIDDEN":         {codes.FailedPrecondition, "vertex_inactive"},
	"VERTEX_DELETING":       {codes.FailedPrecondition, "vertex_inactive"},
	"VERTEX_BUSY":           {codes.FailedPrecondition, "vertex_busy"},
	"API_KEY_INVALID":       {codes.Unauthenticated, "unauthorized"},
	"FORBIDDEN":             {codes.PermissionDenied, "unauthorized"},
	"SHARD_DOWN":            {codes.Unavailable, "unavailable"},
	"DEADLINE_EXCEEDED":     {codes.DeadlineExceeded, "unavailable"},
	"OUTCOME_UNKNOWN":       {codes.Unknown, "outcome_unknown"},
	"INVERSE_PENDING":       {codes.Aborted, "inverse_pending"},
	"WRONG_CLUSTER":         {codes.FailedPrecondition, "wrong_cluster"},
	"CHANGES_TRIMMED":       {codes.OutOfRange, "changes_trimmed"},
	"OVERFLOW":              {codes.OutOfRange, "other"},
	"DERIVED_METRIC":        {codes.FailedPrecondition, "other"},
}

// An errorNode fails each read, and uses the requested edge type as the reason.
type errorNode struct {
	pb.UnimplementedGraphServer
}

func (errorNode) HasEdge(_ context.Context, req *pb.HasEdgeRequest) (*pb.HasEdgeResponse, error) {
	return nil, &client.Error{
		Code:     typedErrors[req.Type].code,
		Reason:   req.Type,
		Message:  "the call was rejected",
		Metadata: map[string]string{"reset_at": "1"}, // The drivers read it from QUOTA_EXCEEDED.
	}
}

// The same reasons have a type in every client.
func testTypedErrors(sc *scenario) {
	sc.each(func(a actor) {
		a = a.connectTo(serveFakeNode(a, errorNode{}))
		for reason, want := range typedErrors {
			a.wantError(a.edge("has", 0, reason, 0), want.kind, reason)
		}
	})
}
