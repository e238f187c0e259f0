package archive

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/kv/statemachine"
)

// Archive is the state that a backup holds, in a store of its own: no replicas, no log, but
// the state machines of all its shards.
type Archive struct {
	store kv.Store
	cache *pagecache.Cache
	// Of Settle.
	shards map[uint32]*settling
	// Entries of which the application was begun, and ended.
	begun, ended atomic.Uint64
}

// New returns an archive in an empty store.
func New(store kv.Store) *Archive {
	return &Archive{store: store, cache: pagecache.New(64 << 20), shards: map[uint32]*settling{}}
}

// Shard is a shard of a backup.
type Shard struct {
	ID          uint32
	First, Last graph.Slot
	Time        int64 // log time, µs
}

// Load takes over a shard. next calls its argument with the rows, in the order of keys.
func (a *Archive) Load(s Shard, rows func(add func(key, value []byte) error) error) (err error) {
	if s.ID >= graph.MaxShards || s.First > s.Last || s.Last >= graph.NumSlots || a.shards[s.ID] != nil {
		return kv.Corruptionf("backup: shard %d of slots %d to %d", s.ID, s.First, s.Last)
	}
	r, err := a.store.Replace(codec.ShardParts(s.ID, &graph.ShardDescriptor{First: s.First, Last: s.Last, Shard: s.ID}))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	err = rows(func(key, value []byte) error {
		if !codec.IsKnownKey(key) {
			return kv.Corruptionf("row of an unknown kind: key %x", key)
		}
		return r.Set(key, value)
	})
	if err == nil {
		err = r.Commit(nil)
	}
	if err != nil {
		return fmt.Errorf("shard %d: %w", s.ID, err)
	}
	a.shards[s.ID] = &settling{of: a, now: s.Time}
	return nil
}

// settling is a shard whose outbox is being emptied. It is the peers of its outbox: what is
// delivered or proposed is applied at once.
type settling struct {
	of  *Archive
	now int64

	mu     sync.Mutex // held while the machine is called
	m      *state.Machine
	outbox *outbox.Outbox
}

// settleStall is how long nothing may happen before the streams do not fit together.
const settleStall = 30 * time.Second

// DrainOutboxes delivers what was on its way between the shards when the backup was made, by what
// delivers it in a cluster: after it both ends of each edge are there, and each count is
// complete.
func (a *Archive) DrainOutboxes(ctx context.Context) (err error) {
	defer func() {
		for _, s := range a.shards {
			s.lead(false)
		}
		for _, s := range a.shards { // once none sends another anything
			s.close()
		}
	}()
	for id, s := range a.shards {
		s.m, err = state.Open(state.Config{ID: id, Store: a.store, Lists: edgelist.DefaultOptions()}, a.cache)
		if err != nil {
			return err
		}
		if v := s.m.Views().Peek(); v.Schema == nil || v.Descriptor == nil {
			return kv.Corruptionf("backup: shard %d has no schema, or no slots", id)
		}
		s.outbox = outbox.New(s.m.Views(), s)
		s.m.SetOutboxListener(s.outbox)
	}
	for _, s := range a.shards { // once all are open
		s.lead(true)
	}
	for last, since := a.begun.Load(), time.Now(); ; {
		before := a.begun.Load()
		// What is being applied may have more to deliver.
		if a.ended.Load() == before && a.delivered() && a.begun.Load() == before {
			return a.fault()
		}
		if err := errors.Join(a.fault(), ctx.Err()); err != nil {
			return err
		}
		if before != last {
			last, since = before, time.Now()
		} else if time.Since(since) > settleStall {
			return kv.Corruptionf("backup: its shards do not fit together: what one has sent another does not take")
		}
		time.Sleep(time.Millisecond)
	}
}

// delivered reports whether all outboxes are empty as far as a look at each can tell.
func (a *Archive) delivered() bool {
	for _, s := range a.shards {
		if !s.outbox.AckedUpTo(math.MaxUint64) {
			return false
		}
	}
	return true
}

