package state

import (
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/pebblekv"
)

func TestForecastRestores(t *testing.T) {
	const (
		stage, prepare, commit = codec.UploadOpStage, codec.UploadOpPrepare, codec.UploadOpCommit
		abort, release         = codec.UploadOpAbort, codec.UploadOpRelease
	)
	type ops = []codec.UploadOp
	id := graph.UploadID{Kind: graph.UploadRestore, ID: 5}
	prepared := graph.Upload{UploadID: id, Active: true, Phase: graph.UploadPrepared}
	committing := graph.Upload{UploadID: id, Active: true, Phase: graph.UploadCommitting, LastCommitted: id.ID}

	store, err := pebblekv.Open(t.TempDir(), pebblekv.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()

	for name, test := range map[string]struct {
		stored graph.Upload
		log    ops
		want   RestoreForecast
	}{
		"only stored":       {want: RestoreForecast{Committed: 1}},
		"only in the log":   {log: ops{stage, prepare, commit, commit, release}, want: RestoreForecast{Committed: 2}},
		"staged":            {log: ops{stage}, want: RestoreForecast{Committed: 1, Staged: true}},
		"abort wins a race": {log: ops{stage, prepare, abort, commit}, want: RestoreForecast{Committed: 1}},
		"prepared":          {stored: prepared, want: RestoreForecast{Committed: 1, Staged: true, Finishing: true}},
		"committing":        {committing, ops{commit, abort}, RestoreForecast{Committed: 2, Finishing: true}},
	} {
		rows := shardRows{store: store, shard: 3}
		stored := codec.UploadState{Upload: test.stored, Restore: codec.RestoreProgress{Epoch: 1}}
		b := rows.store.NewBatch()
		if err := b.Set(rows.key(codec.LocalRestore), stored.Encode()); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(b.Commit(kv.NoSync), b.Close()); err != nil {
			t.Fatal(err)
		}

		got, err := ForecastRestores(rows.store, rows.shard, func(visit func([]byte) error) error {
			for _, op := range test.log {
				cmd := codec.UploadCommand{Op: op, UploadID: id, Part: graph.UploadPart{Last: true}}
				if err := visit(cmd.Encode()); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil || got != test.want {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, test.want)
		}
	}
}
