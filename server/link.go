package server

import (
	"bufio"
	"context"
	"net"

	"google.golang.org/grpc/metadata"

	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/capacity"
	"github.com/lianadb/liana/server/internal/connlimit"
)

// A link is a second connection to the gRPC port that carries the calls of one multiplexed stream; see package callmux.
// It has the TLS of that port, and the caller and the limits of its stream.

// linkLimitDivisor divides Limits.MaxConnections to give the number of open connections from which links are refused. A
// link only saves CPU, so it should not take the place of a client.
const linkLimitDivisor = 4

// offerLink implements callmux.ServerConfig.OfferLink. A proxy that reads HTTP would reject a link, and log an error.
func (s *Server) offerLink(stream context.Context) bool {
	header, _ := metadata.FromIncomingContext(stream)
	return !isForwarded(header) && s.hasRoomForLink()
}

func (s *Server) hasRoomForLink() bool {
	return s.interceptor.shared.grpcConns.Used() < int64(s.cfg.Limits.MaxConnections/linkLimitDivisor)
}

// acceptLink takes ownership of a connection that starts a link. in reads secured, which is limited or its TLS.
func (s *Server) acceptLink(limited *connlimit.Conn, secured net.Conn, in *bufio.Reader) {
	c := s.interceptor
	s.mux.AcceptLink(linkConn{secured, limited}, in, func(stream context.Context) bool {
		caller, _ := stream.Value(callerKey{}).(*auth.Caller)
		if caller == nil || caller.CheckActive() != nil || !s.hasRoomForLink() {
			return false
		}
		if limited.Authenticate(c.shared.grpcConns.Share(caller, capacity.Read)) != nil {
			return false
		}

		c.metrics.links.Inc()
		return true
	})
}

// linkConn closes a connection beneath its TLS, which would wait to send an alert.
type linkConn struct {
	net.Conn
	limited *connlimit.Conn
}

func (c linkConn) Close() error { return c.limited.Close() }
