package check

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
)

// Offline checks the shards in store, which must not be in use by a server. If an edge differs from
// its inverse but an update for it is still in an outbox, the edge counts as skipped instead of as
// a fault. progress, if non-nil, is called periodically.
func Offline(ctx context.Context, store kv.Store, progress func(Progress)) (Report, error) {
	s := newScan(progress)
	host := offlineHost{}
	defer host.close()
	defer s.views.release()
	if err := host.open(store, &s.views); err != nil {
		return Report{}, err
	}

	pending := map[location]bool{}
	err := host.forEachUndelivered(func(rec *codec.Record) {
		pending[location{rec.List, rec.Neighbor}] = true
		if rec.Kind >= codec.RecHide {
			pending[location{rec.List.WithDir(graph.HiddenIn), rec.Neighbor}] = true
		}
	})
	if err != nil {
		return Report{}, err
	}

	// The metadata can be nil, because this Checker is used only to read derived counters.
	checker := New(host, nil)

	// The store does not have the log time. A later time is safe, because it only leaves more periods unchecked.
	s.now = time.Now().UnixMicro()
	for _, v := range s.views.all {
		s.now = max(s.now, v.EdgeTime)
	}
	checker.now = func() int64 { return s.now }

	c := s.comparison(checker)

	confirm := func(_ context.Context, edges []suspect) error {
		for _, e := range edges {
			if pending[e.at[forward]] || pending[e.at[inverse]] {
				s.report.Skipped++
			} else {
				c.reportEdge(e)
			}
		}
		return nil
	}

	err = s.run(ctx, c, confirm)

	s.report.ResolveStringIDs(s.views.schema, func(vertices []graph.Vertex) []string {
		texts := make([]string, len(vertices))
		for i, v := range vertices {
			texts[i], _ = codec.ReadStringID(store, v) // After an error, the finding keeps the internal ID.
		}
		return texts
	})
	return s.report, err
}

// offlineHost is a read-only Host. It holds the state machines of a stopped node by shard.
type offlineHost map[uint32]*state.Machine

// open opens every shard in the store and adds its view to views.
func (h offlineHost) open(store kv.Store, views *viewSet) (err error) {
	it, err := store.NewIter(kv.PrefixSpan(binary.BigEndian.AppendUint16(nil, codec.LocalPrefix)))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()

	cache := pagecache.New(64 << 20)
	for ok := it.First(); ok; {
		id := binary.BigEndian.Uint32(it.Key()[2:])
		if id >= graph.MaxShards {
			return kv.Corruptionf("the store contains shard %d, but shard IDs must be below %d", id, graph.MaxShards)
		}

		m, err := state.Open(state.Config{ID: id, Store: store, Lists: edgelist.DefaultOptions()}, cache)
		if err != nil {
			return err
		}
		h[id] = m
		if err := views.add(m.Views().Acquire()); err != nil {
			return err
		}

		ok = it.SeekGE(codec.AppendLocalKey(nil, id+1, 0))
	}
	return it.Error()
}

func (h offlineHost) close() {
	for _, m := range h { // any order: the machines are independent
		m.Close()
	}
}

func (h offlineHost) Replicas() (all []*Replica) {
	for _, id := range slices.Sorted(maps.Keys(h)) {
		r, _ := h.Replica(id)
		all = append(all, r)
	}
	return all
}

func (h offlineHost) Replica(id uint32) (*Replica, error) {
	return &Replica{Views: h[id].Views(), Acquire: h[id].Views().Acquire}, nil
}

func (offlineHost) Execute(context.Context, uint32, []byte) (graph.Position, error) {
	return 0, errors.ErrUnsupported
}

// forEachUndelivered calls fn with the outbox records that their receivers have not applied. All
// records for a shard on another node count as undelivered.
func (h offlineHost) forEachUndelivered(fn func(*codec.Record)) error {
	for _, r := range h.Replicas() {
		v := r.Views.Peek() // The store is offline, so the view stays open.
		streams, err := codec.ReadStreams(v.Snapshot, v.Shard)
		if err != nil {
			return err
		}
		for _, to := range slices.Sorted(maps.Keys(streams)) {
			var cursor graph.Position
			if receiver := h[to]; receiver != nil {
				cursor = receiver.Views().Received(v.Shard)
			}
			if err := forEachOutboxRecord(v, to, max(cursor, streams[to].Trimmed), fn); err != nil {
				return err
			}
		}
	}
	return nil
}
