package check

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/internal/wait"
	"github.com/lianadb/liana/kv"
)

const (
	settleTries = 100
	settlePause = 20 * time.Millisecond
)

// maxDoubts bounds the doubts that wait, and so the memory of a check of a store in
// which nothing agrees.
const maxDoubts = 1 << 14

// doubt is an edge whose two lists disagree, to look at again.
type doubt struct {
	edge  edgeName
	list  graph.ListKey // the list that has the edge
	peer  uint64
	other graph.ListKey // the list that should have it, with list's vertex as peer
	what  string
}

func (c *checker) doubt(ctx context.Context, d doubt) error {
	c.doubts = append(c.doubts, d)
	if len(c.doubts) < maxDoubts {
		return nil
	}
	return c.settleDoubts(ctx)
}

// settleDoubts looks at the disagreements again, until each is gone or proven.
func (c *checker) settleDoubts(ctx context.Context) error {
	rest := c.doubts
	c.doubts = nil
	if c.still {
		for i := range rest {
			c.settleStill(&rest[i])
		}
		return nil
	}
	last, err := c.look(ctx, rest)
	for try := 0; err == nil && len(last.doubts) > 0; try++ {
		if try == settleTries {
			c.report.Skipped += uint64(len(last.doubts))
			return nil
		}
		if last, err = c.again(ctx, last); err == nil && len(last.doubts) > 0 {
			err = wait.Sleep(ctx, settlePause)
		}
	}
	return err
}

// settleStill settles a doubt in a store that stands still: it is a fault unless what
// is in the outboxes changes what is doubted.
func (c *checker) settleStill(d *doubt) {
	if c.pending[d.key()] || c.pending[d.mirrored()] {
		c.report.Skipped++
		return
	}
	c.fault("%s", d.String())
}

// again looks at the doubts of a moment once more. It keeps those that are neither gone
// nor proven.
func (c *checker) again(ctx context.Context, last *moment) (*moment, error) {
	asked := make([]doubt, len(last.doubts))
	for i := range last.doubts {
		asked[i] = last.doubts[i].doubt
	}
	now, err := c.look(ctx, asked)
	if err != nil {
		return nil, err
	}
	kept := now.doubts[:0]
	for i, d := range now.doubts {
		switch {
		case d.away:
			c.report.Skipped++
		case d.what == "":
		case d.proven(&last.doubts[i], last.streams, now.streams):
			c.fault("%s", d.String())
			c.report.Repairs.edge(d.edge)
		default:
			kept = append(kept, d)
		}
	}
	now.doubts = kept
	return now, nil
}

func (d *doubt) key() pendingKey {
	return pendingKey{list: d.other, peer: d.list.Vertex.ID}
}

func (d *doubt) mirrored() pendingKey {
	return pendingKey{list: d.list, peer: d.peer}
}

func (d *doubt) String() string {
	return fmt.Sprintf("edge type %d, vertex %v (%s), peer %d: %s", d.list.Type, d.list.Vertex, d.list.Dir, d.peer, d.what)
}

// loadPending gathers what the undelivered records of all outboxes will change.
func (c *checker) loadPending() error {
	c.pending = map[pendingKey]bool{}
	return c.undelivered(func(rec *codec.Record) {
		c.pending[pendingKey{list: rec.List, peer: rec.Peer}] = true
		if rec.Kind >= codec.RecHide {
			c.pending[pendingKey{list: rec.List.WithDir(graph.HiddenIn), peer: rec.Peer}] = true
		}
	})
}

// undelivered calls do with the records of all outboxes that their receivers do not have.
func (c *checker) undelivered(do func(*codec.Record)) error {
	for _, from := range c.members {
		v := from.Views.Peek() // The store is offline, so the view stays open.
		streams, err := codec.ReadStreams(v.Snapshot, v.Shard)
		if err != nil {
			return err
		}
		for to := range streams {
			if err := c.readStream(v, to, do); err != nil {
				return err
			}
		}
	}
	return nil
}

// received is how far a shard has come on the stream of another.
func (c *checker) received(to, from uint32) uint64 {
	at := slices.IndexFunc(c.members, func(mb *Replica) bool { return mb.Views.Shard() == to })
	if at < 0 { // it is on another node, and all of the outbox counts
		return 0
	}
	return c.members[at].Views.Received(from)
}

// readStream is undelivered for the outbox of one shard to another.
func (c *checker) readStream(v *view.View, to uint32, do func(*codec.Record)) error {
	cursor := c.received(to, v.Shard)
	it, err := v.Snapshot.NewIter(kv.Span{
		Lower: codec.OutboxKey(nil, v.Shard, to, cursor+1), Upper: binary.BigEndian.AppendUint32(codec.AppendLocalKey(nil, v.Shard, codec.LocalOutbox), to+1),
	})
	if err != nil {
		return err
	}
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.Value()
		if err == nil {
			err = codec.ForEachRecordAfter(cursor, value, do)
		}
		if err != nil {
			return err
		}
	}
	return it.Error()
}
