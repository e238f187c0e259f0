package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"

	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/kv/shard"
	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/internal/connlimit"
)

// CertificateName is the DNS name that the certificate of every node must hold. A certificate
// says that its owner is a node, not where it is reached: addresses change, and one that
// the same authority gave to a client opens no peer port.
const CertificateName = "liana-node"

// Limits of the port.
const (
	// maxMessage is the size of the largest message: a batch of 10,000 edges with 1 KiB
	// of properties each, and a delivery of 256 KiB, are well below it.
	maxMessage = 32 << 20
	// Windows of flow control, per call and per connection. Named, they stay as they are:
	// else gRPC measures the connection with a ping for nearly every message.
	callWindow = 1 << 20
	connWindow = 4 << 20
	// firstByteWait is how long a new connection may take to say what it is.
	firstByteWait = 5 * time.Second
	// maxUnknown bounds connections that have not said what they are.
	maxUnknown = 256
	// stopWait is how long a stop waits for calls of other nodes.
	stopWait = 2 * time.Second
)

// Server serves one address to the other nodes of the cluster.
type Server struct {
	listener net.Listener
	log      *slog.Logger
	streams  func(net.Conn)
	grpc     *grpc.Server
	calls    chan net.Conn // connections for grpc

	patience time.Duration // of a stop
	stop     chan struct{}
	once     sync.Once
	done     sync.WaitGroup
}

// Services are what a port serves. Streams takes over connections of Raft, which
// have been read up to nothing.
type Services struct {
	NodeID string // calls that name another are refused
	Local  Local
	// MaxReads bounds the reads of other nodes that are answered at once; 0: no bound.
	MaxReads int
	Cluster  peerv1.ClusterServer
	Cache    CacheAdmin // nil: none
	// Activity tells what this node is busy with.
	Activity pb.ActivityServer
	// Tracer makes spans of what other nodes ask; nil: nobody traces.
	Tracer     calltrace.Tracer
	AcceptRaft func(net.Conn)
}

// Listen opens a port. config may be nil: no TLS. Nothing is answered before Serve.
func Listen(addr string, config *tls.Config, log *slog.Logger) (*Server, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("peer port: %w", err)
	}
	l = connlimit.NewListener(l, connlimit.Config{MaxConns: math.MaxInt, MaxUnauthenticated: maxUnknown})
	if config != nil {
		l = tls.NewListener(l, config)
	}
	return &Server{
		listener: l, log: log, patience: stopWait,
		calls: make(chan net.Conn), stop: make(chan struct{}),
	}, nil
}

// Addr returns the address that others dial.
func (p *Server) Addr() string { return p.listener.Addr().String() }

// Serve answers until Stop.
func (p *Server) Serve(s Services) {
	p.streams = s.AcceptRaft
	reads := &turnstile{most: int64(s.MaxReads), log: p.log}
	p.grpc = grpc.NewServer(append(asked(s.NodeID), grpc.ChainUnaryInterceptor(reads.pass),
		grpc.MaxRecvMsgSize(maxMessage), grpc.MaxSendMsgSize(maxMessage),
		grpc.InitialWindowSize(callWindow), grpc.InitialConnWindowSize(connWindow),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
	)...)
	local := &calls{local: s.Local}
	healthpb.RegisterHealthServer(p.grpc, health.NewServer()) // for liveness probes
	peerv1.RegisterCallsServer(p.grpc, local)
	peerv1.RegisterLaneServer(p.grpc, &carrier{calls: local, reads: reads, stop: p.stop, trace: s.Tracer})
	peerv1.RegisterAuditServer(p.grpc, &audit{local: s.Local})
	peerv1.RegisterBackupServer(p.grpc, &keeping{local: s.Local})
	peerv1.RegisterCacheServer(p.grpc, &cacheCalls{local: s.Local, copies: s.Cache})
	peerv1.RegisterClusterServer(p.grpc, &endingWatches{s.Cluster, p.stop})
	if s.Activity != nil {
		pb.RegisterActivityServer(p.grpc, s.Activity)
	}
	p.done.Go(func() {
		// It ends with its listener.
		_ = p.grpc.Serve(&callListener{p: p, closed: make(chan struct{})})
	})
	p.done.Go(p.accept)
}

