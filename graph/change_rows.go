package graph

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/lianadb/liana/kv"
)

// ChangesRequest asks for changes of a shard.
type ChangesRequest struct {
	Shard uint32
	After uint64        // a position; ChangesNow: none, but how far the log is
	Wait  time.Duration // for a change, where there is none yet
}

// ChangesNow as Past asks where the log ends, as a linearizable read finds it.
const ChangesNow = math.MaxUint64

// ChangeRows are changes as the log holds them, and what the shard was in that view.
type ChangeRows struct {
	Timeline uint64
	Owners   []ShardDescriptor // to all slots
	Origin   *SplitOrigin      // nil: it was not split off
	// The log begins past Floor. Where that is past what was asked for, nothing is told.
	Floor uint64
	// Through is the position up to which all is told.
	Through uint64
	Rows    [][]byte // they may begin with changes that were not asked for
}

func (r *ChangeRows) size() (n int) {
	for _, row := range r.Rows {
		n += len(row)
	}
	return n
}

// More reports whether the log may have had more than is told.
func (r *ChangeRows) More() bool { return r.size() >= maxChangeBytes }

// maxChangeBytes bounds the rows of a ChangeRows: one more row fits in any case.
const maxChangeBytes = 128 << 10

// ChangeRows answers for this node's replica of a shard: the leader's, or one that follows
// closely.
func (g *Store) ChangeRows(ctx context.Context, want ChangesRequest) (ChangeRows, error) {
	mb, err := g.memberAt(want.Shard)
	if err != nil {
		return ChangeRows{}, err
	}
	if want.After == ChangesNow {
		if err := mb.confirm(ctx); err != nil {
			return ChangeRows{}, g.moved(want.Shard, err)
		}
	}
	v, err := g.viewPast(ctx, mb, want)
	if err != nil {
		return ChangeRows{}, err
	}
	defer v.release()
	out := ChangeRows{Timeline: v.timeline, Owners: v.owners, Origin: v.Origin, Floor: v.changeFloor, Through: want.After}
	switch {
	case want.After == ChangesNow:
		out.Through = v.position
		return out, nil
	case want.After < v.changeFloor || want.After >= v.position:
		return out, nil
	}
	if out.Rows, out.Through, err = v.changeRows(ctx, want.After); errors.Is(err, kv.ErrCorruption) {
		err = v.Publisher().Fail(err)
	}
	return out, errors.Join(err, v.Validate())
}

// viewPast returns a view past a position, or the newest one after a wait.
func (g *Store) viewPast(ctx context.Context, mb *member, want ChangesRequest) (*view, error) {
	timeout := time.NewTimer(want.Wait)
	defer timeout.Stop()
	for {
		moved := mb.views.Changed()
		if !g.IsLeader(want.Shard) && !g.CanServeStale(want.Shard) {
			return nil, g.moved(want.Shard, fmt.Errorf("shard %d: the replica is older than %v: %w", want.Shard, g.cfg.StaleReads, kv.ErrNotLeader))
		}
		v, err := mb.settled()
		if err != nil {
			return nil, fmt.Errorf("shard %d: %w", want.Shard, err)
		}
		if v.position > want.After || v.changeFloor > want.After || want.After == ChangesNow || want.Wait == 0 {
			return v, nil
		}
		select {
		case <-moved:
			v.release()
		case <-timeout.C:
			return v, nil
		case <-ctx.Done():
			v.release()
			return nil, ctx.Err()
		}
	}
}

func (v *view) changeRows(ctx context.Context, past uint64) (rows [][]byte, through uint64, err error) {
	it, err := v.Snapshot.NewIter(kv.Span{Lower: changeKey(nil, v.Shard, past+1), Upper: changeKey(nil, v.Shard, v.position+1)})
	if err != nil {
		return nil, past, err
	}
	defer it.Close()
	size := 0
	for ok := it.First(); ok; ok = it.Next() {
		if err := ctx.Err(); err != nil {
			return nil, past, err
		}
		row, err := it.Value()
		if err != nil {
			return nil, past, err
		}
		rows = append(rows, append([]byte(nil), row...))
		k := it.Key()
		past = binary.BigEndian.Uint64(k[len(k)-8:]) // the row lies under its last position
		if size += len(row); size >= maxChangeBytes {
			return rows, past, nil
		}
	}
	return rows, v.position, it.Error()
}

// watchGrace is how much longer than other calls a running watch waits for a leader, so that a slow
// election does not disconnect every watcher.
const watchGrace = 10*time.Second - LeaderTimeout

// ChangeRows is Graph.ChangeRows of a shard of the cluster.
func (r *Router) ChangeRows(ctx context.Context, want ChangesRequest) (rows ChangeRows, err error) {
	p := toReadHere
	if want.After == ChangesNow {
		p = toReadLeader
	}
	begun := time.Now()
	if want.Wait > 0 {
		begun = begun.Add(watchGrace)
	}
	for attempt := 0; ; attempt++ {
		node := r.choose(want.Shard, attempt, p)
		var s Service
		if s, err = r.service(node); err == nil {
			err = attemptOf(ctx, p, func(ctx context.Context) (err error) {
				rows, err = s.ChangeRows(ctx, want)
				return err
			})
		}
		if err != nil || p == toReadLeader {
			r.learn(want.Shard, node, err)
		}
		if !again(err, p) || !r.pause(ctx, begun, attempt) {
			return rows, err
		}
	}
}

// ForwardChanges returns the changes of the rows past a position, each edge once, and of splits.
func ForwardChanges(r *ChangeRows, s *Schema, past uint64) ([]Change, error) {
	all, err := DecodeChanges(r.Rows, past)
	out := all[:0]
	for i := range all {
		if c := &all[i]; c.Kind == SlotsMoved || (&ChangeFilter{}).takes(s, c) {
			out = append(out, *c)
		}
	}
	return out, err
}

// DecodeChanges returns the changes of rows that lie past a position, without those of inverse
// edges. They keep the rows.
func DecodeChanges(rows [][]byte, past uint64) ([]Change, error) {
	var out []Change
	for _, row := range rows {
		if _, err := ForEachChange(row, past, func(c *Change) {
			if c.List.Dir == Out {
				out = append(out, *c)
			}
		}); err != nil {
			return nil, err
		}
	}
	return out, nil
}
