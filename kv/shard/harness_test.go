package shard

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
	"github.com/lianadb/liana/proto/clocktest"
)

var poll = polltest.Poller{Interval: time.Millisecond, Timeout: time.Minute}

func TestMain(m *testing.M) {
	if dir := os.Getenv(killDirEnv); dir != "" {
		serveUntilKilled(dir)
	}
	goleak.VerifyTestMain(m)
}

// counterMachine is a state machine of counters. The command "name", optionally followed by a space
// and padding, increments a counter and returns its value. "seq n" fails unless it is the nth such
// command. "corrupt" returns an error, and "panic" panics.
type counterMachine struct {
	shard      uint32
	store      kv.Store
	block      chan struct{} // when not nil, Apply waits for it to be closed
	deferWrite func() bool   // if non-nil, decides the result of PublishUnwritten

	values, dirty map[string]int64
	history       []kv.LogEntry // applied entries, without their commands

	mu             sync.Mutex
	published      map[string]int64
	publishedIndex uint64
	leaderChanges  []bool
}

// newCounterMachine loads a machine from a state store.
func newCounterMachine(t testing.TB, state kv.Store, shard uint32) *counterMachine {
	t.Helper()
	m := &counterMachine{shard: shard, store: state, values: map[string]int64{}, dirty: map[string]int64{}}
	if err := m.load(state); err != nil {
		t.Fatal(err)
	}
	m.published = maps.Clone(m.values)
	return m
}

func (m *counterMachine) prefix() []byte { return binary.BigEndian.AppendUint32([]byte{1}, m.shard) }

func (m *counterMachine) load(state kv.Store) error {
	it, err := state.NewIter(kv.PrefixSpan(m.prefix()))
	if err != nil {
		return err
	}
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.Value()
		if err != nil {
			return errors.Join(err, it.Close())
		}
		m.values[string(it.Key()[5:])] = int64(binary.BigEndian.Uint64(v))
	}
	return errors.Join(it.Error(), it.Close())
}

func (m *counterMachine) Apply(e kv.LogEntry) ([]any, error) {
	if m.block != nil {
		<-m.block
	}
	var results []any
	for _, c := range e.Commands {
		switch string(c) {
		case "corrupt":
			return nil, kv.Corruptionf("unknown command")
		case "panic":
			panic("requested by the test")
		}
		name, rest, _ := strings.Cut(string(c), " ")
		if name == "seq" {
			number, _, _ := strings.Cut(rest, " ")
			if number != strconv.FormatInt(m.values[name]+1, 10) {
				return nil, kv.Corruptionf("command %s after %d: lost or applied twice", number, m.values[name])
			}
		}
		m.values[name]++
		m.dirty[name] = m.values[name]
		results = append(results, m.values[name])
	}
	e.Commands = nil
	m.history = append(m.history, e)
	return results, nil
}

func (m *counterMachine) WriteBatch(b kv.Batch) error {
	for name, v := range m.dirty {
		if err := b.Set(append(m.prefix(), name...), binary.BigEndian.AppendUint64(nil, uint64(v))); err != nil {
			return err
		}
	}
	return nil
}

func (m *counterMachine) Publish(applied uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.Copy(m.published, m.dirty)
	clear(m.dirty)
	m.publishedIndex = applied
}

func (m *counterMachine) PublishUnwritten(applied uint64) bool {
	if m.deferWrite == nil || !m.deferWrite() {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.Copy(m.published, m.dirty)
	m.publishedIndex = applied
	return true
}

func (m *counterMachine) Parts() kv.SpanSet { return kv.SpanSet{Data: kv.PrefixSpan(m.prefix())} }

func (m *counterMachine) Restore() error {
	m.values, m.dirty = map[string]int64{}, map[string]int64{}
	if err := m.load(m.store); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.published = maps.Clone(m.values)
	return nil
}

func (m *counterMachine) SetLeader(leading bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leaderChanges = append(m.leaderChanges, leading)
}

func (m *counterMachine) get(name string) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.published[name]
}