func (p *Server) accept() {
	for {
		conn, err := p.listener.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return
			}
			p.log.Warn("peer port: accept", "error", err)
			select {
			case <-time.After(50 * time.Millisecond): // out of file descriptors
				continue
			case <-p.stop:
				return
			}
		}
		p.done.Go(func() { p.sort(conn) })
	}
}

// sort hands a new connection to those it is for.
func (p *Server) sort(conn net.Conn) {
	first := make([]byte, 1)
	_ = conn.SetReadDeadline(time.Now().Add(firstByteWait))
	_, err := io.ReadFull(conn, first)
	if err != nil || conn.SetReadDeadline(time.Time{}) != nil {
		if !errors.Is(err, io.EOF) && !errors.Is(err, net.ErrClosed) { // neither a port check nor an eviction
			p.log.Warn("peer port: a connection was refused", "from", conn.RemoteAddr().String(), "error", err)
		}
		_ = conn.Close()
		return
	}
	connlimit.From(conn).MarkAuthenticated() // With TLS, the read has verified the certificate.
	whole := &begunConn{Conn: conn, begun: first}
	if first[0] == shard.HandshakeMagic[0] {
		p.streams(whole)
		return
	}
	select {
	case p.calls <- whole:
	case <-p.stop:
		_ = conn.Close()
	}
}

// Stop ends the port. Calls under way get a moment to end.
func (p *Server) Stop() {
	p.once.Do(func() {
		close(p.stop)
		_ = p.listener.Close()
		if p.grpc != nil {
			t := time.AfterFunc(p.patience, p.grpc.Stop)
			p.grpc.GracefulStop()
			t.Stop()
		}
	})
	p.done.Wait()
}

// endingWatches ends with the port what other nodes follow of the map here: it has no other end,
// and each stop would wait for it in vain.
type endingWatches struct {
	peerv1.ClusterServer
	stop <-chan struct{}
}

func (w *endingWatches) WatchMap(req *peerv1.WatchMapRequest, stream peerv1.Cluster_WatchMapServer) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	go func() { // until the call ends
		defer cancel()
		select {
		case <-w.stop:
		case <-ctx.Done():
		}
	}()
	return w.ClusterServer.WatchMap(req, &endingWatch{stream, ctx})
}

type endingWatch struct {
	peerv1.Cluster_WatchMapServer
	ctx context.Context
}

func (w *endingWatch) Context() context.Context { return w.ctx }

// begunConn is a connection whose first bytes were read already.
type begunConn struct {
	net.Conn
	begun []byte
}

func (c *begunConn) Read(b []byte) (int, error) {
	if len(c.begun) > 0 {
		n := copy(b, c.begun)
		c.begun = c.begun[n:]
		return n, nil
	}
	return c.Conn.Read(b)
}

// callListener gives gRPC the connections that are for it, until gRPC closes it.
type callListener struct {
	p      *Server
	closed chan struct{}
	once   sync.Once
}

func (l *callListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.p.calls:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *callListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *callListener) Addr() net.Addr { return l.p.listener.Addr() }

// DialFunc connects to an address. nil is TCP.
type DialFunc func(ctx context.Context, addr string) (net.Conn, error)

// TLSConfigFunc is the configuration of a connection that is about to be made: certificates are
// renewed. It may be nil, and so may its answer: no TLS.
type TLSConfigFunc func() *tls.Config

// dialer opens connections to peer ports.
type dialer struct {
	wire DialFunc
	tls  TLSConfigFunc
}

func (d dialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := d.connect(ctx, addr)
	if err != nil || d.tls == nil {
		return conn, err
	}
	config := d.tls()
	if config == nil {
		return conn, nil
	}
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return secure, nil
}

func (d dialer) connect(ctx context.Context, addr string) (net.Conn, error) {
	if d.wire != nil {
		return d.wire(ctx, addr)
	}
	return (&net.Dialer{}).DialContext(ctx, "tcp", addr)
}
