// Package bulkload is the client of the BulkLoad service. It validates rows as the server would,
// builds their edge lists with package bulk, and uploads the result.
package bulkload

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/bulk"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	queuedParts     = 2
	minPollInterval = 20 * time.Millisecond
	maxPollInterval = time.Second
)

// Options configure a Session.
type Options struct {
	// Client must retry each call and apply a deadline to it.
	Client lianav1.BulkLoadClient
	// Type is the name of the edge type.
	Type string
	// Source identifies the input. An unfinished load with the same Type and Source is resumed.
	Source uint64
	// KeepLast and TempDir have the same meaning as in bulk.Config.
	KeepLast bool
	TempDir  string
	// Logf prints a message for the user.
	Logf func(format string, args ...any)
}

// A Session is one run of a bulk load. Call Add for all rows, and then Upload, Commit and Wait.
type Session struct {
	opts     Options
	load     *lianav1.BeginLoadResponse
	rows     *converter
	builder  *bulk.Builder
	hasParts bool
}

// Begin starts or resumes a load. The caller must close the Session.
func Begin(ctx context.Context, opts Options) (s *Session, err error) {
	s = &Session{opts: opts}
	if err := s.begin(ctx); err != nil {
		return nil, err
	}
	if s.rows, err = newConverter(opts.Client, opts.Type, s.load); err != nil {
		return nil, errors.Join(err, s.Abort(ctx))
	}
	s.builder = bulk.NewBuilder(bulk.Config{PartBytes: int(s.load.GetPartBytes()), KeepLast: opts.KeepLast, TempDir: opts.TempDir})
	return s, nil
}

func (s *Session) begin(ctx context.Context) error {
	load, err := s.opts.Client.BeginLoad(ctx, &lianav1.BeginLoadRequest{Type: s.opts.Type, Source: s.opts.Source, Format: graph.LoadFormat})
	if err != nil {
		return err
	}
	s.load, s.hasParts = load, slices.ContainsFunc(load.GetShards(), func(sh *lianav1.LoadShard) bool { return sh.GetParts() > 0 })
	return nil
}

// Close frees the temporary disk space. It does not end the load.
func (s *Session) Close() { s.builder.Close() }

// HasParts reports whether this or an earlier run has uploaded anything.
func (s *Session) HasParts() bool { return s.hasParts }

// Restart discards the data that earlier runs have uploaded.
func (s *Session) Restart(ctx context.Context) error {
	if err := s.Abort(ctx); err != nil {
		return err
	}
	return s.begin(ctx)
}

// Upload builds the edge lists, divides them into parts (see graph.LoadPart) and sends the parts
// that the shards do not have yet. It calls progress with the fraction of the work that is
// complete. It returns the number of distinct edges.
func (s *Session) Upload(ctx context.Context, progress func(done float64)) (edges uint64, err error) {
	differs := func(sh *lianav1.LoadShard) bool { return sh.GetParts() > 0 && sh.GetDigest() != s.builder.Digest() }
	if slices.ContainsFunc(s.load.GetShards(), differs) {
		s.opts.Logf("the input has changed since the interrupted bulk load; uploading everything again")
		if err := s.Restart(ctx); err != nil {
			return 0, err
		}
	}
	var shards []graph.ShardDescriptor
	received := map[uint32]uint64{}
	for _, sh := range s.load.GetShards() {
		shards = append(shards, graph.ShardDescriptor{Shard: sh.GetId(), First: graph.Slot(sh.GetFirstSlot()), Last: graph.Slot(sh.GetLastSlot())})
		received[sh.GetId()] = sh.GetParts()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	parts := make(chan graph.LoadPart, queuedParts)
	var sender sync.WaitGroup
	sender.Go(func() {
		for p := range parts { // After an error, the remaining calls fail at once.
			if err := s.send(ctx, p); err != nil {
				cancel(err)
			}
		}
	})
	edges, err = s.builder.Build(shards, s.load.GetStartTime(), func(p graph.LoadPart, done float64) error {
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

func (s *Session) send(ctx context.Context, p graph.LoadPart) error {
	_, err := s.opts.Client.IngestLoad(ctx, &lianav1.IngestLoadRequest{
		Load: s.load.GetLoad(), Shard: p.Shard, Part: p.Index, Last: p.Last, Digest: p.Digest, Rows: p.Rows,
	})
	s.hasParts = s.hasParts || err == nil
	return err
}

// Commit commits the load. The cluster then completes it even if the client exits.
func (s *Session) Commit(ctx context.Context) error {
	_, err := s.opts.Client.CommitLoad(ctx, &lianav1.CommitLoadRequest{Load: s.load.GetLoad(), Digest: s.builder.Digest()})
	return err
}

// Wait waits until the committed edges are visible and have been added to the derived counters.
func (s *Session) Wait(ctx context.Context) error {
	var once sync.Once
	return waitWhile(ctx, s.opts.Client, func(sh *lianav1.LoadShard) bool {
		if sh.GetBackfilling() {
			once.Do(func() { s.opts.Logf("waiting for the derived counters; `liana status` shows their progress") })
		}
		return sh.GetLoad() == s.load.GetLoad() && sh.GetActive() || sh.GetBackfilling()
	})
}

// Abort aborts the session's load, as the Abort function does.
func (s *Session) Abort(ctx context.Context) error {
	return Abort(ctx, s.opts.Client, s.load.GetLoad())
}

// Abort aborts a load and waits until its edge type accepts writes again.
func Abort(ctx context.Context, client lianav1.BulkLoadClient, id uint64) error {
	if _, err := client.AbortLoad(ctx, &lianav1.AbortLoadRequest{Load: id}); err != nil {
		return err
	}
	return waitWhile(ctx, client, func(sh *lianav1.LoadShard) bool { return sh.GetLoad() == id && sh.GetActive() })
}

// waitWhile polls the load status until busy returns false for every shard.
func waitWhile(ctx context.Context, client lianav1.BulkLoadClient, busy func(*lianav1.LoadShard) bool) error {
	for delay := minPollInterval; ; delay = min(delay*5/4, maxPollInterval) {
		res, err := client.GetLoad(ctx, new(lianav1.GetLoadRequest))
		if err != nil || !slices.ContainsFunc(res.GetShards(), busy) {
			return err
		}
		if wait.Sleep(ctx, delay) != nil {
			return context.Cause(ctx)
		}
	}
}
