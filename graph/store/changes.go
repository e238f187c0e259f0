package store

import (
	"context"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// ChangeBounds returns what the change log of this node's replica of a shard tells of.
// All of it is committed.
func (g *Store) ChangeBounds(id uint32) (graph.ChangeBounds, error) {
	v, err := g.viewOf(id)
	if err != nil {
		return graph.ChangeBounds{}, err
	}
	defer v.Release()
	return graph.ChangeBounds{Timeline: v.Timeline, Descriptor: v.Descriptor, Floor: v.ChangeFloor, Last: v.Position}, nil
}

// ReadChanges calls tell with the changes of a shard past a position, in order, and
// returns the position up to which all are told: it ends with the log entry in which
// limit is reached, or where the log ends now. What tell is given is overwritten by the
// next. ErrTrimmed: changes past the position are gone.
func (g *Store) ReadChanges(ctx context.Context, id uint32, past uint64, limit int, tell func(*graph.Change)) (uint64, error) {
	v, err := g.viewOf(id)
	if err != nil {
		return past, err
	}
	defer v.Release()
	if past < v.ChangeFloor {
		return past, fmt.Errorf("shard %d: changes past %d, the log begins past %d: %w", id, past, v.ChangeFloor, graph.ErrTrimmed)
	}
	through, err := v.ReadChanges(ctx, past, limit, tell)
	if gone := v.Validate(); gone != nil { // some may have been missing
		return past, gone
	}
	if err != nil {
		err = fmt.Errorf("shard %d: changes past %d: %w", id, through, err)
	}
	if errors.Is(err, kv.ErrCorruption) {
		err = v.Publisher().Fail(err)
	}
	return through, err
}
