package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// RestoreForecast describes the restores of a stopped replica once it has applied its log.
type RestoreForecast struct {
	// Committed counts the restores that the replica has committed or has begun to commit.
	Committed uint64 `json:"committed,omitempty"`
	// Staged is true if the replica has all parts of a further restore.
	Staged bool `json:"staged,omitempty"`
	// Finishing is true if the replica has prepared or committed a restore, and has not been released from it. The
	// shard of slot 0 then completes that restore on all shards.
	Finishing bool `json:"finishing,omitempty"`
}

// ForecastRestores returns the forecast for a shard in the store of a stopped node. forEachUnapplied must visit the
// commands that the stored state lacks, in order. ForecastRestores changes nothing.
func ForecastRestores(
	store kv.Store, shard uint32, forEachUnapplied func(visit func(cmd []byte) error) error,
) (RestoreForecast, error) {
	r := restoreState{upload: upload{rows: shardRows{store: store, shard: shard}}}
	if err := r.load(); err != nil {
		return RestoreForecast{}, err
	}

	f := RestoreForecast{
		Committed: uint64(r.epoch()),
		Staged:    r.Active && (r.Phase == graph.UploadStaged || r.Phase == graph.UploadPrepared),
		Finishing: r.closed(),
	}
	committedID := r.LastCommitted
	abortedID := uint64(0)
	switch r.Phase {
	case graph.UploadCommitting:
		f.Committed++
	case graph.UploadAborted:
		abortedID = r.ID
	}

	err := forEachUnapplied(func(encoded []byte) error {
		cmd, ok := decodeRestoreCommand(encoded)
		switch {
		case !ok || cmd.ID < committedID:
		case cmd.Op == codec.UploadOpRelease:
			f.Finishing = false
		case cmd.ID == committedID || cmd.ID == abortedID: // The outcome is final.
		case cmd.Op == codec.UploadOpStage && cmd.Part.Last:
			f.Staged = true
		case cmd.Op == codec.UploadOpPrepare:
			f.Finishing = true
		case cmd.Op == codec.UploadOpAbort:
			abortedID = cmd.ID
			f.Staged = false
			f.Finishing = false
		case cmd.Op == codec.UploadOpCommit:
			committedID = cmd.ID
			f = RestoreForecast{Committed: f.Committed + 1, Finishing: true}
		}
		return nil
	})
	return f, err
}

// decodeRestoreCommand returns false unless encoded is a valid step of a restore.
func decodeRestoreCommand(encoded []byte) (codec.UploadCommand, bool) {
	if len(encoded) == 0 || encoded[0] != codec.CmdUpload {
		return codec.UploadCommand{}, false
	}
	cmd, err := codec.Decode[codec.UploadCommand](encoded[1:])
	return cmd, err == nil && cmd.Kind == graph.UploadRestore
}
