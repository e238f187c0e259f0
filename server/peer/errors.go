package peer

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// encodeError converts an error for sending. After decodeError, it matches the same rules of the error
// table as err does, so callers need not know on which node it occurred.
func encodeError(err error) *peerv1.Error {
	if err == nil {
		return nil
	}
	out := &peerv1.Error{Reasons: rpcerr.Encode(err), Message: strings.ToValidUTF8(err.Error(), "?")}
	if e, ok := errors.AsType[*graph.InvalidError](err); ok {
		out.Invalid = &peerv1.InvalidField{Field: e.Field, Limit: e.Limit, Message: strings.ToValidUTF8(e.Msg, "?")}
	}
	if e, ok := errors.AsType[*graph.LimitError](err); ok {
		out.Exceeded = &peerv1.ExceededLimit{Name: e.Name, Limit: e.Limit, Remaining: e.Remaining, ResetAt: e.ResetAt}
	}
	if e, ok := errors.AsType[*graph.MovedError](err); ok {
		out.Moved = &peerv1.Redirect{Shard: e.Shard, Leader: e.Leader, Owners: mapSlice(e.Owners, descriptorToProto)}
	}
	return out
}

// remoteError is an error from a call to another node.
type remoteError struct {
	node, text string
	cause      error // the matching local errors, or nil
}

func (e *remoteError) Error() string { return fmt.Sprintf("node %s: %s", e.node, e.text) }
func (e *remoteError) Unwrap() error { return e.cause }

func decodeError(node string, e *peerv1.Error) error {
	if e == nil {
		return nil
	}
	if d := e.Invalid; d != nil {
		return &graph.InvalidError{Field: d.Field, Limit: d.Limit, Msg: d.Message}
	}
	if d := e.Exceeded; d != nil {
		return &graph.LimitError{Name: d.Name, Limit: d.Limit, Remaining: d.Remaining, ResetAt: d.ResetAt}
	}

	cause := rpcerr.Decode(e.Reasons)
	if d := e.Moved; d != nil {
		moved := &graph.MovedError{Shard: d.Shard, Leader: d.Leader, Owners: mapSlice(d.Owners, descriptorFromProto)}
		if len(e.Reasons) == 1 { // The redirect has no other cause.
			return moved
		}
		cause = errors.Join(cause, moved)
	}
	return &remoteError{node, e.Message, cause}
}

// toStatus wraps a handler's error in a gRPC status. It leaves nil and existing statuses unchanged.
func toStatus(err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}
	st, err := status.New(codes.Aborted, "see details").WithDetails(encodeError(err))
	if err != nil {
		return status.Errorf(codes.Internal, "encode error details: %v", err)
	}
	return st.Err()
}

// fromStatus converts the gRPC error of a call. sent reports whether the request may have reached
// the node.
func fromStatus(node string, err error, write, sent bool) error {
	if err == nil {
		return nil
	}

	st := status.Convert(err)
	for _, d := range st.Details() {
		if e, ok := d.(*peerv1.Error); ok {
			return decodeError(node, e)
		}
	}

	if !sent {
		return &remoteError{node, st.Message(), graph.ErrUnreachable}
	}

	var cause error
	switch st.Code() {
	case codes.DeadlineExceeded:
		cause = context.DeadlineExceeded
	case codes.Canceled:
		cause = context.Canceled
	case codes.Unavailable:
		cause = graph.ErrConnectionLost
	}

	if write {
		// Do not wrap the gRPC status error. The API server would otherwise return this internal status
		// to its own client.
		return &remoteError{node, st.Message(), errors.Join(kv.ErrOutcomeUnknown, cause)}
	}
	return &remoteError{node, st.Message(), cause}
}
