package client

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/balancer/roundrobin"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/status"
)

// gRPC's registry of balancers may be changed only during initialization.
func init() { balancer.Register(preferringBuilder{}) }

// preferredNode is the context key for the address to which a call should be sent.
type preferredNode struct{}

// requiredNode is like preferredNode, but the call fails if that node is not ready.
type requiredNode struct{}

var errNodeNotReady = status.Error(codes.Unavailable, "the node is not ready")

// preferringBuilder builds a round-robin balancer that sends a call to its preferredNode if that is ready.
// The balancer also reports the ready nodes to the nodeSet that it gets from a nodeSetResolver.
type preferringBuilder struct{}

func (preferringBuilder) Name() string { return "liana_round_robin" }

func (preferringBuilder) Build(cc balancer.ClientConn, opts balancer.BuildOptions) balancer.Balancer {
	conn := &preferringConn{ClientConn: cc}
	return preferringBalancer{balancer.Get(roundrobin.Name).Build(conn, opts), conn}
}

type preferringBalancer struct {
	balancer.Balancer
	conn *preferringConn
}

func (b preferringBalancer) UpdateClientConnState(s balancer.ClientConnState) error {
	if nodes, ok := s.ResolverState.Attributes.Value(nodeSetKey{}).(*nodeSet); ok {
		b.conn.nodes.Store(nodes)
	}
	return b.Balancer.UpdateClientConnState(s)
}

func (b preferringBalancer) Close() {
	b.Balancer.Close()
	b.conn.report(nil)
}

type preferringConn struct {
	balancer.ClientConn
	nodes atomic.Pointer[nodeSet]
}

func (c *preferringConn) UpdateState(s balancer.State) {
	var ready []string
	for _, child := range endpointsharding.ChildStatesFromPicker(s.Picker) {
		if child.State.ConnectivityState == connectivity.Ready {
			ready = append(ready, child.Endpoint.Addresses[0].Addr)
		}
	}
	// Install the picker first. The old one would send a new node's stream to another node.
	s.Picker = preferringPicker{s.Picker}
	c.ClientConn.UpdateState(s)
	c.report(ready)
}

func (c *preferringConn) report(ready []string) {
	if nodes := c.nodes.Load(); nodes != nil {
		nodes.setReady(ready)
	}
}

func (c *preferringConn) NewSubConn(
	addrs []resolver.Address, opts balancer.NewSubConnOptions,
) (balancer.SubConn, error) {
	s := &subConn{}
	listener := opts.StateListener
	opts.StateListener = func(state balancer.SubConnState) {
		s.nextUpdate()
		listener(state)
	}
	var err error
	//lint:ignore SA1019 Only passing several addresses is deprecated, and the caller passes one.
	s.SubConn, err = c.ClientConn.NewSubConn(addrs, opts)
	return s, err
}

// healthTimeout is how long a new connection waits for its first health status.
const healthTimeout = 250 * time.Millisecond

// A subConn counts as ready while its first health status is overdue. A proxy may send gRPC's health watch to
// a paused node, which would block all calls although the other nodes can serve them.
type subConn struct {
	balancer.SubConn

	mu      sync.Mutex
	updates int // of the connection's state and its health
}

// nextUpdate cancels the timeout of the previous update, and returns the number of the new one.
func (s *subConn) nextUpdate() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.updates++
	return s.updates
}

func (s *subConn) RegisterHealthListener(listener func(balancer.SubConnState)) {
	s.SubConn.RegisterHealthListener(func(state balancer.SubConnState) {
		update := s.nextUpdate()
		listener(state)
		if state.ConnectivityState != connectivity.Connecting {
			return
		}
		time.AfterFunc(healthTimeout, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.updates == update {
				listener(balancer.SubConnState{ConnectivityState: connectivity.Ready})
			}
		})
	})
}

type preferringPicker struct{ roundRobin balancer.Picker }

func (p preferringPicker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	result, err := p.pick(info)
	if s, ok := result.SubConn.(*subConn); ok {
		result.SubConn = s.SubConn // gRPC accepts only its own type.
	}
	return result, err
}

func (p preferringPicker) pick(info balancer.PickInfo) (balancer.PickResult, error) {
	required := info.Ctx.Value(requiredNode{})
	addr := cmp.Or(required, info.Ctx.Value(preferredNode{}))
	for _, c := range endpointsharding.ChildStatesFromPicker(p.roundRobin) {
		if c.State.ConnectivityState == connectivity.Ready && addr == c.Endpoint.Addresses[0].Addr {
			return c.State.Picker.Pick(info)
		}
	}
	if required != nil {
		return balancer.PickResult{}, errNodeNotReady
	}
	return p.roundRobin.Pick(info)
}

// nodeSetKey is the key of the resolver attribute that holds a *nodeSet.
type nodeSetKey struct{}

// nodeSetResolver adds a nodeSet to the results of a resolver. gRPC builds balancers from a global registry,
// so a channel cannot pass the set to its balancer directly.
type nodeSetResolver struct {
	resolver.Builder
	nodes *nodeSet
}

func (r nodeSetResolver) Build(
	target resolver.Target, cc resolver.ClientConn, opts resolver.BuildOptions,
) (resolver.Resolver, error) {
	return r.Builder.Build(target, nodeSetConn{cc, r.nodes}, opts)
}

type nodeSetConn struct {
	resolver.ClientConn
	nodes *nodeSet
}

func (c nodeSetConn) UpdateState(s resolver.State) error {
	s.Attributes = s.Attributes.WithValue(nodeSetKey{}, c.nodes)
	return c.ClientConn.UpdateState(s)
}
