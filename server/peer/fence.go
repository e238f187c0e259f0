package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/wire"
)

const (
	// greetingMagic starts a greeting. Its first byte differs from those of the other protocols on the port,
	// and its last byte is the version of the format.
	greetingMagic = "\xf5LianaEpoch\x01"
	// conflictMemory is how long Fence.Conflict reports an epoch after the last contact with it.
	conflictMemory = time.Minute
)

var errNotMember = fmt.Errorf("%w: this node has not joined a cluster yet", graph.ErrUnreachable)

// A Fence keeps the nodes of different epochs apart. Both ends of a connection state their cluster and epoch
// before any protocol starts, and close it if they are in different epochs of one cluster. The epoch of a
// running node never changes, so this covers every Raft message and every call. It also covers a relayed
// connection, because both of its halves are checked.
//
// Only the response to this node's own greeting can supersede it, and only with a plausible epoch. Anyone may
// connect to the port, but a node dials only the members of its cluster. It polls all of them, so it does not
// depend on their greetings.
//
// A Fence also keeps out the nodes whose protocol this one cannot understand. See [Fence.Incompatible].
//
// A Fence admits the nodes of other clusters, whose epochs mean nothing here. Each protocol rejects them
// with its own error. A client that belongs to no cluster, such as a node that wants to join, sends no greeting.
//
// The zero value is the Fence of such a client. A Fence is safe for concurrent use.
type Fence struct {
	mu           sync.Mutex
	own          greeting
	onSuperseded func(later epoch.Epoch)
	conflict     epoch.Epoch
	conflictSeen time.Time

	compatibility compatibility
}

// Enter sets the cluster and the epoch of this node. onSuperseded is called each time that this node dials
// one of a later epoch, possibly concurrently.
func (f *Fence) Enter(clusterID string, e epoch.Epoch, onSuperseded func(later epoch.Epoch)) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.own = greeting{clusterID, e}
	f.onSuperseded = onSuperseded
}

// Conflict returns the epoch of an independent recovery that this node has recently met, or zero.
func (f *Fence) Conflict() epoch.Epoch {
	f.mu.Lock()
	defer f.mu.Unlock()

	if time.Since(f.conflictSeen) > conflictMemory {
		return epoch.Epoch{}
	}
	return f.conflict
}

