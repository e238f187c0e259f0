package peer

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// These protocol error codes have special handling in encodeError and decodeError.
const (
	kindOther   = 1
	kindMoved   = 2
	kindInvalid = 3
	kindLimit   = 4
)

// errorKind assigns a protocol code to a sentinel error.
type errorKind struct {
	number uint32
	err    error
}

// errorKinds lists the sentinel errors that still match with errors.Is after being sent to another
// node. The codes must not change. An error is encoded as the first sentinel that it matches, so
// those that describe the outcome of a write come first.
func errorKinds() []errorKind {
	return []errorKind{
		{10, graph.ErrInversePending},
		{11, kv.ErrOutcomeUnknown},
		{kindMoved, kv.ErrNotLeader},
		{12, graph.ErrNoEdge},
		{13, graph.ErrOverflow},
		{14, graph.ErrDerived},
		{15, graph.ErrRequestIDReused},
		{16, graph.ErrIDTooOld},
		{17, graph.ErrOldTimeline},
		{19, graph.ErrDiskFull},
		{32, graph.ErrSplitRejected},
		{33, graph.ErrTrimmed},
		{34, graph.ErrUnreachable},
		{40, graph.ErrDeleting},
		{41, graph.ErrHidden},
		{42, graph.ErrTooManyJobs},
		{43, graph.ErrSnapshotUnavailable},
		{44, graph.ErrSnapshotExpired},
		{45, graph.ErrReplicaBehind},
		{46, graph.ErrTooManyReads},
		{50, graph.ErrLoading},
		{60, graph.ErrSchemaChanged},
		{20, graph.ErrBacklogged},
		{21, graph.ErrNotFresh},
		{22, edgelist.ErrPropsTooLarge},
		{23, edgelist.ErrFull},
		{24, shard.ErrBusy},
		{25, shard.ErrTooLarge},
		{26, kv.ErrStopped},
		{27, kv.ErrReplicaFailed},
		{28, kv.ErrCorruption},
		{29, kv.ErrClosed},
		{30, context.DeadlineExceeded},
		{31, context.Canceled},
	}
}

func encodeError(err error) *peerv1.Error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*graph.LimitError](err); ok {
		return &peerv1.Error{Kind: kindLimit, Exceeded: &peerv1.ExceededLimit{Name: e.Name, Limit: e.Limit, ResetAt: e.ResetAt}}
	}
	out := &peerv1.Error{Kind: kindOther, Message: strings.ToValidUTF8(err.Error(), "?")}
	var invalid *graph.InvalidError
	if errors.As(err, &invalid) {
		out.Kind, out.Message, out.Field, out.Limit = kindInvalid, invalid.Msg, invalid.Field, invalid.Limit
		return out
	}
	for _, k := range errorKinds() {
		if errors.Is(err, k.err) {
			out.Kind = k.number
			break
		}
	}
	var moved *graph.MovedError
	if errors.As(err, &moved) {
		out.Shard, out.Leader, out.Owners = moved.Shard, moved.Leader, mapSlice(moved.Owners, descriptorToProto)
	}
	return out
}

// remoteError is an error from a call to another node.
type remoteError struct {
	node, text string
	cause      error // the matching local sentinel, or nil
}

func (e *remoteError) Error() string { return fmt.Sprintf("node %s: %s", e.node, e.text) }
func (e *remoteError) Unwrap() error { return e.cause }

func decodeError(node string, e *peerv1.Error) error {
	switch {
	case e == nil || e.Kind == 0:
		return nil
	case e.Kind == kindInvalid:
		return &graph.InvalidError{Field: e.Field, Limit: e.Limit, Msg: e.Message}
	case e.Kind == kindLimit:
		return &graph.LimitError{Name: e.Exceeded.GetName(), Limit: e.Exceeded.GetLimit(), ResetAt: e.Exceeded.GetResetAt()}
	case e.Kind == kindMoved:
		return &graph.MovedError{Shard: e.Shard, Leader: e.Leader, Owners: mapSlice(e.Owners, descriptorFromProto)}
	}
	for _, k := range errorKinds() {
		if k.number == e.Kind {
			return &remoteError{node, e.Message, k.err}
		}
	}
	return &remoteError{node, e.Message, nil}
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
