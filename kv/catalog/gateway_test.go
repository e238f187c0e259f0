package catalog

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/lianadb/liana/kv"
)

func TestOnlyGatewaysAreDeleted(t *testing.T) {
	gateway := RegisterNode{ID: "g", Gateway: true, Level: 2}
	w := runEdits(t, sample(), []editCase{
		{edit: gateway},
		{edit: DeleteGateway{ID: "g"}},
		{edit: DeleteGateway{ID: "g"}, want: "="},
		{edit: gateway},
		{edit: DeleteGateway{ID: "a"}, want: "has the storage role", is: ErrRejected},
		{edit: DeleteGateway{ID: "e"}, want: "="}, // An operator removed this gateway, so it must not return.
	})
	if _, err := w.apply(w.m.Version-1, DeleteGateway{ID: "g"}); !errors.Is(err, ErrStale) {
		t.Errorf("deleting a gateway that has registered again: got %v, want ErrStale", err)
	}
}

func TestGatewayChurnDoesNotFillTheMap(t *testing.T) {
	w := newState(*sample())
	for i := range MaxNodes + 1 {
		id := fmt.Sprint("g", i)
		for _, e := range []Edit{RegisterNode{ID: id, Gateway: true, Level: 2}, DeleteGateway{ID: id}} {
			if _, err := w.apply(AnyVersion, e); err != nil {
				t.Fatal(err)
			}
		}
	}
	mustEqual(t, w.m.Nodes, sample().Nodes)
}

// A deletion must reach the stored rows and every older copy of the map.
func TestGatewayDeletionIsStoredAndReplicated(t *testing.T) {
	store := kv.NewMem(nil)
	defer store.Close()
	withoutGateways := sample()
	withoutGateways.Version = 1000
	w := newState(Map{})
	var copies []*Map
	for _, e := range []Edit{
		FastForward{Map: sample()},
		RegisterNode{ID: "g", Gateway: true, Level: 2}, RegisterNode{ID: "h", Gateway: true, Level: 2},
		DeleteGateway{ID: "g"}, SetReplication{Replicas: 5},
		FastForward{Map: withoutGateways},
	} {
		applyEncoded(t, w, e)
		b := store.NewBatch()
		if err := errors.Join(w.writeDirty(b), b.Commit(kv.Sync)); err != nil {
			t.Fatal(err)
		}
		b.Close()
		stored, err := load(store)
		if err != nil {
			t.Fatal(err)
		}
		mustEqual(t, stored, w.snapshot())
		if e.kind() == kindFastForward {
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

func TestGoldenDeleteGatewayFormat(t *testing.T) {
	m, edit := sample(), DeleteGateway{ID: "g"}
	m.DeletionVersion = 840
	mustBeGolden(t, "deletegateway.v2", slices.Concat(m.Since(850).Encode(), mustCommand(t, 5, edit)))
	if RequiredLevel(edit) <= recordBackupLevel {
		t.Error("DeleteGateway may be proposed to nodes that cannot decode it")
	}
}
