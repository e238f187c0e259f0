package tiers

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// recordingStorage records the kinds of the lookups in each call to storage.
type recordingStorage struct {
	*Storage
	calls [][]graph.LookupKind
}

func (s *recordingStorage) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	var kinds []graph.LookupKind
	for _, q := range qs {
		kinds = append(kinds, q.Kind)
	}
	s.calls = append(s.calls, kinds)
	return s.Storage.Lookup(ctx, ro, qs, w, results)
}

func TestLabelReadsJoinTheOtherMisses(t *testing.T) {
	schema, err := graph.ParseSchema(
		[]byte("{vertices: [{name: user}], edges: [{name: rate, from: user, to: user, labels: one}]}"))
	must(t, err)
	router := storetest.NewNode(t, true, func(c *store.Config) { c.Schema = schema }).Router()
	storage := &recordingStorage{Storage: NewStorage(router)}
	follower := cache.NewLogFollower(storage, time.Hour, 0)
	r := NewReader(router, cache.NewReader(storage, stalestTier{storage, map[cache.Key]cache.Entry{}}, follower))
	def, _ := schema.EdgeType("rate")
	out, in := def.ForwardList(1), def.InverseList(2)
	qs := []graph.Lookup{
		{Kind: graph.LookupCount, List: in}, {Kind: graph.LookupNewest, List: in, Limit: 3},
		{Kind: graph.LookupCount, List: in, Key: "up"}, {Kind: graph.LookupNewest, List: in, Key: "up", Limit: 3},
		{Kind: graph.LookupTopLabels, List: in, Limit: 1}, {Kind: graph.LookupEdge, List: out, Neighbor: 2},
	}

	// The last label is too long for a cached list, but it is still counted.
	for _, labels := range [][]string{nil, {"up"}, {"down"}, {strings.Repeat("x", graph.MaxLabelBytes)}} {
		props := edgelist.Attributes{Labels: labels}.Encode()
		var wantCalls [][]graph.LookupKind
		if len(props) > graph.MaxFillProps {
			wantCalls = [][]graph.LookupKind{{graph.LookupNewest, graph.LookupEdge}}
		}

		_, token, err := r.Mutate(t.Context(),
			[]graph.Mutation{{Op: graph.OpUpsert, Type: def.ID, Src: 1, Dst: 2, Props: props}}, graph.WaitBoth)
		must(t, err)
		ro, got, want := graph.ReadOptions{Token: token}, make([]graph.LookupResult, 6), make([]graph.LookupResult, 6)
		wantToken, err := router.Lookup(t.Context(), ro, qs, graph.AllTime(), want)
		must(t, err)
		for range 2 { // The first read makes the follower track the slots.
			must(t, follower.PollOnce(t.Context()))
			storage.calls = nil
			token, err = r.Lookup(t.Context(), ro, qs, graph.AllTime(), got)
			must(t, err)
			if !reflect.DeepEqual(got, want) || !slices.Equal(got[5].Props, props) {
				t.Errorf("labels %q: got %v, want %v", labels, got, want)
			}
			if slot := graph.SlotOf(in.Vertex); token.Position(slot) < wantToken.Position(slot) {
				t.Errorf("labels %q: the token %v does not cover %v", labels, token, wantToken)
			}
		}
		if !reflect.DeepEqual(storage.calls, wantCalls) {
			t.Errorf("labels %q: got the storage calls %v, want only %v", labels, storage.calls, wantCalls)
		}
	}
}
