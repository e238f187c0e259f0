package transport

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net"
	"sync"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

const (
	probeBytes  = 8
	statusBytes = 48
	// redialDelay is how long to wait before reconnecting after a failed status request (probe).
	// Probes made during the wait fail immediately.
	redialDelay = 50 * time.Millisecond
)

// Status is a replica's response to a probe.
type Status struct {
	Term         uint64 // current Raft term
	OpenTerm     uint64 // term in which the replica leads and accepts proposals, or 0
	AppliedIndex uint64
	LastIndex    uint64
	DiskDelay    time.Duration // how long writes take on the replica's disk

	// The remaining fields are not sent by the replica. The local Prober fills them in.
	Replica string
	Err     error
}

func (s Status) encode(seq uint64) []byte {
	b := make([]byte, 0, statusBytes)
	for _, v := range []uint64{seq, s.Term, s.OpenTerm, s.AppliedIndex, s.LastIndex, uint64(s.DiskDelay)} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

func (s *Status) decode(b [statusBytes]byte) (seq uint64) {
	d := wire.Decoder{Rest: b[:]}
	seq = d.Fixed64()
	s.Term, s.OpenTerm, s.AppliedIndex, s.LastIndex = d.Fixed64(), d.Fixed64(), d.Fixed64(), d.Fixed64()
	s.DiskDelay = time.Duration(d.Fixed64())
	return seq
}

func (h *Host) serveProbes(conn net.Conn, replica Replica) {
	var req [probeBytes]byte
	for {
		if _, err := io.ReadFull(conn, req[:]); err != nil {
			return
		}
		if _, err := conn.Write(replica.Status().encode(binary.BigEndian.Uint64(req[:]))); err != nil {
			return
		}
	}
}

// Prober requests the status of other replicas of a shard.
type Prober struct {
	cfg probeConfig
	wg  sync.WaitGroup

	mu      sync.Mutex
	clients map[string]*probeClient // nil after Close
}

type probeConfig struct {
	dial    func(ctx context.Context, replica string, purpose Purpose) (net.Conn, error)
	timeout time.Duration
}

// NewProber returns a Prober whose requests time out after two heartbeat timeouts.
func NewProber(c *Conns) *Prober {
	return &Prober{
		cfg:     probeConfig{c.Dial, 2 * c.host.cfg.HeartbeatTimeout},
		clients: map[string]*probeClient{},
	}
}

// Probe requests the status of each replica without blocking. The returned channel yields one status or
// error per replica. Every status is read after Probe was called, which linearizable reads depend on.
func (p *Prober) Probe(replicas []string) <-chan Status {
	results := make(chan Status, len(replicas))
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, replica := range replicas {
		if p.clients == nil {
			results <- Status{Replica: replica, Err: kv.ErrStopped}
			continue
		}
		if p.clients[replica] == nil {
			ctx, cancel := context.WithCancel(context.Background())
			c := &probeClient{cfg: p.cfg, replica: replica, cancel: cancel, waiters: newMailbox[chan<- Status]()}
			p.clients[replica] = c
			p.wg.Go(func() { c.run(ctx) })
		}
		p.clients[replica].waiters.put(results)
	}
	return results
}

// Disconnect releases the goroutines and connections for the matching replicas.
func (p *Prober) Disconnect(match func(replica string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for replica, c := range p.clients {
		if match(replica) {
			c.cancel()
			delete(p.clients, replica)
		}
	}
}

// Close fails pending and future probes and waits for the prober's goroutines.
func (p *Prober) Close() {
	p.mu.Lock()
	for _, c := range p.clients {
		c.cancel()
	}
	p.clients = nil
	p.mu.Unlock()
	p.wg.Wait()
}

// probeClient sends status requests to one replica, one at a time. Callers that arrive while a
// request is in flight all receive the result of the next request.
type probeClient struct {
	cfg     probeConfig
	replica string
	cancel  context.CancelFunc
	waiters *mailbox[chan<- Status]

	// These fields are owned by the run goroutine.
	conn     net.Conn
	seq      uint64
	redialAt time.Time
	lastErr  error
}

func (c *probeClient) run(ctx context.Context) {
	defer c.closeConn()
	for running := true; running; {
		running = c.waiters.wait(ctx)
		waiters := c.waiters.take(math.MaxInt)
		status := Status{Err: kv.ErrStopped}
		if running && len(waiters) > 0 {
			status = c.probe(ctx)
		}
		status.Replica = c.replica
		for _, w := range waiters {
			w <- status
		}
	}
}

// probe requests the replica's status. If a reused connection fails, it retries once on a new one.
func (c *probeClient) probe(ctx context.Context) Status {
	if time.Now().Before(c.redialAt) {
		return Status{Err: c.lastErr}
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.timeout)
	defer cancel()
	for {
		reused := c.conn != nil
		status, err := c.roundTrip(ctx)
		if err == nil {
			return status
		}
		c.closeConn()
		if !reused || ctx.Err() != nil {
			c.lastErr, c.redialAt = fmt.Errorf("probe %s: %w", c.replica, err), time.Now().Add(redialDelay)
			return Status{Err: c.lastErr}
		}
	}
}

func (c *probeClient) roundTrip(ctx context.Context) (s Status, err error) {
	if c.conn == nil {
		if c.conn, err = c.cfg.dial(ctx, c.replica, ForProbes); err != nil {
			return s, err
		}
	}
	defer interruptOnDone(ctx, c.conn)()

	c.seq++
	var b [statusBytes]byte
	if _, err := c.conn.Write(binary.BigEndian.AppendUint64(b[:0], c.seq)); err != nil {
		return s, err
	}

	if _, err := io.ReadFull(c.conn, b[:]); err != nil {
		return s, err
	}
	seq := s.decode(b)
	if seq != c.seq {
		return s, fmt.Errorf("response has sequence number %d, expected %d", seq, c.seq)
	}

	return s, nil
}

func (c *probeClient) closeConn() {
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}
