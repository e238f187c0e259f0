package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// addViewPeriods gives periods to the existing views, which makes the cluster compute their sum again. It does not
// repeat a call that the cluster has accepted, so the cluster must finish the change by itself. Clients must not run.
func (s *systemRun) addViewPeriods(rng *rand.Rand) error {
	s.schema.viewPeriods = fmt.Sprintf(", periods: {step: %s, keep: 2d}", drawFrom(rng, "1h", "1d"))
	err := s.changeCluster(rng, func(ctx context.Context, d *daemon, _ *pb.GetClusterResponse) error {
		resp, err := d.admin.PutSchema(ctx, &pb.PutSchemaRequest{Yaml: s.schema.yaml(), Confirm: true})
		if err != nil {
			return err
		}
		return s.advanceSchemaVersion(resp.GetVersion())
	})
	if err != nil {
		return err
	}

	return s.eventually(rng, func(ctx context.Context, d *daemon) error {
		linearizable := &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}
		req := &pb.GetCounterRequest{
			Counter: &pb.CounterRef{Vertex: user(0), Metric: "views_received"}, Consistency: linearizable,
		}
		if _, err := d.counters.Get(ctx, req); err != nil {
			return err
		}

		// The window is refused for good if there were earlier views, and the schema then says so.
		req.ByPeriod = true
		_, err := d.counters.Get(ctx, req)
		if err != nil && strings.Contains(err.Error(), "no complete periods that early") {
			return nil
		}
		return err
	})
}

// readDuringBackfill reads all derived counters through every node while one of them is computed again. The cluster has
// converged, so each read must return the values of the model, or be refused.
func (s *systemRun) readDuringBackfill(rng *rand.Rand) error {
	want := map[counterName]int64{}
	for _, c := range s.clients {
		maps.Copy(want, c.model.derivedCounters())
	}

	var ended atomic.Bool
	var readers errgroup.Group
	for _, n := range s.cluster.nodes {
		readers.Go(func() error {
			for ; !ended.Load(); time.Sleep(retryInterval) {
				if err := s.readDerivedCounters(n.daemon(), want); err != nil {
					return fmt.Errorf("node %s: %w", n.peer, err)
				}
			}
			return nil
		})
	}

	err := s.addViewPeriods(rng)
	time.Sleep(staleness) // A cache may still hold partial values.
	ended.Store(true)
	if err := errors.Join(err, readers.Wait()); err != nil {
		return err
	}

	s.schema.viewPeriods = ""
	return s.putSchema(rng, true)
}

func (s *systemRun) readDerivedCounters(d *daemon, want map[counterName]int64) error {
	names := slices.Collect(maps.Keys(want))
	got, err := modelView{}.readCounters(s.ctx, d, names)
	if hasReason(err, "COUNTER_NOT_READY") {
		s.count("read during a backfill")
	}
	if err != nil && isTransient(err) {
		return nil
	}

	for i := 0; i < len(names) && err == nil; i++ {
		err = checkOneOf(names[i], got[i].GetValue(), want[names[i]])
	}
	return err
}
