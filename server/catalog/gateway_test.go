package catalog

import (
	"errors"
	"fmt"
	"testing"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

func TestOnlyGatewaysAreDeleted(t *testing.T) {
	gateway := NewRegisterNode(Node{ID: "g", Gateway: true, Level: 2})
	w := runEdits(t, sample(), []editCase{
		{edit: gateway},
		{edit: &catalogv1.DeleteGateway{Id: "g"}},
		{edit: &catalogv1.DeleteGateway{Id: "g"}, want: "="},
		{edit: gateway},
		{edit: &catalogv1.DeleteGateway{Id: "a"}, want: "has the storage role", is: ErrRejected},
		// An operator removed this gateway, so it must not return.
		{edit: &catalogv1.DeleteGateway{Id: "e"}, want: "="},
	})
	if _, err := w.apply(w.m.Version-1, &catalogv1.DeleteGateway{Id: "g"}); !errors.Is(err, ErrStale) {
		t.Errorf("deleting a gateway that has registered again: got %v, want ErrStale", err)
	}
}

func TestGatewayChurnDoesNotFillTheMap(t *testing.T) {
	w := newState(*sample())
	for i := range MaxNodes + 1 {
		id := fmt.Sprint("g", i)
		for _, e := range []Edit{
			NewRegisterNode(Node{ID: id, Gateway: true, Level: 2}), &catalogv1.DeleteGateway{Id: id},
		} {
			if _, err := w.apply(AnyVersion, e); err != nil {
				t.Fatal(err)
			}
		}
	}
	mustEqual(t, w.m.Nodes, sample().Nodes)
}

// A deletion must reach the stored rows and every older copy of the map.
func TestGatewayDeletionIsStoredAndReplicated(t *testing.T) {
	store := kvtest.NewMem(nil)
	defer store.Close()
	withoutGateways := sample()
	withoutGateways.Version = 1000
	w := newState(Map{})
	var copies []*Map
	for _, e := range []Edit{
		&catalogv1.FastForward{Map: sample().Proto()},
		NewRegisterNode(Node{ID: "g", Gateway: true, Level: 2}),
		NewRegisterNode(Node{ID: "h", Gateway: true, Level: 2}),
		&catalogv1.DeleteGateway{Id: "g"}, &catalogv1.SetReplication{Replicas: 5},
		&catalogv1.FastForward{Map: withoutGateways.Proto()},
	} {
		applyEncoded(t, w, e)
		b := store.NewBatch()
		if err := errors.Join(w.writeChanges(b), b.Commit(kv.Sync)); err != nil {
			t.Fatal(err)
		}
		b.Close()
		stored, err := load(store)
		if err != nil {
			t.Fatal(err)
		}
		mustEqual(t, stored, w.snapshot())
		if _, ok := e.(*catalogv1.FastForward); ok {
			copies = nil
		}
		for _, old := range copies {
			got, err := old.Advance(stored.Since(old.Version))
			if err != nil {
				t.Fatal(err)
			}
			mustEqual(t, got, stored)
		}
		copies = append(copies, stored)
	}
}
