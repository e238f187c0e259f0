package scenario

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// capacityRun is the part of the capacity command that measures a data set of one size.
type capacityRun struct {
	h     *harness.Harness
	likes int
	name  string
}

// restartTimeout limits the wait for crash recovery.
const restartTimeout = 10 * time.Minute

// measureRestart kills s after an acknowledged write, and measures the time until that write is
// readable again.
func (r *capacityRun) measureRestart(
	ctx context.Context, s *harness.System, expected sample, mix *workload.Mix,
) error {
	session, err := recordingServer{s, expected}.Session(ctx)
	if err != nil {
		return err
	}

	var last workload.Edge // a new like of the most popular note
	for user, changed := mix.Users+1, false; err == nil && !changed; user++ {
		last = workload.Edge{Src: mix.IDs.Space(mix.Users).ID(user), Dst: mix.IDs.Space(mix.Notes).ID(0)}
		changed, err = session.AddEdge(ctx, last)
	}

	r.h.RecordPeakMemory(s)
	if err := errors.Join(err, session.Close(), s.Crash()); err != nil {
		return err
	}

	start := time.Now()
	if err := s.Restart(ctx); err != nil {
		return err
	}
	s.StartSampling()

	err = target.WaitReady(ctx, s, restartTimeout, func(ctx context.Context, c target.Session) error {
		var found [1]bool
		if err := c.HasEdges(ctx, last.Src, []uint64{last.Dst}, found[:]); err != nil {
			return err
		}
		if found[0] {
			return nil
		}
		return errors.New("an acknowledged like was lost: it is missing after the crash and restart")
	})
	if err == nil {
		r.record(s, "restart after kill -9", "seconds", time.Since(start).Seconds())
	}
	return err
}

func (r *capacityRun) record(s *harness.System, metric, unit string, value float64) {
	r.h.Record(fmt.Sprintf("%s, %s: %s", s.Name(), r.name, metric), unit, value)
}

// load starts Liana and streams the likes to its bulk loader, which avoids a large
// temporary file. The load time therefore includes formatting the likes as CSV.
func (r *capacityRun) load(ctx context.Context, likes workload.Source) (*harness.System, error) {
	s, err := r.h.Start(ctx, "liana")
	if err != nil {
		return nil, err
	}
	elapsed, err := r.h.Load(ctx, s, harness.Dataset{Data: target.Data{Likes: likes}, Size: r.likes})
	if err != nil {
		return nil, err
	}
	r.record(s, "load time", "seconds", elapsed.Seconds())

	size, err := target.DirBytes(s.Dir)
	if err == nil {
		r.record(s, "data directory after the load", "bytes per like, including logs", float64(size)/float64(r.likes))
	}
	return s, err
}
