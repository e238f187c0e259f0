package datadir

import (
	"errors"
	"reflect"
	"testing"

	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

func TestEpochStateIsSaved(t *testing.T) {
	first, second := epoch.Epoch{Number: 1, ID: 7}, epoch.Epoch{Number: 2, ID: 3}
	path := t.TempDir()
	for state, wantErr := range map[EpochState]error{
		{Epoch: first}:                       nil,
		{Epoch: first, Recovering: true}:     ErrRecoveryUnfinished,
		{Epoch: first, SupersededBy: second}: ErrSuperseded,
	} {
		d := mustOpen(t, path, Options{})
		want := d.Identity()
		want.EpochState = state
		if err := d.SaveEpochState(state); err != nil {
			t.Fatal(err)
		}
		mustClose(t, d)

		d = mustOpen(t, path, Options{})
		if got := d.Identity(); !reflect.DeepEqual(got, want) || !errors.Is(got.Check(), wantErr) {
			t.Errorf("got %+v with the error %v, want %+v with %v", got.EpochState, got.Check(), state, wantErr)
		}
		mustClose(t, d)
	}
}

func TestGoldenEpochState(t *testing.T) {
	id := Identity{Created: identityTime}
	id.EpochState = EpochState{
		Epoch:        epoch.Epoch{Number: 1, ID: 7},
		Recovering:   true,
		SupersededBy: epoch.Epoch{Number: 2, ID: 3},
	}
	text, err := id.encode()
	if err != nil {
		t.Fatal(err)
	}
	goldentest.Check(t, "LIANA.v11.epoch", text)
}
