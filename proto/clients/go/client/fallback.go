package client

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/resolver"
)

// fallbackDelay keeps calls in the client's region while it opens or replaces its connections.
const fallbackDelay = 500 * time.Millisecond

// fallbackKey is the key of the attribute that marks an endpoint from Config.FallbackAddrs.
type fallbackKey struct{}

func isFallback(c childState) bool { return c.Endpoint.Attributes.Value(fallbackKey{}) != nil }

// chooseRegion returns the nodes that may get calls, which are either the fallback nodes or the others. The caller
// must hold c.mu.
func (c *preferringConn) chooseRegion(all []childState) []childState {
	var own, fallback []childState
	for _, child := range all {
		if isFallback(child) {
			fallback = append(fallback, child)
		} else {
			own = append(own, child)
		}
	}

	if slices.ContainsFunc(own, isReady) {
		c.lostAt = time.Time{}
		return own
	}
	if c.lostAt.IsZero() {
		c.lostAt = time.Now()
		time.AfterFunc(fallbackDelay, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.publishLocked()
		})
	}

	isBetter := len(own) == 0 || slices.ContainsFunc(fallback, isReady)
	if isBetter && time.Since(c.lostAt) >= fallbackDelay {
		return fallback
	}
	return own
}

// combinedState returns the state of a balancer that has only the given nodes. Without any, calls wait.
func combinedState(children []childState) balancer.State {
	for _, state := range []connectivity.State{
		connectivity.Ready, connectivity.Connecting, connectivity.Idle, connectivity.TransientFailure,
	} {
		var pickers randomPicker
		for _, child := range children {
			if child.State.ConnectivityState == state {
				pickers = append(pickers, child.State.Picker)
			}
		}
		if len(pickers) > 0 {
			return balancer.State{ConnectivityState: state, Picker: pickers}
		}
	}

	return balancer.State{
		ConnectivityState: connectivity.Connecting,
		Picker:            base.NewErrPicker(balancer.ErrNoSubConnAvailable),
	}
}

type randomPicker []balancer.Picker

func (p randomPicker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	return p[rand.N(len(p))].Pick(info)
}

// fallbackResolver adds the fallback nodes to the results of a resolver. One channel thus monitors the sockets of
// all regions, and the answers of a fallback node show that the silent nodes are down.
type fallbackResolver struct {
	resolver.Builder
	addrs []string
}

func (r fallbackResolver) Build(
	target resolver.Target, cc resolver.ClientConn, opts resolver.BuildOptions,
) (resolver.Resolver, error) {
	results := &resolverResults{fallbackName: r.addrs[0]}
	own, err := r.Builder.Build(target, mergingConn{cc, results, &results.own}, opts)
	if err != nil {
		return nil, err
	}

	target.URL.Path = "/" + r.addrs[0]
	fallback, err := newResolver(r.addrs).Build(target, mergingConn{cc, results, &results.fallback}, opts)
	if err != nil {
		own.Close()
		return nil, err
	}

	return resolverPair{own, fallback}, nil
}

type resolverPair struct{ own, fallback resolver.Resolver }

func (p resolverPair) ResolveNow(opts resolver.ResolveNowOptions) {
	p.own.ResolveNow(opts)
	p.fallback.ResolveNow(opts)
}

func (p resolverPair) Close() {
	p.own.Close()
	p.fallback.Close()
}

// resolverResults holds the latest results of a resolverPair.
type resolverResults struct {
	fallbackName string // TLS verifies it for the addresses that have no name of their own

	mu            sync.Mutex
	own, fallback []resolver.Address
}

// endpoints returns the nodes of both results. A node that is in both is not a fallback node. The caller must
// hold r.mu.
func (r *resolverResults) endpoints() []resolver.Endpoint {
	var endpoints []resolver.Endpoint
	for _, addr := range r.own {
		endpoints = append(endpoints, resolver.Endpoint{Addresses: []resolver.Address{addr}})
	}

	for _, addr := range r.fallback {
		if slices.ContainsFunc(r.own, func(own resolver.Address) bool { return own.Addr == addr.Addr }) {
			continue
		}
		addr.ServerName = cmp.Or(addr.ServerName, r.fallbackName)
		endpoints = append(endpoints, resolver.Endpoint{
			Addresses:  []resolver.Address{addr},
			Attributes: attributes.New(fallbackKey{}, true),
		})
	}

	return endpoints
}

// mergingConn receives the results of one resolver of a resolverPair, and passes those of both to gRPC.
type mergingConn struct {
	resolver.ClientConn
	results *resolverResults
	addrs   *[]resolver.Address // a field of results
}

func (c mergingConn) UpdateState(s resolver.State) error {
	c.results.mu.Lock()
	defer c.results.mu.Unlock()

	*c.addrs = s.Addresses
	if err := c.ClientConn.UpdateState(resolver.State{Endpoints: c.results.endpoints()}); err != nil {
		return err
	}
	if len(s.Addresses) == 0 {
		return balancer.ErrBadResolverState // The error makes the resolver try again.
	}
	return nil
}
