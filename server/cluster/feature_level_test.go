package cluster

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/graph"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/proto/clocktest"
	"github.com/lianadb/liana/server/catalog"
)

func TestFeatureLevelPassesBetweenMapAndShards(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		maps := catalog.NewMapCache(&catalog.Map{Version: 1, Level: 2})
		shards := graph.NewMetadata(nil, nil, time.Now)
		proposed := make(chan uint32, 10)
		edit := func(_ context.Context, _ uint64, e catalog.Edit) error {
			proposed <- e.(*catalogv1.RaiseLevel).GetLevel()
			return nil
		}
		go syncFeatureLevel(t.Context(), maps, shards, edit, slog.New(slog.DiscardHandler))
		synctest.Wait()
		if got := shards.FeatureLevel(); got != 2 || len(proposed) > 0 {
			t.Fatalf("got level %d and %d edits, want level 2 and none", got, len(proposed))
		}

		shards.ObserveFeatureLevel(3) // A shard has kept a level that the recovered catalog has lost.
		select {
		case level := <-proposed:
			if level != 3 {
				t.Errorf("proposed level %d, want 3", level)
			}
		case <-time.After(time.Minute):
			t.Error("the shard's level was not proposed to the catalog")
		}
	})
}
