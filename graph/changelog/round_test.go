package changelog

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// splitLogs is a cluster whose shard 0 moved its upper slots to shard 1 at position 4. Each position up to
// a shard's head has one counter change, and even positions are in the upper slots.
type splitLogs struct {
	heads, trimmed [2]graph.Position
	clocks         [2]int64
	reads          int
}

const splitBase = 4

func (l *splitLogs) source(_ context.Context, req graph.ChangesRequest) (graph.ChangeRows, error) {
	out := graph.ChangeRows{Trimmed: l.trimmed[req.Shard], Through: req.After, Owners: graph.Owners{
		{Last: 2047, Version: 1}, {First: 2048, Last: 4095, Shard: 1, Version: 1},
	}}
	if req.Shard == 1 {
		out.Origin, out.Trimmed = &graph.SplitOrigin{Base: splitBase}, max(out.Trimmed, splitBase)
	}
	if req.After == graph.ChangesNow {
		if req.Tick {
			l.clocks[req.Shard] += 100
		}
		out.Through, out.Time = l.heads[req.Shard], l.clocks[req.Shard]
		return out, nil
	}
	l.reads++
	if l.reads%2 == 0 || req.After < out.Trimmed { // Every other read goes to a lagging follower.
		return out, nil
	}
	w := codec.RowWriter{ChangeLog: true}
	for out.Through < req.After+3 { // The row can extend beyond the end of the round.
		out.Through++
		rec := codec.Record{Kind: codec.RecState, Position: out.Through, Key: "\x00\x00"}
		movesToChild := out.Through <= splitBase && out.Through%2 == 0
		if req.Shard == 1 || movesToChild {
			rec.Key = "\x08\x00"
		}
		w.Add(&rec)
	}
	out.Rows = [][]byte{w.Buf}
	return out, nil
}

// read reads a round and returns the positions of the lower and the upper slots.
func (l *splitLogs) read(t *testing.T, cursors []Cursor, delay time.Duration) (r *Round, got [2][]graph.Position) {
	t.Helper()
	r, err := NewRound(l.source, graph.InitialOwners(1), cursors)
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join(r.Begin(t.Context(), delay), r.Read(t.Context(), func(rows [][]byte) error {
		for _, row := range rows {
			for in := codec.ReadRow(row); in.Next(); {
				half := in.Rec.Slot() / 2048
				got[half] = append(got[half], in.Rec.Position)
			}
		}
		return nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	return r, got
}

func TestRoundFollowsSplitsAndReportsGaps(t *testing.T) {
	l := &splitLogs{heads: [2]graph.Position{6, 5}, clocks: [2]int64{50, 20}}
	r := &Round{}
	next := func(delay time.Duration, gap bool, time int64, lower, upper []graph.Position) {
		t.Helper()
		var got [2][]graph.Position
		if r, got = l.read(t, r.Cursors, delay); r.Gap != gap || r.Time != time ||
			!slices.Equal(got[0], lower) || !slices.Equal(got[1], upper) {
			t.Fatalf("got gap %t, time %d and changes %v; want %t, %d, %v and %v",
				r.Gap, r.Time, got, gap, time, lower, upper)
		}
	}
	next(0, true, 119, []graph.Position{1, 3, 5, 6}, []graph.Position{2, 4, 5})
	next(time.Millisecond, false, 219, nil, nil)
	l.heads, l.trimmed = [2]graph.Position{7, 9}, [2]graph.Position{6, 8}
	next(0, true, 319, []graph.Position{7}, []graph.Position{9})
	l.heads[1], l.trimmed[1] = 2*maxBacklog, 2*maxBacklog // A backlog ends the delay.
	next(time.Hour, true, 419, nil, nil)
}

func TestRoundSkipsGapThatFollowsSplit(t *testing.T) {
	l := &splitLogs{heads: [2]graph.Position{5, 9}, trimmed: [2]graph.Position{0, 8}}
	r, got := l.read(t, []Cursor{{Last: graph.NumSlots - 1, After: 1}}, 0)
	if !r.Gap || !slices.Equal(got[0], []graph.Position{3, 5}) || !slices.Equal(got[1], []graph.Position{9}) {
		t.Errorf("got gap %t and the changes %v, want a gap, [3 5] and [9]", r.Gap, got)
	}
}

func TestRoundRejectsIncompleteCursors(t *testing.T) {
	for _, cursors := range [][]Cursor{
		{{Last: 9}}, {{First: 1, Last: 4095}}, {{Last: 9}, {First: 9, Last: 4095}}, {{Last: graph.NumSlots}},
	} {
		if _, err := NewRound(nil, nil, cursors); err == nil {
			t.Errorf("NewRound accepted %v", cursors)
		}
	}
}
