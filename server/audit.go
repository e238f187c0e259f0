package server

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// SensitiveCallMessage is the log message of the audit records of calls that delete data in bulk or change
// access. A logger must not drop these records.
const SensitiveCallMessage = "sensitive call"

// sensitiveKey marks the context of a record with SensitiveCallMessage.
type sensitiveKey struct{}

// IsSensitiveRecord reports whether ctx is that of a record with SensitiveCallMessage. A slog.Handler must decide on
// the level before it sees the message.
func IsSensitiveRecord(ctx context.Context) bool { return ctx.Value(sensitiveKey{}) != nil }

// adminCallMessage is the log message of all other audit records.
const adminCallMessage = "admin call"

// auditLog records the caller, request and status of each call that requires the admin role, or whose
// policy has the option audited.
type auditLog struct {
	log  *slog.Logger
	file *os.File // nil if records go to the process log
	// denials rate-limits the audit records of rejected calls, so that a client with a restricted key cannot
	// fill the disk. The process log has its own rate limit, but that does not cover the audit file.
	denials    *rate.Limiter
	suppressed atomic.Int64 // denials since the last one that was recorded
}

const maxDenialsPerSecond = 10

func newAuditLog(log *slog.Logger, file *os.File) *auditLog {
	return &auditLog{log: log, file: file, denials: rate.NewLimiter(maxDenialsPerSecond, maxDenialsPerSecond)}
}

func openAuditLog(path string, log *slog.Logger) (*auditLog, error) {
	if path == "" {
		return newAuditLog(log, nil), nil
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("audit_file: %w", err)
	}
	return newAuditLog(slog.New(slog.NewJSONHandler(f, nil)), f), nil
}

func (a *auditLog) close() {
	if a.file != nil {
		_ = a.file.Close() // Writes are unbuffered, so nothing is lost.
	}
}

// auditCall records a finished audited call or a failed authentication. req is nil if the call was
// rejected before its request was read.
func (c *interceptor) auditCall(
	ctx context.Context, method string, caller *auth.Caller, req, resp any, start time.Time, err error,
) {
	if !isLianaMethod(method) {
		return
	}
	code := status.Code(err)
	switch {
	case caller == nil && code == codes.Unauthenticated:
		c.logAuthFailure(method, peerAddr(ctx), status.Convert(err).Message())
	case caller != nil:
		if message := c.methods.auditMessage(method); message != "" {
			request := func() string {
				schema := c.schema()
				return summarizeRequest(schema, req) + listVertices(schema, req, code) + summarizeSchemaChange(resp)
			}
			c.audit.write(message, method, caller, peerAddr(ctx), request, start, code)
		}
	}
}

func (c *interceptor) logAuthFailure(method, from, reason string) {
	c.log.Warn("authentication failed", "method", method, "peer", from, "reason", reason)
}

func (a *auditLog) write(
	message, method string, caller *auth.Caller, from string, request func() string, start time.Time, code codes.Code,
) {
	var attrs []any
	if code == codes.PermissionDenied || code == codes.ResourceExhausted {
		if !a.denials.Allow() {
			a.suppressed.Add(1)
			return
		}
		if n := a.suppressed.Swap(0); n > 0 {
			attrs = []any{"suppressed", n}
		}
	}

	ctx := context.Background()
	if message == SensitiveCallMessage {
		ctx = context.WithValue(ctx, sensitiveKey{}, true)
	}
	a.log.InfoContext(ctx, message, append([]any{"method", method, "caller", caller.String(), "peer", from,
		"request", auth.Redact(request()), "code", code.String(),
		"duration", time.Since(start).Round(time.Millisecond).String()}, attrs...)...)
}

// maxLoggedString is the length in bytes at which client-supplied strings are truncated in logs.
const maxLoggedString = 64

