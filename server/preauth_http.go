package server

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/lianadb/liana/server/internal/connlimit"
)

const (
	// httpRequestCost is the memory in bytes reserved for a request's headers, buffers and
	// goroutine.
	httpRequestCost = 128 << 10
	// http2BodyBuffer is how much of a body net/http buffers before the handler reads it.
	http2BodyBuffer = 1 << 20
	// http2FrameSize limits the frame size, because net/http allocates a buffer of whatever length
	// the client declares in the frame header.
	http2FrameSize = 16 << 10
)

// connKey is the context key of the *connlimit.Conn of an HTTP request.
type connKey struct{}

// acceptedKey is the context key of the time at which the connection of an HTTP request was accepted.
type acceptedKey struct{}

func withConn(ctx context.Context, conn net.Conn) context.Context {
	ctx = context.WithValue(ctx, acceptedKey{}, time.Now())
	return context.WithValue(ctx, connKey{}, connlimit.From(conn))
}

// limitUnauthenticated returns a handler that reserves memory for each request on an unauthenticated
// connection. A connection becomes authenticated with its first request that has a valid API key.
// If that key has used up its share of connections, only the JSON API rejects the request. Probes and
// metrics keep working.
func (s *Server) limitUnauthenticated(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, ok := r.Context().Value(connKey{}).(*connlimit.Conn)
		if !ok || conn.Authenticated() {
			next.ServeHTTP(w, r)
			return
		}
		if caller, err := s.authenticate(r); err == nil && s.admitHTTPConn(r, caller) == nil {
			next.ServeHTTP(w, r)
			return
		}

		cost := httpRequestCost
		if r.ProtoMajor == 2 && r.ContentLength != 0 {
			cost += http2BodyBuffer
		}
		conn.Reserve(cost)
		defer conn.Release(cost)

		next.ServeHTTP(w, r)
		if r.ProtoMajor == 2 {
			// Flush before the memory reservation is released, because a response that is blocked by flow
			// control still uses memory.
			_ = http.NewResponseController(w).Flush()
		}
	})
}
