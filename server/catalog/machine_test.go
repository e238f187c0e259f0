package catalog

import (
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"testing"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

// history applies random edits to a Machine and records the resulting maps.
type history struct {
	t        *testing.T
	rng      *rand.Rand
	store    *kvtest.Mem
	machine  *Machine
	entry    kv.LogEntry // the last one applied
	maps     []*Map      // all published maps
	accepted int
	rejected map[string]int
}

func newHistory(t *testing.T, rng *rand.Rand) *history {
	h := &history{t: t, rng: rng, store: kvtest.NewMem(nil), rejected: map[string]int{}}
	t.Cleanup(func() { h.store.Close() })
	h.machine = mustMachine(t, h.store)
	h.apply(mustCommand(t, 0, &catalogv1.Initialize{Map: initialMapOf(sample()).Proto()}))
	return h
}

func mustMachine(t *testing.T, store kv.Reader) *Machine {
	t.Helper()
	m, err := NewMachine(store)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// apply applies commands as one entry, writes the batch and publishes, as kv/shard does.
func (h *history) apply(cmds ...[]byte) []Result {
	h.t.Helper()
	h.entry.Index++
	h.entry.Commands = cmds
	results := applyTo(h.t, h.machine, h.store, h.entry)
	if m := h.machine.MapCache().Map(); len(h.maps) == 0 || m != h.maps[len(h.maps)-1] {
		h.maps = append(h.maps, m)
	}
	return results
}

func applyTo(t *testing.T, m *Machine, store kv.Store, e kv.LogEntry) []Result {
	t.Helper()
	raw, err := m.Apply(e)
	if err != nil {
		t.Fatal(err)
	}
	b := store.NewBatch()
	defer b.Close()
	if err := errors.Join(m.WriteBatch(b), b.Commit(kv.NoSync)); err != nil {
		t.Fatal(err)
	}
	m.Publish(e.Index)
	results := make([]Result, len(raw))
	for i, a := range raw {
		results[i] = a.(Result)
	}
	return results
}

// step applies an entry of one to three random edits.
func (h *history) step() {
	h.t.Helper()
	var cmds [][]byte
	now := h.machine.MapCache().Map()
	for range 1 + h.rng.Intn(3) {
		expected := uint64(AnyVersion)
		if h.rng.Intn(3) == 0 {
			expected = now.Version - uint64(h.rng.Intn(int(now.Version)))
		}
		cmds = append(cmds, mustCommand(h.t, expected, randomEdit(h.rng, now)))
	}
	for _, r := range h.apply(cmds...) {
		if r.Err == nil {
			h.accepted++
			continue
		}
		if r.Changed {
			h.t.Fatalf("a rejected edit changed the map: %+v", r)
		}
		for _, reason := range []error{ErrStale, ErrUninitialized, ErrNotFound, ErrRejected, ErrRemoved} {
			if errors.Is(r.Err, reason) {
				h.rejected[reason.Error()]++
			}
		}
	}
	if err := h.machine.MapCache().Map().Validate(); err != nil {
		h.t.Fatal(err)
	}
}

func randomEdit(rng *rand.Rand, m *Map) Edit {
	node := func() string { return fmt.Sprintf("n%d", rng.Intn(12)) }
	if rng.Intn(2) == 0 {
		node = func() string { return m.Nodes[rng.Intn(len(m.Nodes))].ID }
	}
	s := m.Shards[rng.Intn(len(m.Shards))]
	if rng.Intn(8) == 0 {
		s = m.Catalog
	}
	held := s.Replicas[rng.Intn(len(s.Replicas))].Node
	switch rng.Intn(13) {
	case 12:
		return &catalogv1.RaiseLevel{Level: uint32(rng.Intn(3))}
	case 0, 1:
		return NewRegisterNode(Node{
			ID: node(), PeerAddr: fmt.Sprint(rng.Intn(9)), Storage: rng.Intn(9) > 0, Gateway: rng.Intn(2) > 0,
			Level: uint32(2 + rng.Intn(9)),
		})
	case 2:
		return NewSetNodeState(node(), NodeState(rng.Intn(5)))
	case 3:
		return NewSetReplicas(s.ID, []Replica{{Node: node()}, {Node: node()}})
	case 4, 5:
		n := held
		if s.Moving != nil && s.Moving.To != "" {
			n = s.Moving.To
		}
		return &catalogv1.SetReplicaID{Shard: s.ID, Node: n, Id: kv.ReplicaID(n, uint64(rng.Intn(2)))}
	case 6, 7:
		move := &catalogv1.StartMove{Shard: s.ID, From: held, To: node()}
		if rng.Intn(4) == 0 {
			move.From = ""
		} else if rng.Intn(4) == 0 {
			move.To = ""
		}
		return move
	case 8:
		return &catalogv1.FinishMove{Shard: s.ID}
	case 9:
		return &catalogv1.CancelMove{Shard: s.ID}
	case 10:
		if rng.Intn(2) == 0 {
			return &catalogv1.SetSchema{Text: []byte(fmt.Sprint(rng.Intn(3)))}
		}
		if rng.Intn(2) == 0 {
			return &catalogv1.SetKeys{Text: []byte(fmt.Sprint(rng.Intn(3)))}
		}
		return &catalogv1.SetReplication{Replicas: int64(rng.Intn(MaxReplication + 1))}
	}
	return &catalogv1.FinishSplit{Shard: s.ID, At: uint32(rng.Intn(kv.NumSlots)), New: uint32(rng.Intn(40))}
}

func TestRandomEditsKeepMapValidAndReplicasEqual(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	rejected := map[string]int{}
	for seed := range int64(20) {
		h := newHistory(t, rand.New(rand.NewSource(seed)))
		twinStore := kvtest.NewMem(nil)
		twin := mustMachine(t, twinStore)
		applyTo(t, twin, twinStore, h.entry)
		for i := range 150 {
			h.step()
			applyTo(t, twin, twinStore, h.entry) // a replica that applies the same entries
			if i%10 == 0 {
				mustEqual(t, mustMachine(t, h.store).MapCache().Map().Encode(), h.machine.MapCache().Map().Encode())
			}
		}
		mustEqual(t, twin.MapCache().Map().Encode(), h.machine.MapCache().Map().Encode())
		mustEqual(t, dump(t, twinStore), dump(t, h.store))
		for reason, n := range h.rejected {
			rejected[reason] += n
		}
	}
	t.Log(rejected)
	for _, reason := range []error{ErrStale, ErrNotFound, ErrRejected, ErrRemoved} {
		if rejected[reason.Error()] == 0 {
			t.Errorf("no edit was rejected with %v", reason)
		}
	}
}

func dump(t *testing.T, r kv.Reader) (rows []string) {
	forEachRow(t, r, func(k, v []byte) { rows = append(rows, fmt.Sprintf("%x=%x", k, v)) })
	return rows
}

func TestPublishedMapsAreImmutable(t *testing.T) {
	h := newHistory(t, rand.New(rand.NewSource(9)))
	var want [][]byte
	for range 200 {
		h.step()
		for _, m := range h.maps[len(want):] {
			want = append(want, m.Encode())
		}
	}
	for i, m := range h.maps {
		mustEqual(t, m.Encode(), want[i])
	}
}

func TestWriteBatchWritesOnlyChangedRows(t *testing.T) {
	h := newHistory(t, rand.New(rand.NewSource(1)))
	for e, want := range map[Edit]int{
		NewSetNodeState("d", Draining):                       2,
		&catalogv1.SetReplication{Replicas: 2}:               2,
		&catalogv1.CancelMove{Shard: 1}:                      2,
		&catalogv1.FinishSplit{Shard: 9, At: 1500, New: 100}: 3,
		&catalogv1.SetReplication{Replicas: 0}:               0, // rejected
	} {
		if _, err := h.machine.Apply(kv.LogEntry{Commands: [][]byte{mustCommand(t, AnyVersion, e)}}); err != nil {
			t.Fatal(err)
		}
		b := h.store.NewBatch()
		if err := h.machine.WriteBatch(b); err != nil || b.Count() != want {
			t.Errorf("%T: %d rows, want %d; %v", e, b.Count(), want, err)
		}
		if err := errors.Join(b.Commit(kv.NoSync), b.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestUnknownCommandsStopTheMachine(t *testing.T) {
	h := newHistory(t, rand.New(rand.NewSource(1)))
	good := mustCommand(t, AnyVersion, &catalogv1.SetReplication{Replicas: 1})
	for _, bad := range [][]byte{{}, {2}, {formatVersion, 12, 0}, append(slices.Clone(good), 0), good[:len(good)-1]} {
		m := mustMachine(t, h.store)
		if _, err := m.Apply(kv.LogEntry{Index: 5, Commands: [][]byte{good, bad}}); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("%x: %v", bad, err)
		}
		if _, err := m.Apply(kv.LogEntry{Index: 6, Commands: [][]byte{good}}); err == nil {
			t.Errorf("%x: Apply succeeded after a malformed command", bad)
		}
		b := h.store.NewBatch()
		if m.WriteBatch(b) == nil {
			t.Errorf("%x: a partially applied entry was written", bad)
		}
		b.Close()
	}
}

func TestAMachineRestoresFromItsStore(t *testing.T) {
	h := newHistory(t, rand.New(rand.NewSource(1)))
	own := kvtest.NewMem(nil)
	defer own.Close()
	behind := mustMachine(t, own)
	if behind.MapCache().Map().Version != 0 {
		t.Fatal("an empty store has a map")
	}
	for range 20 {
		h.step()
	}
	behind.store = h.store // Simulate installing a snapshot from another replica.
	newer := behind.MapCache().NewerThan(0)
	if err := behind.Restore(); err != nil {
		t.Fatal(err)
	}
	behind.Publish(1)
	<-newer
	mustEqual(t, behind.MapCache().Map().Encode(), h.machine.MapCache().Map().Encode())
	behind.SetLeader(true)
	if !behind.IsLeader() {
		t.Error("Leading")
	}
}

func TestMalformedRowsAreCorruption(t *testing.T) {
	h := newHistory(t, rand.New(rand.NewSource(1)))
	rows := map[string][]byte{rowPrefix + "z": nil}
	forEachRow(t, h.store, func(k, v []byte) { rows[string(k)] = slices.Clone(v) })
	for key, value := range rows {
		for _, bad := range [][]byte{{}, {9}, value[:max(0, len(value)-1)], append(slices.Clone(value), 1)} {
			store := h.store.AfterKill()
			b := store.NewBatch()
			if err := errors.Join(b.Set([]byte(key), bad), b.Commit(kv.NoSync), b.Close()); err != nil {
				t.Fatal(err)
			}
			if _, err := NewMachine(store); !errors.Is(err, kv.ErrCorruption) {
				t.Errorf("row %q = %x: %v", key, bad, err)
			}
			store.Close()
		}
	}
}

func TestALostRowIsCorruption(t *testing.T) {
	h := newHistory(t, rand.New(rand.NewSource(1)))
	forEachRow(t, h.store.AfterKill(), func(k, _ []byte) {
		if string(k) == rowNode+"d" || string(k) == rowNode+"e" {
			return // Nodes d and e have no replicas.
		}
		store := h.store.AfterKill()
		defer store.Close()
		b := store.NewBatch()
		if err := errors.Join(b.Delete(k), b.Commit(kv.NoSync), b.Close()); err != nil {
			t.Fatal(err)
		}
		if m, err := NewMachine(store); err == nil {
			t.Errorf("without row %q: %+v", k, m.MapCache().Map())
		}
	})
}

func TestRowsUseCatalogPrefix(t *testing.T) {
	h := newHistory(t, rand.New(rand.NewSource(1)))
	forEachRow(t, h.store, func(k, _ []byte) {
		if k[0] != 0xff || k[1] != 0xf1 {
			t.Errorf("row %x", k)
		}
	})
}
