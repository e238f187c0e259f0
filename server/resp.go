package server

import (
	"context"
	"net"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/graph/dictionary"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/resp"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// listenRESP binds the Redis-protocol port.
func (s *Server) listenRESP(listen ListenFunc) (*resp.Server, error) {
	p, err := resp.Listen(listen, s.cfg.RESPAddr, s.cfg.RESP, resp.Host{
		Backend:       s.respBackend,
		Authenticator: s.interceptor.authenticator,
		TLS:           s.certs.ServerConfig(),
		Dictionary:    func() *dictionary.Dictionary { return s.attached.Load().Dictionary },
		Issuer: func() graph.Issuer {
			node := s.attached.Load().Node
			return graph.Issuer{Cluster: consistency.TagOf(node.ClusterID), Epoch: node.Epoch}
		},
		FormatError: func(err error) string {
			return rpcerr.Report(context.Background(), s.log, err, "method", "resp").RESP()
		},
		OnAuthFailure: func(from net.Addr) {
			s.interceptor.logAuthFailure("AUTH", from.String(), auth.ErrInvalidKey.Error())
		},
		TraceBatch:    s.interceptor.traceRESPBatch,
		PaceRejection: s.interceptor.paceRESPRejection,
		Audit:         s.interceptor.auditRESPCommand,
		Version:       s.version,
		Log:           s.log,
	})
	if err != nil {
		return nil, bindError("resp_addr", err)
	}
	return p, nil
}

// traceRESPBatch starts a trace for a batch of Redis commands and names the trace after the first
// command. To finish the trace, call the returned function with the number of commands.
func (c *interceptor) traceRESPBatch(
	ctx context.Context, start time.Time, first string, caller *auth.Caller, from net.Addr,
) (context.Context, func(int)) {
	endSpan := func() {}
	if c.tracer != nil {
		ctx, endSpan = c.tracer.Start(ctx, "resp "+first)
	}
	ctx, trace := c.startTrace(ctx, start)
	return ctx, func(commands int) {
		endSpan()
		elapsed := time.Since(start)
		c.metrics.respBatches.observe(codes.OK, elapsed)
		c.callers.NoteRead(elapsed)
		if c.isSlow(elapsed) {
			c.logSlow("resp "+first, caller, from.String, elapsed, trace, "commands", commands)
		}
	}
}

// auditRESPCommand records an admin command. text is its error reply, or empty on success.
func (c *interceptor) auditRESPCommand(caller *auth.Caller, from net.Addr, command, request, text string) {
	code := codes.OK
	switch {
	case strings.HasPrefix(text, "NOPERM "):
		code = codes.PermissionDenied
	case text != "":
		code = codes.InvalidArgument
	}
	c.audit.write(adminCallMessage, "resp "+command, caller, from.String(),
		func() string { return rpcerr.Truncate(request, maxLoggedString) }, time.Now(), code)
}

func (s *Server) respBackend() resp.Backend {
	if a := s.attached.Load(); a != nil && !s.interceptor.awaitsRestore(a.Backend.Schema()) {
		return a.Backend
	}
	return nil
}

// version returns the version of the binary, or "" before Attach.
func (s *Server) version() string {
	if a := s.attached.Load(); a != nil {
		return a.Node.Version
	}
	return ""
}

func (e emitter) resp(stats resp.Stats) {
	e.gauge("liana_resp_connections", "Open Redis-protocol connections.", float64(stats.Connections))
	e.gauge("liana_resp_buffer_bytes", "Memory used by connection buffers beyond their initial size.",
		float64(stats.BufferBytes))
	e.counter("liana_resp_connections_total", "Redis-protocol connections accepted.", float64(stats.Accepted))
	e.counter("liana_resp_connections_rejected_total", "Connections rejected because of the connection limit.",
		float64(stats.Rejected))
	e.counter("liana_resp_panics_total", "Redis commands whose handler panicked.", float64(stats.Panics))
	e.counter("liana_resp_bytes_read_total", "Bytes received from Redis clients.", float64(stats.BytesIn))
	e.counter("liana_resp_bytes_written_total", "Bytes sent to Redis clients.", float64(stats.BytesOut))
	e.counter("liana_resp_batches_total", "Redis command batches executed.", float64(stats.Batches))

	for _, d := range stats.Disconnects {
		e.counter("liana_resp_connections_terminated_total",
			"Connections closed by the server.", float64(d.N), "reason", d.Reason)
	}
	for _, c := range stats.Commands {
		e.counter("liana_resp_commands_total", "Redis commands processed.", float64(c.Calls), "command", c.Name)
		e.counter("liana_resp_command_errors_total",
			"Redis commands that returned an error.", float64(c.Errors), "command", c.Name)
	}
}
