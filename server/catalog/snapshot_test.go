package catalog

import (
	"bytes"
	"math/rand"
	"testing"

	"github.com/lianadb/liana/kv"
)

var _ kv.StateMachine = (*Machine)(nil)

// Installing a snapshot replaces all of the replica's own rows.
func TestASnapshotReplacesTheMap(t *testing.T) {
	h, own := newHistory(t, rand.New(rand.NewSource(1))), newHistory(t, rand.New(rand.NewSource(2)))
	for range 50 {
		h.step()
		own.step()
	}
	for h.machine.MapCache().Map().Version <= own.machine.MapCache().Map().Version {
		h.step()
	}
	parts := own.machine.Parts()
	rep, err := own.store.Replace(parts)
	if err != nil {
		t.Fatal(err)
	}
	defer rep.Close()
	forEachRow(t, h.store, func(k, v []byte) {
		if bytes.Compare(k, parts.Data.Lower) < 0 || bytes.Compare(k, parts.Data.Upper) >= 0 {
			t.Errorf("row %x is outside the catalog's span", k)
		}
		if err := rep.Set(k, v); err != nil {
			t.Fatal(err)
		}
	})
	if err := rep.Commit([]kv.Row{{Key: []byte{0xfe}, Value: []byte{1}}}); err != nil {
		t.Fatal(err)
	}
	if err := own.machine.Restore(); err != nil {
		t.Fatal(err)
	}
	own.machine.Publish(1)
	mustEqual(t, own.machine.MapCache().Map().Encode(), h.machine.MapCache().Map().Encode())
	own.step() // The replica must still accept edits.
}
