package peer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/internal/capacity"
)

const (
	// verdictLifetime is how long a verdict about a node lasts. The pool dials a refused node far more often.
	verdictLifetime = 10 * time.Second
	// surveyTimeout is how long a connection without an offer waits for verdicts about the members.
	surveyTimeout = time.Second
)

var errRefusesUnversioned = fmt.Errorf("%w: the connection may come from an incompatible node", graph.ErrUnreachable)

// compatibility records which nodes this one understands. The zero value is ready for use.
//
// Most nodes state their protocol versions in an offer. Those of feature level 1 are unversioned: they send none,
// and only some of their builds speak version 1. This node tests such a node before it uses a connection to it.
// The connections that such a node opens do not say whose they are, so all of them are refused while any node
// fails the test.
type compatibility struct {
	mu       sync.Mutex
	verdicts map[string]verdict // by address; omits the nodes that have made an acceptable offer
	// accepted is canceled to close the accepted connections that had no offer. It is nil if there are none.
	accepted      context.Context
	closeAccepted context.CancelFunc

	surveying  wait.Mutex
	surveyedAt time.Time
}

type verdict struct {
	refusal     error // nil if the node is compatible
	unversioned bool
	reachedAt   time.Time
}

// record notes the outcome of a dial.
func (c *compatibility) record(addr string, unversioned bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	refusal, refused := errors.AsType[incompatibleError](err)
	v := verdict{unversioned: unversioned, reachedAt: time.Now()}
	switch {
	case refused:
		v.refusal = refusal
	case err != nil && c.verdicts[addr].refusal != nil:
		return // A failure does not show that the node was replaced.
	case err != nil || !unversioned:
		delete(c.verdicts, addr)
		return
	}

	if c.verdicts == nil {
		c.verdicts = map[string]verdict{}
	}
	c.verdicts[addr] = v

	if refused && unversioned && c.accepted != nil {
		c.closeAccepted()
		c.accepted = nil
	}
}

// currentLocked returns the verdicts that have not expired.
func (c *compatibility) currentLocked() map[string]verdict {
	maps.DeleteFunc(c.verdicts, func(_ string, v verdict) bool { return time.Since(v.reachedAt) > verdictLifetime })
	return c.verdicts
}

// hasPassedTest reports whether the node at addr is known to be unversioned and compatible.
func (c *compatibility) hasPassedTest(addr string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	v, ok := c.currentLocked()[addr]
	return ok && v.refusal == nil
}

// acceptUnversioned admits a connection that has started without an offer. The result is closed if an unversioned
// node fails its test later.
func (c *compatibility) acceptUnversioned(conn net.Conn) (net.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, v := range c.currentLocked() { // any order: one match is enough
		if v.unversioned && v.refusal != nil {
			return nil, errRefusesUnversioned
		}
	}

	if c.accepted == nil {
		c.accepted, c.closeAccepted = context.WithCancel(context.Background())
	}
	return &routedConn{conn, closeOnDone(c.accepted, conn)}, nil
}

// Incompatible describes the nodes that this one has recently refused because it cannot understand them.
func (f *Fence) Incompatible() (descriptions []string) {
	c := &f.compatibility
	c.mu.Lock()
	defer c.mu.Unlock()

	verdicts := c.currentLocked()
	for _, addr := range slices.Sorted(maps.Keys(verdicts)) {
		if refusal := verdicts[addr].refusal; refusal != nil {
			descriptions = append(descriptions, fmt.Sprintf("refusing %s: %v", addr, refusal))
		}
	}
	return descriptions
}

// dialMember connects to the node at addr, unless this node cannot understand it.
func (p *Pool) dialMember(ctx context.Context, addr string) (net.Conn, error) {
	c := &p.cfg.Fence.compatibility
	if !c.hasPassedTest(addr) {
		conn, err := p.dialAndGreet(ctx, addr, true)
		if !errors.Is(err, errNoOffer) {
			c.record(addr, false, err)
			return conn, err
		}

		err = p.testLookups(ctx, addr)
		c.record(addr, true, err)
		if err != nil {
			return nil, err
		}
	}

	conn, err := p.dialAndGreet(ctx, addr, false)
	if err != nil {
		c.record(addr, true, err) // The node may come back with another build.
	}
	return conn, err
}

// testLookups returns an incompatibleError if an unversioned node cannot decode a lookup of protocol version 1. The
// builds that cannot also differ in their Raft probes and in the effect of some commands.
func (p *Pool) testLookups(ctx context.Context, addr string) error {
	// A direct dial returns the errors of the fence, which gRPC would turn into text.
	conn, err := p.dialAndGreet(ctx, addr, false)
	if err != nil {
		return err
	}
	defer conn.Close()

	client, err := clientConn(addr, addr, func(context.Context, string) (net.Conn, error) { return conn, nil })
	if err != nil {
		return err
	}
	defer client.Close()

	// The lookup has no kind, so a node that can decode it rejects it for that reason, and reads nothing.
	_, err = peerv1.NewCallsClient(client).Call(ctx, &peerv1.Request{
		Class: peerv1.Request_READ,
		Body:  &peerv1.Request_Lookup{Lookup: lookupsToProto(make([]graph.Lookup, 1))},
	})
	err = fromStatus(addr, err, false, false)

	if invalid, ok := errors.AsType[*graph.InvalidError](err); ok && invalid.Limit == wellFormedLookups {
		return incompatibleError("it predates version 1 of the peer protocol")
	}
	if errors.Is(err, graph.ErrUnreachable) || errors.Is(err, capacity.ErrExhausted) {
		return err // The node has not tried to decode the lookup.
	}
	return nil
}

// survey dials all members, unless it has done so recently. A node that has just started would otherwise follow an
// incompatible leader until it happened to dial that node.
func (p *Pool) survey(ctx context.Context) {
	if p.cfg.Members == nil {
		return
	}

	c := &p.cfg.Fence.compatibility
	c.surveying.Lock()
	defer c.surveying.Unlock()
	if time.Since(c.surveyedAt) < verdictLifetime {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()

	var dials sync.WaitGroup
	for _, addr := range p.cfg.Members() {
		dials.Go(func() {
			if conn, err := p.dialAddr(ctx, addr); err == nil {
				_ = conn.Close()
			}
		})
	}
	dials.Wait()
	c.surveyedAt = time.Now()
}
