package replica

import (
	"maps"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/kvtest"
)

func TestKnownShardsIncludeThoseOfUnappliedCommands(t *testing.T) {
	store := kvtest.NewMem(graph.Merger())
	graphtest.OpenInitialized(t, store, 0, 2).Close()

	owners := graph.InitialOwners(2).Merge([]graph.ShardDescriptor{
		{Shard: 1, First: 2048, Last: 2999, Version: 1},
		{Shard: 2, First: 3000, Last: graph.NumSlots - 1, Version: 1},
	})
	log := [][]byte{codec.EncodeSetOwners(owners), {codec.CmdExpire}, codec.Split{Child: 3, At: 1000}.Encode()}

	for n, want := range map[int]map[uint32]graph.Slot{
		0: {0: 0, 1: 2048},
		2: {0: 0, 1: 2048, 2: 3000},
		3: {0: 0, 1: 2048, 2: 3000, 3: 1000},
	} {
		got, err := KnownShards(store, 0, func(visit func([]byte) error) error {
			for _, cmd := range log[:n] {
				graphtest.Must(t, visit(cmd))
			}
			return nil
		})
		if err != nil || !maps.Equal(got, want) {
			t.Errorf("with %d unapplied commands: got %v, %v; want %v", n, got, err, want)
		}
	}
}
