package server

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/lianadb/liana/server/internal/connlimit"
)

// Limits of an unauthenticated gRPC connection, which may use health and reflection.
const (
	// guestCalls limits its open calls.
	guestCalls = 16
	// guestBytes limits the requests of its open calls together.
	guestBytes = 32 << 10
	// guestCallCost is reserved for the metadata and the goroutine of a call.
	guestCallCost = 24 << 10
	// reflectionCost is reserved for a reflection call, whose responses are large and many.
	reflectionCost = 1 << 20
)

// visitor is a connection of the gRPC port, above TLS. Until the client authenticates, it tracks
// the open calls by their HTTP/2 frames. The gRPC API cannot do that: it reports that a call has
// ended when the handler returns, but keeps the response until the client reads it.
type visitor struct {
	net.Conn
	limited *connlimit.Conn
	in, out frameScanner // owned by the reading and the writing goroutine

	mu           sync.Mutex
	newest       uint32               // stream of the last HEADERS frame received
	open         map[uint32]guestCall // by stream
	requestBytes int                  // of all open calls
}

// guestCall holds the bytes that are reserved for an open call.
type guestCall struct{ cost, requestBytes int }

func (v *visitor) Read(b []byte) (int, error) {
	if v.limited.Authenticated() {
		return v.Conn.Read(b)
	}
	// Without read-ahead, the call that gRPC passes to guest is that of the newest HEADERS frame.
	n, err := v.Conn.Read(b[:min(len(b), v.in.remaining())])
	v.in.scan(b[:n], v.onReceive)
	return n, err
}

func (v *visitor) Write(b []byte) (int, error) {
	if !v.limited.Authenticated() {
		v.out.scan(b, v.onSend)
	}
	return v.Conn.Write(b)
}

func (v *visitor) onReceive(h frameHeader) {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch call, open := v.open[h.stream()]; {
	case h.kind() == frameHeaders:
		v.newest = h.stream()
	case h.kind() == frameRSTStream:
		v.endLocked(h.stream())
	case h.kind() == frameData && open:
		n := frameHeaderLen + h.length()
		if v.requestBytes += n; v.requestBytes > guestBytes {
			_ = v.limited.Close()
		}
		call.requestBytes += n
		v.open[h.stream()] = call
		v.limited.Reserve(n)
	}
}

func (v *visitor) onSend(h frameHeader) {
	if h.endsResponse() {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.endLocked(h.stream())
	}
}

func (v *visitor) endLocked(stream uint32) {
	call := v.open[stream]
	delete(v.open, stream)
	v.requestBytes -= call.requestBytes
	v.limited.Release(call.cost + call.requestBytes)
}

// guest admits a call without a key whose headers have just arrived.
func (v *visitor) guest(method string) error {
	if v.limited.Authenticated() {
		return nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.open) >= guestCalls {
		return fmt.Errorf("%w (allowed: %d on a connection without a key)", errTooManyCalls, guestCalls)
	}
	call := guestCall{cost: guestCallCost}
	if strings.Contains(method, "grpc.reflection.") {
		call.cost = reflectionCost
	}
	v.open[v.newest] = call
	v.limited.Reserve(call.cost)
	return nil
}

// earlyRejections counts the calls that were rejected by their headers and still hold memory.
// gRPC does not cancel the context of such a call, so its timer lives until a deadline that the
// client chose, even after the connection is closed.
type earlyRejections struct{ live atomic.Int64 }

// maxEarlyRejections is small because each context also keeps the buffers of its connection.
const maxEarlyRejections = 256

// allow reports whether the call of ctx may be rejected by its headers, and counts it if so.
func (r *earlyRejections) allow(ctx context.Context) bool {
	if _, ok := ctx.Deadline(); !ok {
		return true
	}
	if r.live.Add(1) > maxEarlyRejections {
		r.live.Add(-1)
		return false
	}
	context.AfterFunc(ctx, func() { r.live.Add(-1) })
	return true
}

// reception makes a visitor of each connection, and tells their calls.
type reception struct {
	credentials.TransportCredentials
}

func (r reception) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	secured, info, err := r.TransportCredentials.ServerHandshake(conn)
	if err != nil {
		return nil, nil, err
	}
	v := &visitor{Conn: secured, limited: connlimit.From(conn), in: frameScanner{skip: clientPrefaceLen}, open: map[uint32]guestCall{}}
	return v, arrival{info, v}, nil
}

// arrival is what the calls of a connection know of it.
type arrival struct {
	credentials.AuthInfo
	visitor *visitor
}

// visitorOf returns on which connection of the gRPC port a call has come.
func visitorOf(ctx context.Context) *visitor {
	p, _ := peer.FromContext(ctx)
	return p.AuthInfo.(arrival).visitor
}
