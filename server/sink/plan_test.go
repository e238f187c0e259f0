package sink

import (
	"cmp"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/changelog"
	"github.com/lianadb/liana/server/health"
)

type checkpointMap map[uint32]*Checkpoint

func (m checkpointMap) Checkpoint(_ context.Context, shard uint32) (*Checkpoint, error) {
	return m[shard], nil
}

func (checkpointMap) Started(context.Context, uint32, string) (bool, error) {
	return false, nil
}

func TestPlan(t *testing.T) {
	const current, other = "a", "b"
	at := func(cluster string, generation Generation, since, position graph.Position) *Checkpoint {
		return &Checkpoint{
			ClusterID: cluster, Generation: generation, Start: StartNow, Since: since, Position: position,
		}
	}
	pending := func(start Start) *Checkpoint {
		return &Checkpoint{Start: start, Pending: true}
	}
	owners := graph.InitialOwners(2)
	complete := graph.ChangeRows{Owners: owners, Through: 100}
	partial := graph.ChangeRows{Owners: owners, Trimmed: 50, Through: 100}
	splitParent := graph.ChangeRows{Owners: graph.Owners{{Shard: 1, Version: 1}}, Through: 100}
	child, trimmedChild := partial, partial
	child.Origin, trimmedChild.Origin = &graph.SplitOrigin{Base: 50}, &graph.SplitOrigin{Base: 40}
	for _, test := range []struct {
		name        string
		head        graph.ChangeRows
		shard0, own *Checkpoint // The plan is for shard 1.
		want        *Checkpoint
		err         error
	}{
		{"new destination", complete, nil, nil, pending(StartOldest), nil},
		{"new destination, partial log", partial, nil, nil, pending(StartSnapshot), nil},
		{"new destination, log has moved slots", splitParent, nil, nil, pending(StartSnapshot), nil},
		{"continue", partial, nil, at(current, 7, 0, 50), at(current, 7, 0, 50), nil},
		{"trimmed", partial, nil, at(current, 7, 0, 49), nil, errTrimmed},
		{"ahead of the log", partial, nil, at(current, 7, 0, 101), nil, errDiverged},
		{"other cluster", partial, nil, at(other, 7, 0, 60), nil, errWrongCluster},
		{"other cluster with fewer shards", complete, at(other, 7, 0, 60), nil, nil, errWrongCluster},
		{"parent has not started", child, nil, nil, nil, errWaiting},
		{"parent is before the split", child, at(current, 7, 0, 49), nil, nil, errWaiting},
		{"parent has not been resumed", child, at(other, 7, 0, 60), nil, nil, errWaiting},
		{"parent is past the split", child, at(current, 7, 49, 60), nil, at(current, 7, 49, 50), nil},
		{"parent started after the split", child, at(current, 7, 50, 60), nil,
			&Checkpoint{Start: StartNow, Pending: true, Position: 50}, nil},
		{"deleted child", child, at(current, 7, 49, 60), &Checkpoint{Deleted: true}, pending(StartSnapshot), nil},
		{"deleted parent", child, &Checkpoint{Deleted: true}, nil, nil, errWaiting},
		{"child trimmed while waiting", trimmedChild, at(current, 7, 0, 60), nil, nil, errTrimmed},
		{"child that was taken over", child, at(current, 7, 9, 60), at(other, 8, 0, 52), nil, errWrongCluster},
		{"child of another cluster's parent", child, at(other, 7, 0, 60), at(other, 6, 0, 52), nil, errWrongCluster},
		{"child has lost changes", child, at(current, 7, 9, 60), at(current, 7, 9, 101), nil, errDiverged},
		{"only the parent was resumed", child, at(current, 8, 50, 60), at(current, 7, 9, 101), nil, errDiverged},
		{
			"child reuses the ID of a lost shard", child, at(current, 8, 40, 60), at(current, 7, 9, 101),
			at(current, 8, 40, 50), nil,
		},
		{
			"parent is taking over", child, &Checkpoint{ClusterID: current, Generation: 7, Pending: true},
			at(other, 6, 0, 52), nil, errWaiting,
		},
		{
			"child reuses the ID of another cluster's shard", child, at(current, 7, 9, 60), at(other, 6, 0, 52),
			at(current, 7, 9, 50), nil,
		},
	} {
		read := func(context.Context, graph.ChangesRequest) (*changelog.Batch, error) {
			return &changelog.Batch{ChangeRows: test.head, Shard: 1, After: graph.ChangesNow}, nil
		}
		head, err := changelog.ReadHead(t.Context(), read, 1, cmp.Or(test.own, new(Checkpoint)).Position)
		if err != nil {
			t.Fatal(err)
		}

		got, err := plan(t.Context(), checkpointMap{0: test.shard0},
			&Config{ClusterID: current, Start: StartSnapshot}, test.own, head, 0)
		wrongPlan := err == nil && test.err == nil && got != *test.want
		if !errors.Is(err, test.err) || wrongPlan {
			t.Errorf("%s: got %+v, %v; want %+v, %v", test.name, got, err, test.want, test.err)
		}
	}
}

func TestRepeatedWorkIsNotProgress(t *testing.T) {
	var p progress
	attempt := func() {
		p.snapshotAdvanced(3)
		p.published(10, time.Time{})
	}
	attempt()
	p.setState(health.SinkRetrying, errors.New("rejected"))
	p.advancedAt = time.Time{}
	attempt()
	if !p.advancedAt.IsZero() || p.err == nil {
		t.Errorf("got %+v, want a stall with its error", p.report(0))
	}
}
