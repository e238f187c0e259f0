package health

import "testing"

func TestIncompatiblePeerMakesTheClusterUnhealthy(t *testing.T) {
	r := Evaluate(Node{ID: "a", IncompatiblePeers: []string{"refusing b:7403"}}, &Cluster{Unreachable: []string{"b"}})
	if r.State() != Unhealthy || r.Problems[0].Condition != IncompatiblePeer {
		t.Errorf("got the state %v with %+v, want incompatible_peer first", r.State(), r.Problems)
	}
}