// greeting returns the greeting of this node, and whether it has one. f may be nil.
func (f *Fence) greeting() (greeting, bool) {
	if f == nil {
		return greeting{}, false
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	return f.own, f.own.clusterID != ""
}

// greet exchanges greetings on a connection that this member has dialed. It closes conn if it fails.
func (f *Fence) greet(ctx context.Context, conn net.Conn, withOffer bool) error {
	stop := closeOnDone(ctx, conn)
	err := f.exchange(conn, withOffer)
	if !stop() {
		return ctx.Err()
	}
	if err != nil {
		_ = conn.Close()
	}

	if e, ok := errors.AsType[*epochError](err); ok && epoch.CanFollow(e.own.Number, e.other.Number) {
		f.mu.Lock()
		onSuperseded := f.onSuperseded
		f.mu.Unlock()
		onSuperseded(e.other)
	}
	return err
}

// exchange sends the offer and the greeting together, so that they take one round trip, and checks the responses.
func (f *Fence) exchange(conn net.Conn, withOffer bool) error {
	own, _ := f.greeting()
	message := own.encode()
	if withOffer {
		message = append(ownOffer().encode(), message...)
	}
	if _, err := conn.Write(message); err != nil {
		return err
	}

	if withOffer {
		other, err := readOffer(conn)
		if err != nil {
			return err
		}
		if err := other.check(); err != nil {
			return err
		}
	}
	return f.admit(own, conn, nil)
}

// answer exchanges greetings on an accepted connection. It responds to any epoch, because that is how a node
// that was left behind learns of a recovery.
func (f *Fence) answer(conn net.Conn) error {
	own, ok := f.greeting()
	if !ok {
		return errNotMember
	}

	return f.admit(own, conn, func() error {
		_, err := conn.Write(own.encode())
		return err
	})
}

// admit reads the other node's greeting, calls respond unless it is nil, and compares the epochs.
func (f *Fence) admit(own greeting, r io.Reader, respond func() error) error {
	other, err := readGreeting(r)
	if err == nil && respond != nil {
		err = respond()
	}
	if err != nil {
		return fmt.Errorf("exchange epochs: %w", err)
	}
	if other.clusterID != own.clusterID || other.epoch == own.epoch {
		return nil
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if other.epoch.Conflicts(own.epoch) {
		f.conflict = other.epoch
		f.conflictSeen = time.Now()
	}
	return &epochError{own: own.epoch, other: other.epoch}
}

// epochError rejects a connection. Nothing has been sent on it, so the error matches graph.ErrUnreachable.
type epochError struct{ own, other epoch.Epoch }

func (e *epochError) Error() string {
	return fmt.Sprintf("the node is in epoch %v, but this node is in epoch %v", e.other, e.own)
}

func (e *epochError) Unwrap() error { return graph.ErrUnreachable }

type greeting struct {
	clusterID string
	epoch     epoch.Epoch
}

func (g greeting) encode() []byte {
	b := wire.AppendShortString([]byte(greetingMagic), g.clusterID)
	return wire.AppendShortString(b, g.epoch.String())
}

func readGreeting(r io.Reader) (g greeting, err error) {
	magic := make([]byte, len(greetingMagic))
	if _, err := io.ReadFull(r, magic); err != nil {
		return g, err
	}
	if string(magic) != greetingMagic {
		return g, errNotPeerPort
	}

	if g.clusterID, err = wire.ReadShortString(r); err != nil {
		return g, err
	}
	text, err := wire.ReadShortString(r)
	if err != nil {
		return g, err
	}
	g.epoch, err = epoch.Parse(text)
	return g, err
}

// SetFence makes the server answer greetings. It must be called before Serve or ServeWaiting. Without a
// Fence, the server accepts only the connections that have no greeting.
func (p *Server) SetFence(f *Fence) { p.fence = f }

// passFence answers the offer and the greeting of an accepted connection, if it has them. It returns the connection
// with which the client's protocol starts.
func (p *Server) passFence(conn net.Conn) (*peekedConn, error) {
	peeked, err := peek(conn)
	if err != nil {
		return peeked, err
	}
	hasOffer := peeked.peeked[0] == offerMagic[0]
	if !hasOffer && peeked.peeked[0] != greetingMagic[0] {
		return peeked, nil
	}

	_ = conn.SetDeadline(time.Now().Add(firstByteTimeout))
	if hasOffer {
		if err := answerOffer(peeked); err != nil {
			return nil, err
		}
	}
	if err := p.fence.answer(peeked); err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Time{})

	if hasOffer {
		return peek(conn)
	}
	return p.admitUnversioned(conn)
}

// admitUnversioned continues passFence for a member that has sent no offer.
func (p *Server) admitUnversioned(conn net.Conn) (*peekedConn, error) {
	if s := p.services.Load(); s != nil && s.Pool != nil {
		s.Pool.survey(p.running)
	}

	conn, err := p.fence.compatibility.acceptUnversioned(conn)
	if err != nil {
		return nil, err
	}
	peeked, err := peek(conn)
	if err != nil {
		_ = conn.Close()
	}
	return peeked, err
}

// dialAddr connects to a peer port, and passes the fence. All connections of a pool start here.
func (p *Pool) dialAddr(ctx context.Context, addr string) (net.Conn, error) {
	if _, isMember := p.cfg.Fence.greeting(); isMember {
		return p.dialMember(ctx, addr)
	}
	return dialer{p.cfg.Dial, p.cfg.TLS}.dial(ctx, addr)
}

func (p *Pool) dialAndGreet(ctx context.Context, addr string, withOffer bool) (net.Conn, error) {
	conn, err := dialer{p.cfg.Dial, p.cfg.TLS}.dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	if err := p.cfg.Fence.greet(ctx, conn, withOffer); err != nil {
		return nil, err
	}
	return conn, nil
}

// DialClient is like the function DialClient, but the client reaches only the nodes that pass the pool's Fence.
func (p *Pool) DialClient(addr string) (*Client, error) { return connectClient(addr, addr, p.dialAddr) }
