package server

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
)

// callerKey is the context key of the *auth.Caller that checkHeaders has authorized. Admission control
// reads the same value to find the caller's write queue.
type callerKey = admission.CallerKey

// checkHeaders authorizes a gRPC call as soon as its headers arrive, so that the server does not
// read the body of an unauthorized request.
func (c *interceptor) checkHeaders(ctx context.Context, info *tap.Info) (context.Context, error) {
	start := time.Now()
	conn := connFromContext(ctx)
	method := info.FullMethodName

	caller, err := c.authorizeHeaders(ctx, method, info.Header)
	if !isLianaMethod(method) {
		err = conn.admitCall(method)
	}
	if err == nil {
		ctx = context.WithValue(ctx, inboxKey{}, conn.inbox.open(conn.newest))
		return context.WithValue(ctx, callerKey{}, caller), nil
	}

	if !c.earlyRejections.allow(ctx) {
		// Rejecting a call here makes gRPC keep it in memory until its deadline, and the limit on such
		// calls (maxEarlyRejections) has been reached. Let the call proceed so that the interceptor
		// rejects it instead. Close the connection if it has too many open calls.
		if conn.admitCall(method) != nil {
			_ = conn.limited.Close()
		}
		return context.WithValue(ctx, inboxKey{}, conn.inbox.open(conn.newest)), nil
	}

	err = c.finishCall(ctx, method, start, err)
	c.auditCall(ctx, method, caller, nil, nil, start, err)
	return nil, err
}

// authorize authenticates the client and checks its role. It returns a nil Caller for the gRPC
// health and reflection services, which are public.
func (c *interceptor) authorize(ctx context.Context, method string) (*auth.Caller, error) {
	if caller, ok := ctx.Value(callerKey{}).(*auth.Caller); ok {
		return caller, nil // checkHeaders has authorized the call.
	}
	header, _ := metadata.FromIncomingContext(ctx)
	return c.authorizeHeaders(ctx, method, header)
}

func (c *interceptor) authorizeHeaders(ctx context.Context, method string, header metadata.MD) (*auth.Caller, error) {
	if !isLianaMethod(method) {
		return nil, nil
	}

	var authorization string
	if v := header["authorization"]; len(v) > 0 {
		authorization = v[0]
	}
	caller, err := c.authenticate(method, authorization, func() bool {
		p, ok := peer.FromContext(ctx)
		return ok && auth.IsLocal(p.Addr, p.LocalAddr) && !isForwarded(header)
	})
	if err != nil {
		return nil, err
	}

	if err := c.admitConn(ctx, caller, method); err != nil {
		return caller, err
	}
	if err := caller.CheckRole(c.methods.requiredRole(method)); err != nil {
		return caller, err
	}
	return caller, c.checkRestore(method)
}

// authenticate returns the caller of a gRPC or HTTP request with the given Authorization header.
func (c *interceptor) authenticate(method, authorization string, isLocal func() bool) (*auth.Caller, error) {
	a, err := c.authenticatorFor(method)
	if err != nil {
		return nil, err
	}
	return a.Authenticate(auth.SecretFromHeader(authorization), isLocal)
}

// isForwarded reports whether a request came through a proxy. Such a request is treated as remote,
// even if the proxy runs on this machine.
func isForwarded(headers map[string][]string) bool {
	const family = "x-forwarded-"
	for name := range headers { // any order: one match is enough
		inFamily := len(name) > len(family) && strings.EqualFold(name[:len(family)], family)
		if inFamily || strings.EqualFold(name, "forwarded") || strings.EqualFold(name, "via") ||
			strings.EqualFold(name, "x-real-ip") {
			return true
		}
	}
	return false
}

// admitRequest applies the checks that repeat for every request message: revocation, the rate limit and
// unknown fields. Such a field comes from a newer client. Ignoring it could turn a conditional write into
// an unconditional one, for example.
func admitRequest(caller *auth.Caller, req any) error {
	if caller == nil {
		return nil
	}
	if unknown := req.(proto.Message).ProtoReflect().GetUnknown(); len(unknown) > 0 {
		number, _, _ := protowire.ConsumeTag(unknown)
		return graph.Invalidf("request", "the fields of this server's version",
			"it or a message in it has the unknown field number %d; upgrade the server or do not set that field",
			number)
	}
	return caller.AdmitRequest()
}

// checkEdgeTypes returns an error unless the caller's key is restricted to types that cover req.
func checkEdgeTypes(caller *auth.Caller, schema *graph.Schema, req any) error {
	feed, _ := req.(*pb.GetVerticesRequest)
	m, ok := req.(interface{ GetMetrics() []string })
	if ok && len(m.GetMetrics())+len(feed.GetMetricWindows()) > 0 {
		// Metrics are forbidden even if the request also reads allowed edges.
		return caller.CheckEdgeTypes(nil, schema.EdgeNameByIdentity)
	}
	if m, ok := req.(interface{ GetMutations() []*pb.Mutation }); ok && len(m.GetMutations()) == 0 {
		return nil // An empty batch names no type, but accesses no data either.
	}

	var types []string
	if m, ok := req.(interface{ ProtoReflect() protoreflect.Message }); ok {
		types = appendEdgeTypes(m.ProtoReflect(), nil)
	}
	if m, ok := req.(*pb.GetRankingRequest); ok {
		if def, ok := schema.Ranking(m.GetName()); ok && def.Metric == 0 {
			types = append(types, def.Edges[0].Name)
		}
	}

	for i, name := range types {
		if def, ok := schema.EdgeTypeByInverse(name); ok {
			types[i] = def.Name
		}
	}

	return caller.CheckEdgeTypes(types, schema.EdgeNameByIdentity)
}

// appendEdgeTypes appends the edge type names in m and its nested messages.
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

// isEdgeType reports whether a protobuf field holds edge type names, based on the field's name.
// TestEdgeTypeFieldsAreRecognized checks that this works for all request messages.
func isEdgeType(f protoreflect.FieldDescriptor) bool {
	switch f.Name() {
	case "type":
		return f.Parent().Name() != "Vertex"
	case "edge_types", "extra_types", "viewer_edges":
		return true
	}
	return false
}

// authorizedStream reauthorizes the caller for each message, because an API key can be revoked
// while the stream is open.
type authorizedStream struct {
	grpc.ServerStream
	interceptor *interceptor
	caller      *auth.Caller
	// schema is the schema at the start of the stream if the caller's key is restricted to edge types.
	// Such a stream ends when names change their meaning, because the handler resolves them later.
	schema *graph.Schema
	// If audited is set, firstRequest is kept for the audit record, which is written when the
	// stream ends.
	audited      bool
	firstRequest any
}

func (s *authorizedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}

	if s.audited && s.firstRequest == nil {
		s.firstRequest = m
	}

	if err := admitRequest(s.caller, m); err != nil {
		return err
	}
	if s.schema == nil {
		return nil
	}

	current := s.interceptor.schema()
	if err := current.CheckVersion(s.schema.Version); err != nil {
		return err
	}
	return checkEdgeTypes(s.caller, current, m)
}

func (s *authorizedStream) SendMsg(m any) error {
	if s.caller != nil {
		if err := s.caller.CheckActive(); err != nil {
			return err
		}
	}
	if s.schema != nil {
		if err := s.interceptor.schema().CheckVersion(s.schema.Version); err != nil {
			return err
		}
	}
	return s.ServerStream.SendMsg(m)
}
