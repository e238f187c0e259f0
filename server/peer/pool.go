package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/protocodec"
	"github.com/lianadb/liana/graph/router"
)

// Pool holds one client per node. It replaces a client when the node's address changes.
type Pool struct {
	dialer  dialer
	address func(node string) string

	mu      sync.Mutex
	closed  bool
	clients map[string]poolEntry
}

type poolEntry struct {
	addr   string
	client *Client
}

// NewPool returns an empty pool. address returns a node's current peer address, or "" if it is
// unknown.
func NewPool(address func(node string) string, dial DialFunc, tlsConfig TLSConfigFunc) *Pool {
	return &Pool{dialer: dialer{dial, tlsConfig}, address: address, clients: map[string]poolEntry{}}
}

// Client returns the client of a node. It connects in the background.
func (p *Pool) Client(node string) (*Client, error) {
	addr := p.address(node)
	if addr == "" {
		return nil, fmt.Errorf("node %s: address unknown: %w", node, graph.ErrUnreachable)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, fmt.Errorf("node %s: %w", node, graph.ErrUnreachable)
	}
	old, ok := p.clients[node]
	if ok && old.addr == addr {
		return old.client, nil
	}
	c, err := p.dialer.client(node, addr, withTargetNode(node)...)
	if err != nil {
		return nil, err
	}
	if ok {
		_ = old.client.Close()
	}
	p.clients[node] = poolEntry{addr, c}
	return c, nil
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
	addr := p.address(node)
	if addr == "" {
		return nil, fmt.Errorf("node %s: address unknown", node)
	}
	return p.dialer.dial(ctx, addr)
}

// Prune closes the clients of nodes that no longer have an address.
func (p *Pool) Prune() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for node, c := range p.clients { // any order: the clients are independent
		if p.address(node) == "" {
			_ = c.client.Close()
			delete(p.clients, node)
		}
	}
}

// Close closes all connections.
func (p *Pool) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	var errs []error
	for _, c := range p.clients { // any order: the clients are independent
		errs = append(errs, c.client.Close())
	}
	clear(p.clients)
	return errors.Join(errs...)
}

// DialClient returns a client for an address whose node ID is unknown. The caller must close it.
func DialClient(addr string, dial DialFunc, tlsConfig TLSConfigFunc) (*Client, error) {
	return dialer{dial, tlsConfig}.client(addr, addr)
}

// Close closes the client's connections.
func (c *Client) Close() error {
	c.mux.Close()
	return errors.Join(c.conn.Close(), c.liveness.close())
}

func (d dialer) client(node, addr string, opts ...grpc.DialOption) (*Client, error) {
	conn, err := d.clientConn(node, addr, opts...)
	if err != nil {
		return nil, err
	}
	probes, err := d.clientConn(node, addr)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return newClient(node, conn, newLiveness(probes)), nil
}

func (d dialer) clientConn(node, addr string, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	conn, err := grpc.NewClient("passthrough:///"+addr, append(opts,
		// gRPC's own TLS is disabled because d.dial already sets up TLS, for both gRPC and Raft connections.
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(d.dial),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes), grpc.MaxCallSendMsgSize(maxMessageBytes)),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(protocodec.GRPC{})),
		grpc.WithInitialWindowSize(streamWindow), grpc.WithInitialConnWindowSize(connWindow),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 2 * time.Second, Timeout: 2 * time.Second, PermitWithoutStream: true}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: time.Second,
		}),
		grpc.WithDisableServiceConfig(), grpc.WithDisableRetry(),
	)...)
	if err != nil {
		return nil, fmt.Errorf("node %s at %s: %w", node, addr, err)
	}
	return conn, nil
}