// testNode is a node whose stores survive restarts.
type testNode struct {
	t          testing.TB
	state, log kv.Store
	stable     string
	cfg        func(*NodeConfig)

	node     *Node
	shards   map[uint32]*Shard
	machines map[uint32]*counterMachine
}

func newTestNode(t testing.TB, state, log kv.Store, cfg func(*NodeConfig)) *testNode {
	t.Helper()
	r := &testNode{t: t, state: state, log: log, stable: filepath.Join(t.TempDir(), "raft.db"), cfg: cfg}
	t.Cleanup(r.close)
	return r
}

func newMemNode(t testing.TB, cfg func(*NodeConfig)) *testNode {
	t.Helper()
	return newTestNode(t, kvtest.NewMem(nil), kvtest.NewMem(nil), cfg)
}

func (tn *testNode) config() NodeConfig {
	cfg := NodeConfig{
		State: tn.state, Log: tn.log, StablePath: tn.stable, NodeID: "n1", Heartbeat: 10 * time.Millisecond,
	}
	if tn.cfg != nil {
		tn.cfg(&cfg)
	}
	return cfg
}

// open opens the node without shards.
func (tn *testNode) open() {
	tn.t.Helper()
	n, err := OpenNode(tn.config())
	if err != nil {
		tn.t.Fatal(err)
	}
	tn.node, tn.shards, tn.machines = n, map[uint32]*Shard{}, map[uint32]*counterMachine{}
}

// start opens the node with shards 1..n and waits until they lead.
func (tn *testNode) start(n uint32) *testNode {
	tn.t.Helper()
	tn.open()
	for id := uint32(1); id <= n; id++ {
		tn.startShard(id)
	}
	for _, s := range tn.shards {
		if err := s.WaitForLeadership(ctx(tn.t)); err != nil {
			tn.t.Fatal(err)
		}
	}
	return tn
}

func (tn *testNode) startShard(id uint32) {
	tn.t.Helper()
	m := newCounterMachine(tn.t, tn.state, id)
	s, err := tn.node.StartShard(Config{ID: id, Machine: m})
	if err != nil {
		tn.t.Fatal(err)
	}
	tn.shards[id], tn.machines[id] = s, m
}

func (tn *testNode) replicas() []uint32 {
	tn.t.Helper()
	ids, err := tn.node.Replicas()
	if err != nil {
		tn.t.Fatal(err)
	}
	return ids
}

func (tn *testNode) close() {
	if tn.node != nil {
		if err := tn.node.Close(); err != nil {
			tn.t.Error(err)
		}
		tn.node = nil
	}
}

// crash closes the node and replaces each store s with after(s), which simulates the loss of data.
func (tn *testNode) crash(after func(kv.Store) kv.Store) {
	tn.t.Helper()
	// Copy the state first, so that it is not ahead of the log while the node keeps running.
	state := after(tn.state)
	log := after(tn.log)
	b, err := os.ReadFile(tn.stable)
	if err != nil {
		tn.t.Fatal(err)
	}
	tn.close()
	tn.stable = filepath.Join(tn.t.TempDir(), "raft.db")
	if err := os.WriteFile(tn.stable, b, 0o600); err != nil {
		tn.t.Fatal(err)
	}
	tn.state, tn.log = state, log
}

func powerLoss(s kv.Store) kv.Store { return s.(*kvtest.Mem).AfterPowerLoss() }

func (tn *testNode) add(shard uint32, name string) int64 {
	tn.t.Helper()
	v, err := tn.shards[shard].Propose(ctx(tn.t), []byte(name))
	if err != nil {
		tn.t.Fatal(err)
	}
	return v.(int64)
}

// ctx returns a context with a generous timeout.
func ctx(t testing.TB) context.Context {
	c, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return c
}

