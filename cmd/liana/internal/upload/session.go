package upload

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/bulk"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

const (
	queuedParts = 2
	// beginGracePeriod is how long the call that begins a load may continue after its context has ended.
	beginGracePeriod = 10 * time.Second
)

// ErrCommitted means that a load cannot be aborted, because a call of Commit has taken effect despite its error.
var ErrCommitted = errors.New("the bulk load is committed")

// Options configure a Session.
type Options struct {
	// Client must retry each call and apply a deadline to it.
	Client toolsv1.UploadsClient
	// Type is the name of the edge type.
	Type string
	// Source identifies the input. An unfinished load with the same Type and Source is resumed.
	Source uint64
	// KeepLast and TempDir have the same meaning as in bulk.Config.
	KeepLast bool
	TempDir  string
	// OnLabelLimit receives each row that Upload skips because its edge has no room for its labels. It must
	// not retain the row's text. An error ends the upload.
	OnLabelLimit func(load.RejectedRow) error
	// Logf prints a message for the user.
	Logf func(format string, args ...any)
}

// A Session is one run of a bulk load. Call Add for all rows, and then Upload, Commit and Wait.
type Session struct {
	opts    Options
	upload  Upload
	load    *toolsv1.BeginLoadResponse
	rows    *converter
	builder *bulk.Builder

	// triedCommit is true once Commit has been called.
	triedCommit bool
}

// BeginLoad starts or resumes a load. The caller must close the Session.
func BeginLoad(ctx context.Context, opts Options) (s *Session, err error) {
	s = &Session{opts: opts}
	if err := s.begin(ctx); err != nil {
		return nil, err
	}
	if s.rows, err = newConverter(opts.Client, opts.Type, s.load); err != nil {
		return nil, errors.Join(err, s.Abort(ctx))
	}
	s.builder = bulk.NewBuilder(bulk.Config{
		PartBytes:    int(s.load.GetPartBytes()),
		KeepLast:     opts.KeepLast,
		TempDir:      opts.TempDir,
		OnLabelLimit: s.rejectLabels,
	})
	return s, nil
}

func (s *Session) begin(ctx context.Context) error {
	// An interruption lets the call finish, because only its response identifies the load to abort.
	callCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(beginGracePeriod, cancel) })
	defer stop()

	load, err := s.opts.Client.BeginLoad(callCtx,
		&toolsv1.BeginLoadRequest{Type: s.opts.Type, Source: s.opts.Source, Format: graph.LoadFormat})
	if err != nil {
		return err
	}
	s.load, s.upload = load, Upload{s.opts.Client, load.GetUpload()}
	return nil
}

// Close frees the temporary disk space. It does not end the load.
func (s *Session) Close() { s.builder.Close() }

// HasParts reports whether an earlier run has uploaded anything.
func (s *Session) HasParts() bool {
	return slices.ContainsFunc(s.load.GetShards(), func(sh *toolsv1.UploadShard) bool { return sh.GetParts() > 0 })
}

// Restart discards the data that earlier runs have uploaded.
func (s *Session) Restart(ctx context.Context) error {
	if err := s.Abort(ctx); err != nil {
		return err
	}
	return s.begin(ctx)
}

// Upload builds the edge lists, divides them into parts (see graph.UploadPart) and sends the parts
// that the shards do not have yet. It calls progress with the fraction of the work that is
// complete. It returns the number of rows that created or changed an edge.
func (s *Session) Upload(ctx context.Context, progress func(done float64)) (edges uint64, err error) {
	differs := func(sh *toolsv1.UploadShard) bool { return sh.GetParts() > 0 && sh.GetDigest() != s.builder.Digest() }
	if slices.ContainsFunc(s.load.GetShards(), differs) {
		s.opts.Logf("the input has changed since the interrupted bulk load; uploading everything again")
		if err := s.Restart(ctx); err != nil {
			return 0, err
		}
	}

	var shards []graph.ShardDescriptor
	received := map[uint32]uint64{}
	for _, sh := range s.load.GetShards() {
		shards = append(shards, graph.ShardDescriptor{
			Shard: sh.GetId(),
			First: graph.Slot(sh.GetFirstSlot()),
			Last:  graph.Slot(sh.GetLastSlot()),
		})
		received[sh.GetId()] = sh.GetParts()
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	parts := make(chan graph.UploadPart, queuedParts)
	var sender sync.WaitGroup
	sender.Go(func() {
		for p := range parts { // After an error, the remaining calls fail at once.
			if err := s.upload.Stage(ctx, p); err != nil {
				cancel(err)
			}
		}
	})

	edges, err = s.builder.Build(shards, s.load.GetStartTime(), func(p graph.UploadPart, done float64) error {
		if p.Index >= received[p.Shard] {
			parts <- p
		}
		progress(done)
		return ctx.Err()
	})
	if err != nil {
		cancel(err)
	}

	close(parts)
	sender.Wait()
	return edges, context.Cause(ctx)
}

// Commit commits the load. The cluster then completes it even if the client exits.
func (s *Session) Commit(ctx context.Context) error {
	s.triedCommit = true
	req := &toolsv1.CommitUploadRequest{Upload: s.upload.ID, Digest: s.builder.Digest()}
	_, err := s.opts.Client.CommitUpload(ctx, req)
	return err
}

// Wait waits until the committed edges are visible and have been added to the derived counters.
func (s *Session) Wait(ctx context.Context) error {
	var once sync.Once
	return s.upload.WaitWhile(ctx, func(sh *toolsv1.UploadShard) bool {
		if sh.GetBackfilling() {
			once.Do(func() { s.opts.Logf("waiting for the derived counters; `liana status` shows their progress") })
		}
		return s.upload.ActiveIn(sh) || sh.GetBackfilling()
	})
}

// Abort aborts the load and waits until its edge type accepts writes again.
func (s *Session) Abort(ctx context.Context) error {
	err := s.upload.Abort(ctx)

	// The commit of a committed load succeeds, which confirms the reason for the refusal.
	if s.triedCommit && cli.ErrorInfo(err).GetReason() == "BULK_LOAD_REJECTED" && s.Commit(ctx) == nil {
		return ErrCommitted
	}
	return err
}
