package changelog

import (
	"context"
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// leader is a replica that takes itself for the leader. A tick makes it apply all committed changes.
type leader struct {
	applied, committed graph.Position
	deposed            bool
	ticks              int
}

func (l *leader) source(_ context.Context, req graph.ChangesRequest) (graph.ChangeRows, error) {
	if req.Tick {
		if l.deposed {
			return graph.ChangeRows{}, kv.ErrNotLeader
		}
		l.ticks++
		l.applied = l.committed
	}
	return graph.ChangeRows{Owners: graph.InitialOwners(1), Through: min(l.applied, req.After)}, nil
}

func TestOnlyAConfirmedLossIsReported(t *testing.T) {
	const seen = 5
	readers := map[string]func(Source) (*Batch, error){
		"Read": func(s Source) (*Batch, error) {
			return Read(t.Context(), s, graph.ChangesRequest{After: seen}, AllLists)
		},
		"ReadHead": func(s Source) (*Batch, error) { return ReadHead(t.Context(), s.fetch, 0, seen) },
	}

	for reader, read := range readers {
		for name, test := range map[string]struct {
			leader leader
			want   error
			ticks  int
		}{
			"current": {leader{applied: seen, committed: seen}, nil, 0},
			"lagging": {leader{applied: 3, committed: 9}, nil, 1},
			"deposed": {leader{applied: 3, deposed: true}, kv.ErrNotLeader, 0},
			"loss":    {leader{applied: 3, committed: 4}, graph.ErrDiverged, 1},
		} {
			c := Cursor{Last: graph.NumSlots - 1, After: seen}
			b, err := read(test.leader.source)
			if err == nil {
				err = c.Check(b)
			}
			if !errors.Is(err, test.want) || test.leader.ticks != test.ticks {
				t.Errorf("%s, %s: got %v after %d ticks, want %v after %d",
					reader, name, err, test.leader.ticks, test.want, test.ticks)
			}
		}
	}
}

func TestTrimmedErrorNamesARecovery(t *testing.T) {
	for trimmed, want := range map[graph.Position]bool{9: false, codec.RecoveryGap + 3: true} {
		c := Cursor{After: 5}
		err := c.Check(&Batch{ChangeRows: graph.ChangeRows{Trimmed: trimmed, Through: c.After}, After: c.After})
		if e, ok := errors.AsType[*graph.TrimmedError](err); !ok || e.Recovered != want {
			t.Errorf("the log starts after %d: got %v, want Recovered = %v", trimmed, err, want)
		}
	}
}
