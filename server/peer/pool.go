package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/proto/protocodec"
)

// PoolConfig configures a Pool.
type PoolConfig struct {
	// Address returns a node's current peer address, or "" if it is unknown.
	Address func(node string) string
	Dial    DialFunc
	TLS     TLSConfigFunc
	// Fence, if non-nil, rejects the nodes of other epochs and those that this node cannot understand.
	Fence *Fence
	// Members, if non-nil, returns the addresses of the other nodes of the cluster. It requires a Fence.
	Members func() []string

	// Self returns the ID of this node. If it is nil, the pool uses only direct paths and ignores the
	// remaining fields.
	Self func() string
	// Relays returns the IDs of the other nodes that may relay connections to a target.
	Relays func(target string) []string
	Log    *slog.Logger
}

// Pool holds the connections to all other nodes and routes them around broken links.
type Pool struct {
	cfg          PoolConfig
	server       atomic.Pointer[Server]         // serves reverse connections; set by Server.Serve
	controlConns sync.Map                       // node ID to *controlConn
	closing      sync.WaitGroup                 // counts the links that are being closed
	meta         atomic.Pointer[graph.Metadata] // nil until SetMetadata is called

	mu    sync.Mutex
	links map[string]*link // nil after Close
}

// NewPool returns an empty pool.
func NewPool(cfg PoolConfig) *Pool { return &Pool{cfg: cfg, links: map[string]*link{}} }

func errUnknownAddress(node string) error {
	return fmt.Errorf("node %s: address unknown: %w", node, graph.ErrUnreachable)
}

// link returns the link to a node. It replaces the link if the node's address has changed.
func (p *Pool) link(node string) (*link, error) {
	addr := p.cfg.Address(node)
	if addr == "" {
		return nil, errUnknownAddress(node)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.links == nil {
		return nil, fmt.Errorf("node %s: %w", node, graph.ErrUnreachable)
	}
	if l := p.links[node]; l != nil && l.addr == addr {
		return l, nil
	}

	p.removeLocked(node)
	l, err := newLink(p, node, addr)
	if err == nil {
		p.links[node] = l
	}
	return l, err
}

// removeLocked closes a link in the background, because the link's goroutines may be waiting for p.mu.
func (p *Pool) removeLocked(node string) {
	if l := p.links[node]; l != nil {
		delete(p.links, node)
		p.closing.Go(l.close)
	}
}

// Client returns the client of a node. It connects in the background. Callers must not keep the client,
// because the pool replaces it when the node's address or path changes.
func (p *Pool) Client(node string) (*Client, error) {
	l, err := p.link(node)
	if err != nil {
		return nil, err
	}
	return l.route.Load().client, nil
}

// IsReachable reports whether a node has answered its last liveness probe.
func (p *Pool) IsReachable(node string) bool {
	c, err := p.Client(node)
	return err == nil && c.liveness.confirmed.Load()
}

// IsDown reports whether a node has answered no liveness probe for graph.LeaderTimeout.
func (p *Pool) IsDown(node string) bool {
	c, err := p.Client(node)
	if err != nil {
		return false
	}

	since := c.liveness.failingSince.Load()
	return since != nil && time.Since(*since) >= graph.LeaderTimeout
}

// Service returns the client of a node as a router.Service.
func (p *Pool) Service(node string) (router.Service, error) {
	c, err := p.Client(node)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// Dial connects to the peer port of a node, for a Raft stream.
func (p *Pool) Dial(ctx context.Context, node string) (net.Conn, error) {
	l, err := p.link(node)
	if err != nil {
		return nil, err
	}
	return l.dialRaft(ctx)
}

// BrokenLink describes a node that this node reaches only on an indirect path.
type BrokenLink struct {
	Node, Addr string
	Path       Path
}

// BrokenLinks returns the links that use an indirect path, sorted by node ID. It omits nodes that cannot
// be reached at all.
func (p *Pool) BrokenLinks() (broken []BrokenLink) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.links {
		if r := l.route.Load(); !r.path.isDirect() && r.connected.Load() {
			broken = append(broken, BrokenLink{l.node, l.addr, r.path})
		}
	}
	slices.SortFunc(broken, func(a, b BrokenLink) int { return cmp.Compare(a.Node, b.Node) })
	return broken
}

// checkInterval returns the time between tests of a working link. It grows with the cluster, so that a
// node opens about one test connection per second at most.
func (p *Pool) checkInterval() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(minCheckInterval, time.Duration(len(p.links))*time.Second)
}

// Prune closes the connections to nodes that no longer have an address.
func (p *Pool) Prune() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for node := range p.links { // any order: the links are independent
		if p.cfg.Address(node) == "" {
			p.removeLocked(node)
		}
	}
}

// Close closes all connections. The Server that uses the pool must be stopped first.
func (p *Pool) Close() {
	p.mu.Lock()
	for node := range p.links { // any order: the links are independent
		p.removeLocked(node)
	}
	p.links = nil
	p.mu.Unlock()
	p.closing.Wait()
}

// DialClient returns a client for an address whose node ID is unknown. The caller must close it.
func DialClient(addr string, dial DialFunc, tlsConfig TLSConfigFunc) (*Client, error) {
	return connectClient(addr, addr, dialer{dial, tlsConfig}.dial)
}

// Close closes the client's connections.
func (c *Client) Close() error {
	c.mux.Close()
	return errors.Join(c.conn.Close(), c.liveness.close())
}

func connectClient(node, addr string, dial DialFunc, opts ...grpc.DialOption) (*Client, error) {
	conn, err := clientConn(node, addr, dial, opts...)
	if err != nil {
		return nil, err
	}
	probes, err := clientConn(node, addr, dial)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return newClient(node, conn, newLiveness(probes)), nil
}

func clientConn(node, addr string, dial DialFunc, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	conn, err := grpc.NewClient("passthrough:///"+addr, append(opts,
		// gRPC's own TLS is disabled because dial already sets up TLS, for both gRPC and Raft connections.
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(dial),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes), grpc.MaxCallSendMsgSize(maxMessageBytes)),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(protocodec.GRPC{})),
		grpc.WithInitialWindowSize(streamWindow), grpc.WithInitialConnWindowSize(connWindow),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time:                2 * time.Second,
			Timeout:             2 * time.Second,
			PermitWithoutStream: true,
		}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay:  50 * time.Millisecond,
				Multiplier: 1.6,
				Jitter:     0.2,
				MaxDelay:   time.Second,
			},
			// A ping has this long for its dial and its request. With less, a slow path could pass its tests and
			// still never carry a call.
			MinConnectTimeout: 2 * pingTimeout,
		}),
		grpc.WithDisableServiceConfig(), grpc.WithDisableRetry(),
	)...)
	if err != nil {
		return nil, fmt.Errorf("node %s at %s: %w", node, addr, err)
	}
	return conn, nil
}