func (a *Archive) fault() error {
	for _, s := range a.shards {
		if f := s.m.Views().Fault(); f != nil {
			return f
		}
	}
	return nil
}

func (s *settling) lead(leading bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.m != nil {
		s.m.SetLeader(leading)
	}
}

func (s *settling) close() {
	if s.m == nil {
		return
	}
	s.m.Close()
	s.m = nil
}

// apply makes an entry of one command. s.mu is held.
func (s *settling) apply(cmd []byte) (any, error) {
	n := s.of.begun.Add(1)
	defer s.of.ended.Add(1)
	res, err := s.m.Apply(statemachine.Entry{Index: n, Term: 1, Now: s.now, Commands: [][]byte{cmd}})
	if err != nil {
		return nil, err
	}
	return res[0], s.m.Commit()
}

// Send implements peers.
func (s *settling) Send(_ context.Context, to uint32, cmd []byte) (outbox.Future, bool, error) {
	other := s.of.shards[to]
	if other == nil {
		return nil, false, fmt.Errorf("shard %d is not in the backup", to)
	}
	other.mu.Lock()
	defer other.mu.Unlock()
	res, err := other.apply(cmd)
	if err != nil {
		return nil, false, err
	}
	return outbox.Completed{Value: res}, false, nil
}

// ProposeLocal implements peers. Who holds the machine may wait for the sender that calls: then
// the proposal is lost, which the sender makes good.
func (s *settling) ProposeLocal(_ uint32, cmd []byte) error {
	if !s.mu.TryLock() {
		return shard.ErrBusy
	}
	defer s.mu.Unlock()
	_, err := s.apply(cmd)
	return err
}

// ObserveOwners implements peers: the shards of a backup know who owns slots.
func (s *settling) ObserveOwners(graph.Owners) {}

// Check proves what is in the archive.
func (a *Archive) Check(ctx context.Context, progress func(check.Progress)) (check.Report, error) {
	return check.Offline(ctx, a.store, progress)
}

// Schema returns the newest schema of the shards, as BeginRestore takes it, and the position
// that none has passed.
func (a *Archive) Schema() (schema []byte, last uint64, err error) {
	var s *graph.Schema
	for id := range a.shards { // any order: the newest counts
		text, err := codec.ReadLocal(a.store, id, codec.LocalSchema)
		if err != nil {
			return nil, 0, err
		}
		own, err := graph.DecodeSchema(text)
		if err != nil {
			return nil, 0, kv.Corruptionf("%w", err)
		}
		if s == nil || own.Version > s.Version {
			s, schema = own, text
		}
		row, err := codec.ReadLocal(a.store, id, codec.LocalMeta)
		if err != nil {
			return nil, 0, err
		}
		meta, err := codec.DecodeMeta(row)
		if err != nil {
			return nil, 0, err
		}
		last = max(last, meta.Position)
	}
	return schema, last, nil
}

// Rows calls do with the rows of a range of slots that a restored shard begins with.
func (a *Archive) Rows(first, last graph.Slot, do func(key, value []byte) error) error {
	it, err := a.store.NewIter(codec.DataSpan(&graph.ShardDescriptor{First: first, Last: last}))
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		var value []byte
		if value, err = it.Value(); err == nil && codec.InBackup(it.Key()) {
			err = do(it.Key(), value)
		}
	}
	return errors.Join(err, it.Error(), it.Close())
}

// SlotBytes returns the total size of the keys and values that Rows yields, indexed by slot.
func (a *Archive) SlotBytes(ctx context.Context) ([]uint64, error) {
	sizes := make([]uint64, graph.NumSlots)
	err := a.Rows(0, graph.NumSlots-1, func(key, value []byte) error {
		sizes[binary.BigEndian.Uint16(key)] += uint64(len(key) + len(value))
		return ctx.Err()
	})
	return sizes, err
}