// withFakeClock runs test in a synctest bubble. Time advances only while all goroutines are blocked,
// so durations do not depend on the speed of the machine. The test must not transfer leadership to a
// replica with a slow log, because Raft busy-waits for that replica and the clock would stop.
func withFakeClock(t *testing.T, test func(*testing.T)) {
	pebbletest.EmptyPools()
	defer pebbletest.EmptyPools()

	clocktest.Run(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // Let the remaining timeouts expire.
		test(t)
	})
}

// checkDuration fails the test if do takes longer than limit. It requires withFakeClock.
func checkDuration(t *testing.T, what string, limit time.Duration, do func()) {
	t.Helper()
	synctest.Wait() // This panics unless the test runs under withFakeClock.
	start := time.Now()
	do()
	if elapsed := time.Since(start); elapsed > limit {
		t.Errorf("%s took %v, want at most %v", what, elapsed, limit)
	}
}

// faultyStore injects errors and delays for the keys with a given prefix.
type faultyStore struct {
	kv.Store
	mu       sync.Mutex
	prefix   []byte
	getErr   error         // returned by Get
	setErr   error         // returned by Commit
	setWait  chan struct{} // if non-nil, Commit waits until it is closed
	setDelay time.Duration // added to each Commit
	waiting  atomic.Int64  // commits that wait for setWait
}

func (f *faultyStore) set(change func(f *faultyStore)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(f)
}

func (f *faultyStore) Get(dst, key []byte) ([]byte, error) {
	f.mu.Lock()
	err := f.getErr
	hit := bytes.HasPrefix(key, f.prefix)
	f.mu.Unlock()
	if err != nil && hit {
		return dst, err
	}
	return f.Store.Get(dst, key)
}

func (f *faultyStore) NewBatch() kv.Batch { return &faultyBatch{Batch: f.Store.NewBatch(), store: f} }

type faultyBatch struct {
	kv.Batch
	store *faultyStore
	hit   bool
}

func (b *faultyBatch) Set(key, value []byte) error {
	b.store.mu.Lock()
	b.hit = b.hit || bytes.HasPrefix(key, b.store.prefix)
	b.store.mu.Unlock()
	return b.Batch.Set(key, value)
}

func (b *faultyBatch) Commit(d kv.Durability) error {
	if b.hit {
		b.store.mu.Lock()
		err, wait, elapsed := b.store.setErr, b.store.setWait, b.store.setDelay
		b.store.mu.Unlock()
		time.Sleep(elapsed)
		if wait != nil {
			b.store.waiting.Add(1)
			<-wait
			b.store.waiting.Add(-1)
		}
		if err != nil {
			return err
		}
	}
	return b.Batch.Commit(d)
}

func names(n int) []string {
	out := make([]string, n)
	for i := range out {
		out[i] = fmt.Sprintf("c%d", i)
	}
	return out
}

func testContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), time.Minute)
}

func newPipe(t *testing.T) (a, b net.Conn) {
	t.Helper()
	x, y := net.Pipe()
	t.Cleanup(func() { x.Close(); y.Close() })
	return x, y
}

// WaitForLeadership waits until this replica is the leader and accepts proposals.
func (s *Shard) WaitForLeadership(ctx context.Context) error {
	t := time.NewTicker(time.Millisecond)
	defer t.Stop()
	for s.proposer.openTerm.Load() == 0 {
		select {
		case <-t.C:
		case <-s.fault.ch:
		case <-s.done:
			if s.fault.get() == nil { // A failed replica also stops.
				return fmt.Errorf("shard %v: %w", kv.ShardName(s.id), kv.ErrStopped)
			}
		case <-ctx.Done():
			return fmt.Errorf("shard %v: wait for leadership: %w", kv.ShardName(s.id), ctx.Err())
		}
		if err := s.fault.get(); err != nil {
			return fmt.Errorf("shard %v: %w: %w", kv.ShardName(s.id), kv.ErrReplicaFailed, err)
		}
	}
	return nil
}
