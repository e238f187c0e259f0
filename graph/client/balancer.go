package client

import (
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/balancer/roundrobin"
	"google.golang.org/grpc/connectivity"
)

// gRPC's registry of balancers may be changed only during initialization.
func init() { balancer.Register(preferringBuilder{}) }

// preferredNode is the context key for the address to which a call should be sent.
type preferredNode struct{}

// preferringBuilder builds a round-robin balancer that sends a call to its preferredNode if that is ready.
type preferringBuilder struct{}

func (preferringBuilder) Name() string { return "liana_round_robin" }

func (preferringBuilder) Build(cc balancer.ClientConn, opts balancer.BuildOptions) balancer.Balancer {
	return balancer.Get(roundrobin.Name).Build(preferringConn{cc}, opts)
}

type preferringConn struct{ balancer.ClientConn }

func (c preferringConn) UpdateState(s balancer.State) {
	s.Picker = preferringPicker{s.Picker}
	c.ClientConn.UpdateState(s)
}

type preferringPicker struct{ roundRobin balancer.Picker }

func (p preferringPicker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	addr := info.Ctx.Value(preferredNode{})
	for _, c := range endpointsharding.ChildStatesFromPicker(p.roundRobin) {
		if c.State.ConnectivityState == connectivity.Ready && addr == c.Endpoint.Addresses[0].Addr {
			return c.State.Picker.Pick(info)
		}
	}
	return p.roundRobin.Pick(info)
}
