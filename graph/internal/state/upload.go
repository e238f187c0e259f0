package state

import (
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// upload is a shard's side of the protocol that graph.UploadPhase describes. A shard has one for
// restores and one for bulk loads. A Raft entry that changes either is written to the store
// immediately.
type upload struct {
	codec.UploadState
	rows     shardRows
	ingester ingester
	dirty    bool
}

// An uploadTarget handles the rows of one kind of upload. Its methods are called only in the phases
// in which they apply. A method that returns a reason for rejecting a command changes nothing.
type uploadTarget interface {
	// check reports whether the shard's data and schema allow the upload.
	check(cmd *codec.UploadCommand) (rejected string, err error)
	// begin calls upload.reset, unless the current upload cannot be replaced.
	begin(cmd *codec.UploadCommand) (rejected string)
	// stage validates the rows of the next part and stores them where readers do not see them.
	stage(rows []byte) (rejected string, err error)
	// commit and abort do a bounded amount of work and set the resulting phase.
	commit() error
	abort()
}

func (u *upload) setPhase(p graph.UploadPhase) { u.Phase, u.dirty = p, true }

// reset replaces the last upload with the active upload that cmd describes.
func (u *upload) reset(cmd *codec.UploadCommand, phase graph.UploadPhase, now int64) {
	u.Upload = graph.Upload{
		UploadID:      cmd.UploadID,
		Phase:         phase,
		Active:        true,
		Types:         cmd.Types,
		Source:        cmd.Source,
		Time:          now,
		LastCommitted: u.LastCommitted,
	}
	u.ingester = ingester{}
	u.dirty = true
}

// shared returns a copy of the upload for views, or nil if it is not active.
func (u *upload) shared() *graph.Upload {
	if !u.Active {
		return nil
	}
	return new(u.Upload)
}

// applyUpload applies one step of a restore or bulk load and returns the shard's status.
func (m *Machine) applyUpload(cmd codec.UploadCommand) (_ any, err error) {
	if cmd.Op == codec.UploadOpBegin {
		if err := m.raiseLevel(cmd.FeatureLevel); err != nil {
			return nil, err
		}
	}

	var res codec.DeliverResult
	u := &m.bulk.upload
	switch {
	case cmd.Kind == graph.UploadRestore:
		u = &m.restore.upload
		res.Rejected, err = u.step(&cmd, restorer{m})
	case cmd.Op != codec.UploadOpStatus && m.meta.closed():
		res.Rejected = "a backup is being restored"
	case cmd.Op == codec.UploadOpStart && cmd.ID == u.ID && u.Phase == graph.UploadWaiting:
		res.Rejected, err = m.bulk.start()
	case cmd.Op == codec.UploadOpDiscard && cmd.ID == u.ID && u.Phase == graph.UploadAborting:
		m.bulk.discard(cmd.Until)
	default:
		res.Rejected, err = u.step(&cmd, m.bulk)
	}

	res.Owners, res.Detail = m.meta.owners, codec.EncodeUploadStatus(graph.UploadShard{
		Upload:      u.Upload,
		Delivering:  u.Phase == graph.UploadWaiting && !m.streams.trimmedUpTo(u.Load.LockPosition),
		Backfilling: len(m.derived.backfills) > 0,
	})
	return res, err
}

// step applies a command, or returns the reason for rejecting it. A command that does not apply to
// the current phase is a duplicate or is late, and is ignored.
func (u *upload) step(cmd *codec.UploadCommand, target uploadTarget) (rejected string, err error) {
	switch op := cmd.Op; {
	case op == codec.UploadOpCheck:
		return target.check(cmd)
	case op == codec.UploadOpBegin:
		return u.beginOnce(cmd, target)
	case op == codec.UploadOpStage:
		return u.stageOnce(cmd.ID, &cmd.Part, target)
	case op == codec.UploadOpAbort && cmd.ID > u.ID && !u.Active:
		// The abort has overtaken UploadOpBegin. Record the ID, so that the shard rejects that command.
		u.reset(cmd, graph.UploadAborted, 0)
		u.Active = false
	case cmd.ID != u.ID || !u.Active:
	case op == codec.UploadOpPrepare && u.Phase == graph.UploadStaged:
		u.setPhase(graph.UploadPrepared)
	case op == codec.UploadOpCommit && (u.Phase == graph.UploadStaged || u.Phase == graph.UploadPrepared):
		// A shard is still in UploadStaged only if it has lost its promise in a recovery.
		u.LastCommitted = u.ID
		err = target.commit()
	case op == codec.UploadOpAbort && u.Phase < graph.UploadAborted:
		target.abort()
	case op == codec.UploadOpRelease && u.Phase >= graph.UploadAborted:
		u.Active = false
		u.dirty = true
		if u.Parts > 0 {
			err = u.rows.store.Flush() // After the flush, the Raft log entries with the parts can be truncated.
		}
	}

	return "", err
}

func (u *upload) beginOnce(cmd *codec.UploadCommand, target uploadTarget) (rejected string, err error) {
	switch {
	case u.Active && u.ID == cmd.ID && u.Source == cmd.Source && slices.Equal(u.Types, cmd.Types):
		return "", nil
	case cmd.ID <= u.ID:
		return "it has already ended, or another one began at the same time", nil
	}

	rejected, err = target.check(cmd)
	if err != nil {
		return rejected, err
	}
	if rejected != "" {
		return rejected, nil
	}

	return target.begin(cmd), nil
}

func (u *upload) stageOnce(id uint64, part *graph.UploadPart, target uploadTarget) (rejected string, err error) {
	switch {
	case id != u.ID || u.Phase == graph.UploadAborting || u.Phase == graph.UploadAborted:
		return "it is unknown or was aborted", nil
	case u.Parts > 0 && part.Digest != u.Digest:
		return "the part was built from different input than the earlier parts", nil
	case part.Index < u.Parts:
		return "", nil
	case u.Phase != graph.UploadStaging || part.Index > u.Parts:
		return fmt.Sprintf("part %d is out of order: the shard has received %d parts", part.Index, u.Parts), nil
	}

	if rejected, err = target.stage(part.Rows); rejected != "" {
		return fmt.Sprintf("part %d: %s", part.Index, rejected), nil
	}

	u.Parts++
	u.Digest = part.Digest
	u.dirty = true
	if part.Last {
		u.Phase = graph.UploadStaged
	}
	return "", err
}
