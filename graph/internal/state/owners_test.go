package state_test

import (
	"reflect"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
)

// A replica that joins knows nothing yet, and takes the rows of its shard when it is sent
// the state: those of its vertices too.
func TestANewReplicaHasRoomForTheState(t *testing.T) {
	full := graphtest.NewMachine(t, 1, 2)
	defer full.Close()
	fresh, err := state.Open(state.Config{ID: 1, Store: kv.NewMem(graph.Merger())}, pagecache.New(1<<20))
	graphtest.Must(t, err)
	defer fresh.Close()
	if got, err := fresh.PartsToReplace(full.Parts()); err != nil || !reflect.DeepEqual(got, full.Parts()) {
		t.Errorf("a new replica has room for %x, %v, its shard is %x", got, err, full.Parts())
	}
}
