package replica

import (
	"testing"

	"github.com/lianadb/liana/graph/internal/view"
)

// A split starts a replica on every storage node at once, so that must not make a node unready.
func TestStartingReplicaBlocksReadinessUnlessItJoins(t *testing.T) {
	for joined, want := range map[bool]string{true: stateJoining, false: stateStarting} {
		r := &Replica{Views: new(view.Publisher), joined: joined}
		state, err := r.state()
		if state != want || (err == nil) != joined {
			t.Errorf("joined = %t: got %q and error %v, want %q", joined, state, err, want)
		}
	}
}
