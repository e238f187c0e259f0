package server

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// auditLog records the caller, request and status of each call that requires the admin role.
type auditLog struct {
	log  *slog.Logger
	file *os.File // nil if records go to the process log
	// denials rate-limits the audit records of denied calls, so that a client with a low-privilege key cannot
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

// auditCall records a finished admin call or a failed authentication. req is nil if the call was
// rejected before its request was read.
func (c *interceptor) auditCall(
	ctx context.Context, method string, caller *auth.Caller, req any, start time.Time, err error,
) {
	if !isLianaMethod(method) {
		return
	}
	code := status.Code(err)
	switch {
	case caller == nil && code == codes.Unauthenticated:
		c.logAuthFailure(method, peerAddr(ctx), status.Convert(err).Message())
	case caller != nil && c.methods.requiredRole(method) == auth.Admin:
		c.audit.write(method, caller, peerAddr(ctx), func() string { return summarizeRequest(req) }, start, code)
	}
}

func (c *interceptor) logAuthFailure(method, from, reason string) {
	c.log.Warn("authentication failed", "method", method, "peer", from, "reason", reason)
}

func (a *auditLog) write(
	method string, caller *auth.Caller, from string, request func() string, start time.Time, code codes.Code,
) {
	var attrs []any
	if code == codes.PermissionDenied {
		if !a.denials.Allow() {
			a.suppressed.Add(1)
			return
		}
		if n := a.suppressed.Swap(0); n > 0 {
			attrs = []any{"suppressed", n}
		}
	}
	a.log.Info("admin call", append([]any{"method", method, "caller", caller.String(), "peer", from,
		"request", auth.Redact(request()), "code", code.String(),
		"duration", time.Since(start).Round(time.Millisecond).String()}, attrs...)...)
}

// maxLoggedString is the length in bytes at which client-supplied strings are truncated in logs.
const maxLoggedString = 64

// summarizeRequest formats the top-level scalar fields of req on one line. It hides the values of
// fields that have the redact option.
func summarizeRequest(req any) string {
	m, ok := req.(proto.Message)
	if !ok {
		return ""
	}
	var parts []string
	r := m.ProtoReflect()
	for i := range r.Descriptor().Fields().Len() {
		f := r.Descriptor().Fields().Get(i)
		switch {
		case !r.Has(f):
		case proto.GetExtension(f.Options(), pb.E_Redact).(bool):
			parts = append(parts, string(f.Name())+"=(secret)")
		case f.IsList() && f.Kind() == protoreflect.StringKind:
			for j := range min(r.Get(f).List().Len(), 8) {
				parts = append(parts, fmt.Sprintf("%s=%q",
					f.Name(), rpcerr.Truncate(r.Get(f).List().Get(j).String(), maxLoggedString)))
			}
		case f.IsList(), f.IsMap(), f.Message() != nil, f.Kind() == protoreflect.BytesKind:
			parts = append(parts, string(f.Name())+"=(…)")
		case f.Kind() == protoreflect.StringKind:
			parts = append(parts, fmt.Sprintf("%s=%q", f.Name(), rpcerr.Truncate(r.Get(f).String(), maxLoggedString)))
		default:
			parts = append(parts, fmt.Sprintf("%s=%v", f.Name(), r.Get(f)))
		}
	}
	return strings.Join(parts, " ")
}
