package server

import (
	"context"
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/capacity"
	"github.com/lianadb/liana/server/internal/connlimit"
	"github.com/lianadb/liana/server/internal/footprint"
)

// smallRequestBytes is the weight up to which a request is exempt from Limits.MaxCallBytes, so
// that queued batches cannot lock out point reads. Limits.MaxCalls still limits the number of
// small requests, and therefore their memory.
const smallRequestBytes = 1 << 10

// sharedLimits holds the limits that the clients of the gRPC and HTTP ports share.
type sharedLimits struct {
	grpcConns, httpConns *capacity.Limit
	calls                *capacity.Limit
	// requestBytes limits the weight of the requests in flight. See footprint.Scale and receiver.
	requestBytes *capacity.Limit
	// inboxBytes limits what gRPC buffers besides those requests. See inbox.
	inboxBytes *capacity.Limit
	// bodyBytes is separate because the JSON adapter buffers a whole body before requestBytes applies.
	bodyBytes *capacity.Limit
	streams   *capacity.Limit
	// Every connection may open a health watch and a stream for multiplexed calls. They have their own
	// limits, because they would otherwise use up the limit on data streams.
	publicStreams, muxStreams *capacity.Limit
	forwardedReads            *capacity.Limit
}

func newSharedLimits(l Limits) sharedLimits {
	const (
		maxConnections = "limits.max_connections"
		maxCalls       = "limits.max_calls"
		maxCallBytes   = "limits.max_call_bytes"
	)
	return sharedLimits{
		grpcConns:      capacity.NewLimit("grpc_connections", maxConnections, l.MaxConnections),
		httpConns:      capacity.NewLimit("http_connections", maxConnections, l.MaxConnections),
		calls:          capacity.NewLimit("calls", maxCalls, l.MaxCalls),
		requestBytes:   capacity.NewLimit("request_bytes", maxCallBytes, l.MaxCallBytes),
		inboxBytes:     capacity.NewLimit("grpc_buffer_bytes", maxCallBytes, l.MaxCallBytes),
		bodyBytes:      capacity.NewLimit("http_body_bytes", maxCallBytes, l.MaxCallBytes),
		streams:        capacity.NewLimit("streams", "limits.max_streams", l.MaxStreams),
		publicStreams:  capacity.NewLimit("health_streams", maxConnections, l.MaxConnections),
		muxStreams:     capacity.NewLimit("multiplexed_streams", maxConnections, l.MaxConnections),
		forwardedReads: capacity.NewLimit("forwarded_reads", maxCalls, l.MaxCalls),
	}
}

func (l Limits) scale() footprint.Scale {
	return footprint.Scale{MaxMessageBytes: l.MaxMessageBytes, MaxCallBytes: l.MaxCallBytes}
}

// allLimits returns the shared limits of all ports.
func (s *Server) allLimits() []*capacity.Limit {
	l := &s.interceptor.shared
	return append(s.resp.Limits(), l.grpcConns, l.httpConns, l.calls, l.requestBytes, l.bodyBytes, l.streams,
		l.publicStreams, l.muxStreams, l.forwardedReads, l.inboxBytes)
}

// ForwardedReads returns the limit on concurrent reads for other nodes. Such a read has no API key, because
// it may combine the reads of several clients. The node that received those has applied their shares.
func (s *Server) ForwardedReads() *capacity.Share {
	return new(s.interceptor.shared.forwardedReads.Share(capacity.Group("other nodes"), capacity.Unshared))
}

// exhaustedLimits describes the limits that reject requests.
func (s *Server) exhaustedLimits() (descriptions []string) {
	for _, l := range s.allLimits() {
		if l.Exhausted() {
			descriptions = append(descriptions, l.Usage().String())
		}
	}
	return descriptions
}

// streamShare returns the share of open streams that a new stream counts toward. caller is nil for the
// health and reflection services, whose streams belong to the API key of their connection.
func (c *interceptor) streamShare(ctx context.Context, caller *auth.Caller, method string) capacity.Share {
	if caller != nil {
		return c.shared.streams.Share(caller, c.methods.policy(method).capacityClass(caller, method))
	}
	if owner := connFromContext(ctx).owner.Load(); owner != nil {
		return c.shared.publicStreams.Share(owner, capacity.Read)
	}
	return c.shared.publicStreams.Share(capacity.Unauthenticated, capacity.Unshared)
}

// admitConn counts the gRPC connection of a call toward the share of the first API key that it sends. If the
// share is used up, the connection stays unauthenticated, so the listener can evict it for another client.
func (c *interceptor) admitConn(ctx context.Context, caller *auth.Caller, method string) error {
	conn := connFromContext(ctx)
	if conn == nil || conn.limited.Authenticated() {
		return nil
	}

	// A connection whose first call is a write may carry reads later.
	class := max(c.methods.policy(method).capacityClass(caller, method), capacity.Read)
	if err := conn.limited.Authenticate(c.shared.grpcConns.Share(caller, class)); err != nil {
		return err
	}

	conn.owner.Store(caller)
	return nil
}

// admitHTTPConn is admitConn for the HTTP port.
func (s *Server) admitHTTPConn(r *http.Request, caller *auth.Caller) error {
	conn, ok := r.Context().Value(connKey{}).(*connlimit.Conn)
	if !ok || conn.Authenticated() {
		return nil
	}
	return conn.Authenticate(s.interceptor.shared.httpConns.Share(caller, s.httpClass(r, caller)))
}

// httpClass returns the class of an HTTP request whose method is not known yet.
func (s *Server) httpClass(r *http.Request, caller *auth.Caller) capacity.Class {
	switch r.URL.Path {
	case "/v1/status", "/v1/cluster", "/v1/schema", "/v1/edges:export", "/v1/counters:export", "/v1/vertices:export",
		"/v1/vertices:hidden":
		if caller.Role().Includes(auth.Backup) {
			return capacity.Operator
		}
	}
	return capacity.Read
}

// admitAPIRequest authenticates a request to the JSON API, and returns the share for the bytes of its body.
func (s *Server) admitAPIRequest(r *http.Request) (capacity.Share, error) {
	caller, err := s.authenticateAndLog(r)
	if err != nil {
		return capacity.Share{}, err
	}
	if err := s.admitHTTPConn(r, caller); err != nil {
		return capacity.Share{}, err
	}
	return s.interceptor.shared.bodyBytes.Share(caller, s.httpClass(r, caller)), nil
}

func requestSize(req any) int64 {
	if m, ok := req.(proto.Message); ok {
		return int64(proto.Size(m))
	}
	return 0
}

func (e emitter) limit(u capacity.Usage) {
	e.gauge("liana_limit_size", "Size of a limit that API keys share.", float64(u.Size), "limit", u.Name)
	e.counter("liana_limit_rejected_total", "Requests that exceeded their share of a limit.", float64(u.Rejected),
		"limit", u.Name)
	for caller, n := range u.Holders { // any order: the registry sorts the samples
		e.gauge("liana_limit_held", "Part of a limit that an API key holds. It is absent if the key holds nothing.",
			float64(n), "limit", u.Name, "caller", caller)
	}
}
