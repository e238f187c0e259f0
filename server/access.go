package server

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// callerKey is where the context of a call has its caller, once that is known.
type callerKey struct{}

// checkHeaders looks at a call of the gRPC port when its headers have come, and nothing else yet:
// what nobody may ask is not read.
func (c *interceptor) checkHeaders(ctx context.Context, info *tap.Info) (context.Context, error) {
	start, conn, method := time.Now(), connFromContext(ctx), info.FullMethodName
	caller, err := c.authorizeHeaders(ctx, method, info.Header)
	if caller != nil {
		conn.limited.MarkAuthenticated()
	}
	if !isLianaMethod(method) {
		err = conn.admitCall(method)
	}
	if err == nil {
		return context.WithValue(ctx, callerKey{}, caller), nil
	}
	if !c.earlyRejections.allow(ctx) {
		// The interceptor rejects the call instead, or it ends with its connection.
		if conn.admitCall(method) != nil {
			_ = conn.limited.Close()
		}
		return ctx, nil
	}
	err = c.finishCall(ctx, method, start, err)
	if isLianaMethod(method) {
		c.auditCall(ctx, method, caller, nil, start, err)
	}
	return nil, err
}

// authorize says who makes a call, and why it may not be made. The caller is nil for calls that
// are everybody's.
func (c *interceptor) authorize(ctx context.Context, method string) (*auth.Caller, error) {
	if caller, ok := ctx.Value(callerKey{}).(*auth.Caller); ok {
		return caller, nil // knock has looked
	}
	header, _ := metadata.FromIncomingContext(ctx)
	return c.authorizeHeaders(ctx, method, header)
}

// authorizeHeaders is admit for a call that nobody has looked at yet.
func (c *interceptor) authorizeHeaders(ctx context.Context, method string, header metadata.MD) (*auth.Caller, error) {
	if !isLianaMethod(method) {
		return nil, nil
	}
	if !c.serving.Load() {
		return nil, rpcerr.ErrNotReady // nor are the keys known
	}
	secret := ""
	if v := header["authorization"]; len(v) > 0 {
		secret = auth.SecretFromHeader(v[0])
	}
	caller, err := c.authenticator.Authenticate(secret, func() bool {
		p, ok := peer.FromContext(ctx)
		return ok && auth.IsLocal(p.Addr, p.LocalAddr) && !isForwarded(header)
	})
	if err != nil {
		return nil, err
	}
	return caller, caller.CheckRole(c.methods.requiredRole(method))
}

// isForwarded reports whether headers say that a proxy asks for somebody else: who that is need
// not be on the proxy's machine.
func isForwarded(headers map[string][]string) bool {
	const family = "x-forwarded-"
	for name := range headers { // any order: one is enough
		if len(name) > len(family) && strings.EqualFold(name[:len(family)], family) ||
			strings.EqualFold(name, "forwarded") || strings.EqualFold(name, "via") || strings.EqualFold(name, "x-real-ip") {
			return true
		}
	}
	return false
}

// authorizeRequest judges one request of a call that the caller may make.
func authorizeRequest(caller *auth.Caller, req any) error {
	if caller == nil {
		return nil
	}
	if err := caller.AdmitRequest(); err != nil || !caller.HasTypeRestriction() {
		return err
	}
	var types []string
	if m, ok := req.(interface{ ProtoReflect() protoreflect.Message }); ok {
		types = appendEdgeTypes(m.ProtoReflect(), nil)
	}
	return caller.CheckEdgeTypes(types)
}

// appendEdgeTypes adds the names of edge types that a request holds.
func appendEdgeTypes(m protoreflect.Message, names []string) []string {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.IsMap():
		case f.Kind() == protoreflect.MessageKind && f.IsList():
			for i := range v.List().Len() {
				names = appendEdgeTypes(v.List().Get(i).Message(), names)
			}
		case f.Kind() == protoreflect.MessageKind:
			names = appendEdgeTypes(v.Message(), names)
		case isEdgeType(f) && f.IsList():
			for i := range v.List().Len() {
				names = append(names, v.List().Get(i).String())
			}
		case isEdgeType(f):
			names = append(names, v.String())
		}
		return true
	})
	return names
}

// isEdgeType reports whether a field names an edge type. A test lists the fields that do.
func isEdgeType(f protoreflect.FieldDescriptor) bool {
	switch f.Name() {
	case "type":
		return f.Parent().Name() != "Vertex"
	case "edge_types":
		return true
	}
	return false
}

// authorizedStream is a stream whose caller is looked at again with each message: the key may have
// been revoked since it began.
type authorizedStream struct {
	grpc.ServerStream
	caller *auth.Caller
	// audited: the request is written down at the end, and so kept until then.
	audited      bool
	firstRequest any // request
}

func (s *authorizedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	if s.audited && s.firstRequest == nil {
		s.firstRequest = m
	}
	return authorizeRequest(s.caller, m)
}

func (s *authorizedStream) SendMsg(m any) error {
	if s.caller != nil {
		if err := s.caller.CheckActive(); err != nil {
			return err
		}
	}
	return s.ServerStream.SendMsg(m)
}