// summarizeRequest formats the top-level scalar fields and vertices of req on one line. It hides the
// values of fields that have the redact option.
func summarizeRequest(schema *graph.Schema, req any) string {
	m, ok := req.(proto.Message)
	if !ok {
		return ""
	}

	var parts []string
	add := func(f protoreflect.FieldDescriptor, value any) {
		parts = append(parts, fmt.Sprintf("%s=%v", f.Name(), value))
	}
	quote := func(v protoreflect.Value) string { return strconv.Quote(rpcerr.Truncate(v.String(), maxLoggedString)) }

	r := m.ProtoReflect()
	for i := range r.Descriptor().Fields().Len() {
		f := r.Descriptor().Fields().Get(i)
		v := r.Get(f)
		switch {
		case !r.Has(f):
		case proto.GetExtension(f.Options(), pb.E_Redact).(bool):
			add(f, "(secret)")
		case f.IsList() && f.Kind() == protoreflect.StringKind:
			for j := range min(v.List().Len(), 8) {
				add(f, quote(v.List().Get(j)))
			}
		case f.IsList(), f.IsMap(), f.Kind() == protoreflect.BytesKind:
			add(f, "(…)")
		case f.Message() != nil:
			add(f, summarizeMessage(schema, v.Message().Interface()))
		case f.Enum() != nil && f.Enum().Values().ByNumber(v.Enum()) != nil:
			add(f, f.Enum().Values().ByNumber(v.Enum()).Name())
		case f.Kind() == protoreflect.StringKind:
			add(f, quote(v))
		default:
			add(f, v)
		}
	}

	return strings.Join(parts, " ")
}

// summarizeSchemaChange describes the result of PutSchema, because its request does not say what it drops. It
// returns "" for other responses.
func summarizeSchemaChange(resp any) string {
	const maxBytes = 4096
	r, _ := resp.(*pb.PutSchemaResponse)
	if !r.GetChanged() {
		return ""
	}
	return fmt.Sprintf(" version=%d changes=%q", r.Version, rpcerr.Truncate(strings.Join(r.Changes, "; "), maxBytes))
}

// summarizeMessage names m if it is a vertex, and counts the vertices of a batch.
func summarizeMessage(schema *graph.Schema, m proto.Message) string {
	switch m := m.(type) {
	case *pb.Vertex:
		vertexType, id := auditedName(schema, m)
		return vertexType + ":" + id
	case *pb.VertexBatch:
		return strconv.Itoa(m.Len())
	}
	return "(…)"
}

// listVertices names all vertices in the field vertices of req, grouped by type, such as " user:[1 2] note:[7]". The
// limit on a batch bounds that to about 250 KB. It omits them if the call's code rules out any effect.
func listVertices(schema *graph.Schema, req any, code codes.Code) string {
	r, ok := req.(interface{ GetVertices() *pb.VertexBatch })
	if !ok || code == codes.InvalidArgument || code == codes.PermissionDenied || code == codes.ResourceExhausted {
		return ""
	}

	// A call can fail for another reason before its request is validated.
	batch := r.GetVertices()
	if batch.Len() > graph.MaxBatch || len(batch.GetTypes()) == 0 {
		return ""
	}
	if len(batch.GetIds()) > 0 && len(batch.GetPackedIds()) > 0 {
		return ""
	}

	idsByType := map[string][]string{}
	for i := range batch.Len() {
		vertexType, id := auditedName(schema, batch.At(i))
		idsByType[vertexType] = append(idsByType[vertexType], id)
	}

	var text strings.Builder
	for _, vertexType := range slices.Sorted(maps.Keys(idsByType)) {
		fmt.Fprintf(&text, " %s:%v", vertexType, idsByType[vertexType])
	}
	return text.String()
}

// auditedName returns the type and ID under which the audit log records v. A string ID may be personal data that
// the call is meant to erase, so only its hash appears.
func auditedName(schema *graph.Schema, v *pb.Vertex) (vertexType, id string) {
	t, known := schema.VertexType(v.GetType())
	n, err := strconv.ParseUint(v.GetId(), 10, 64)
	if known && !schema.StringIDs(t) && err == nil {
		return v.GetType(), pb.FormatID(n)
	}

	vertexType = v.GetType()
	if !known {
		vertexType = "(unknown type)"
	}
	hash := sha256.Sum256([]byte(v.GetId()))
	return vertexType, fmt.Sprintf("sha256:%x", hash[:8])
}
