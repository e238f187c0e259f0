package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/lianadb/liana/kv"
)

const (
	// Timeout limits a dial, a handshake or one request.
	Timeout = 5 * time.Second
	// maxHandshakes limits the incoming connections that have not completed the handshake.
	maxHandshakes = 128
	// maxAccepted limits the number of incoming connections per replica. A replica needs about ten
	// for each peer. The same limit applies separately to a node's incoming heartbeat
	// and append connections.
	maxAccepted = 256
)

var (
	errStandalone   = errors.New("this node is not part of a cluster")
	errTooManyConns = errors.New("too many connections from peer nodes")
)

// Replica is the local target of incoming connections and heartbeats.
type Replica interface {
	Conns() *Conns
	// Status returns the response to a probe.
	Status() Status
	// ReceiveSnapshot serves a snapshot connection until the transfer ends.
	ReceiveSnapshot(net.Conn)
	// HandleHeartbeat must not block, and must eventually send one value to result. The leader read
	// hb.Progress no earlier than the time since, which is on the local clock. since is zero if no
	// such time is known.
	HandleHeartbeat(hb Heartbeat, since time.Time, result chan<- HeartbeatResult)
}

// Config configures a Host.
type Config struct {
	NodeID, ClusterID string
	HeartbeatTimeout  time.Duration
	Logger            *slog.Logger
	// Dial connects to another node. It is nil on a standalone node.
	Dial func(ctx context.Context, node string) (net.Conn, error)
	// Lookup finds a running replica. Its error is sent to the remote node.
	Lookup func(shard uint32, replica string) (Replica, error)
	// OnNodeDown is called if a node closes its heartbeat connection and refuses new connections.
	// OnNodeSilent is called if a node sends no heartbeat for HeartbeatTimeout. Neither may block.
	OnNodeDown, OnNodeSilent func(node string)
}

// Host accepts the incoming connections of a node and exchanges heartbeats with other nodes.
type Host struct {
	cfg    Config
	start  time.Time // origin of heartbeat timestamps
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	handshakes, nodeConns *semaphore.Weighted

	mu      sync.Mutex // guards the maps and keeps goroutines from starting during Close
	senders map[string]*heartbeatSender
	dialers map[string]*dialer
	links   sync.Map // node ID to outgoing *link
}

// NewHost returns a Host, which the caller must close.
func NewHost(cfg Config) *Host {
	h := &Host{
		cfg:        cfg,
		start:      time.Now(),
		senders:    make(map[string]*heartbeatSender),
		dialers:    make(map[string]*dialer),
		handshakes: semaphore.NewWeighted(maxHandshakes),
		nodeConns:  semaphore.NewWeighted(maxAccepted),
	}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	return h
}

// Close aborts handshakes and heartbeats and waits for the host's goroutines.
func (h *Host) Close() {
	h.mu.Lock()
	h.cancel()
	h.mu.Unlock()
	h.wg.Wait()
}

func (c *Config) dial(ctx context.Context, node string) (net.Conn, error) {
	if c.Dial == nil {
		return nil, errStandalone
	}
	return c.Dial(ctx, node)
}

// Accept takes ownership of an incoming connection and returns after the handshake.
func (h *Host) Accept(conn net.Conn) {
	if err := h.accept(conn); err != nil {
		h.cfg.Logger.Debug("rejected a peer connection", "from", conn.RemoteAddr(), "error", err)
		_ = conn.Close()
	}
}

func (h *Host) accept(conn net.Conn) error {
	if !h.handshakes.TryAcquire(1) {
		return errTooManyConns
	}
	defer h.handshakes.Release(1)

	defer context.AfterFunc(h.ctx, func() { _ = conn.Close() })()
	if err := h.ctx.Err(); err != nil {
		return err
	}
	if err := conn.SetDeadline(time.Now().Add(Timeout)); err != nil {
		return err
	}

	req, err := readHandshake(conn)
	switch {
	case err != nil:
		return err
	case req.cluster != h.cfg.ClusterID:
		return rejectHandshake(conn, errors.New("the dialed node belongs to another cluster"))
	case h.cfg.Dial == nil:
		return rejectHandshake(conn, errStandalone)
	case req.purpose < ForRaft || req.purpose > forAppends:
		return rejectHandshake(conn,
			fmt.Errorf("the dialed node's software version does not support connection type %d", req.purpose))
	case req.purpose < forHeartbeats:
		return h.acceptForReplica(conn, req)
	case req.target != h.cfg.NodeID:
		return rejectHandshake(conn,
			errors.New("the node listening at the dialed address does not have the requested node ID"))
	}

	if err := acceptHandshake(conn); err != nil {
		return err
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.ctx.Err() != nil:
		return kv.ErrStopped
	case !h.nodeConns.TryAcquire(1):
		return errTooManyConns
	}

	h.wg.Go(func() {
		defer h.nodeConns.Release(1)
		if req.purpose == forAppends {
			h.serveLink(conn)
		} else if node := h.heartbeatLoop(conn); node != "" && h.refusesConnections(node) {
			h.cfg.OnNodeDown(node)
		}
	})
	return nil
}

func (h *Host) acceptForReplica(raw net.Conn, req handshake) error {
	replica, err := h.cfg.Lookup(req.shard, req.target)
	if err != nil {
		return rejectHandshake(raw, err)
	}

	conns := replica.Conns()
	conn, err := conns.track(raw, "")
	if err != nil {
		return err
	}
	if err := acceptHandshake(conn); err != nil {
		return errors.Join(err, conn.Close())
	}

	if req.purpose == ForRaft {
		select {
		case conns.incoming <- conn:
			return nil
		case <-conns.ctx.Done():
			return errors.Join(kv.ErrStopped, conn.Close())
		}
	}

	go func() {
		defer conn.Close() // Conns.Wait blocks until conn is closed.
		if req.purpose == ForProbes {
			h.serveProbes(conn, replica)
		} else {
			replica.ReceiveSnapshot(conn)
		}
	}()
	return nil
}

// interruptOnDone makes I/O on conn fail once ctx ends.
func interruptOnDone(ctx context.Context, conn net.Conn) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
}
