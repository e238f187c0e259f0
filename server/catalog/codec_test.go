package catalog

import (
	"encoding/hex"
	"errors"
	"math/rand"
	"reflect"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

// A failure means that existing data can no longer be read. Add a new formatVersion instead of
// changing a golden file.
func TestGoldenFormat(t *testing.T) {
	for name, got := range map[string][]byte{
		"map.v3": fullSample().Encode(), "delta.v3": fullSample().Since(850).Encode(),
		"commands.v3": goldenCommands(t), "rows.v3": goldenRows(t),
	} {
		goldentest.Check(t, name, []byte(hex.Dump(got)))
	}
}

// fullSample returns a map that uses every field of the encoding.
func fullSample() *Map {
	m := withKeys()
	m.Bootstrapping, m.LastBackup, m.DeletionVersion = true, 1_797_487_262, 840
	m.Scrub = []byte("state")
	m.PrimaryRegion = "east"
	m.Nodes[0].Region = "east"
	m.ArchiveStart, m.ArchiveTime, m.BackupProblem = 1_797_400_000, 1_797_487_300, "disk full"
	m.Shards[0].Replicas, m.Shards[0].Moving = []Replica{{Node: "a"}}, &Move{To: "b", Next: "d"}
	m.Shards[1].Splitting, m.Shards[1].Version = &Split{At: 1500, New: 10}, 2
	return m
}

func TestEveryFieldOfMapIsEncoded(t *testing.T) {
	v := reflect.ValueOf(*fullSample())
	for i := range v.NumField() {
		if v.Field(i).IsZero() {
			t.Errorf("the sample does not set %s", v.Type().Field(i).Name)
		}
	}
	got, err := DecodeMap(fullSample().Encode())
	if err != nil {
		t.Fatal(err)
	}
	mustEqual(t, got, fullSample())
}

func TestDeltaOmitsUnchangedKeys(t *testing.T) {
	m := withKeys()
	same := m.Since(m.KeysVersion).Encode()
	if len(same) >= len(m.Since(850).Encode()) || strings.Contains(string(same), string(m.Keys)) {
		t.Errorf("the delta contains unchanged keys: %q", same)
	}
}

func TestEarlierBackupTimeReplacesLaterOne(t *testing.T) {
	edit := &catalogv1.RecordBackup{Time: 1_797_487_262}
	w := newState(*sample())
	for _, e := range []Edit{
		&catalogv1.RecordBackup{Time: edit.Time + 1}, edit, &catalogv1.SetReplication{Replicas: 5},
	} {
		if changed, err := w.apply(AnyVersion, e); !changed || err != nil {
			t.Fatalf("%+v: changed = %v, %v", e, changed, err)
		}
	}
	delta := w.m.Since(sample().Version).Encode()
	d, err := DecodeDelta(delta)
	if err != nil {
		t.Fatal(err)
	}
	if m, err := sample().Advance(d); err != nil || m.LastBackup != edit.Time || m.Replication != 5 {
		t.Errorf("map = %+v, %v; want the last backup at %d", m, err, edit.Time)
	}
}

func TestOnlyRetirementClearsArchiveTime(t *testing.T) {
	w := newState(*sample())
	for _, step := range []struct {
		edit       *catalogv1.RecordBackup
		start, end int64
	}{
		{&catalogv1.RecordBackup{Archive: true, ArchiveStart: 10, Time: 20}, 10, 20},
		{&catalogv1.RecordBackup{Archive: true, ArchiveStart: 10, Time: 15, Problem: "gap"}, 10, 15},
		{&catalogv1.RecordBackup{Archive: true, Problem: "unreadable"}, 0, 15},
		{&catalogv1.RecordBackup{Archive: true}, 0, 0},
	} {
		if _, err := w.apply(AnyVersion, step.edit); err != nil {
			t.Fatal(err)
		}
		if w.m.ArchiveStart != step.start || w.m.ArchiveTime != step.end || w.m.BackupProblem != step.edit.Problem {
			t.Errorf("%v: got %d to %d and %q", step.edit, w.m.ArchiveStart, w.m.ArchiveTime, w.m.BackupProblem)
		}
	}
}

// withKeys returns the sample map with API keys added.
func withKeys() *Map {
	m := sample()
	m.KeysVersion, m.Keys = 895, []byte("hashes")
	return m
}

func TestOtherFormatVersionsAreRejected(t *testing.T) {
	for _, version := range []byte{formatVersion - 1, formatVersion + 1} {
		encodedMap, cmd := sample().Encode(), mustCommand(t, 1, &catalogv1.CancelMove{})
		encodedMap[0], cmd[0] = version, version
		_, mapErr := DecodeMap(encodedMap)
		_, _, cmdErr := DecodeCommand(cmd)
		for _, err := range []error{mapErr, cmdErr} {
			if err == nil || !strings.Contains(err.Error(), "unsupported format version") {
				t.Errorf("version %d: got %v, want an unsupported format error", version, err)
			}
		}
	}
}

// goldenEdits returns the edits that are encoded in the golden command file.
func goldenEdits() []Edit {
	return []Edit{
		&catalogv1.Initialize{Map: initialMapOf(sample()).Proto()},
		NewRegisterNode(Node{
			ID: "a", PeerAddr: "p:1", GRPCAddr: "g:2", Gateway: true, Storage: true, Zone: "z", Level: 2,
		}),
		NewSetNodeState("a", Draining),
		NewSetReplicas(1, []Replica{{Node: "a", ID: kv.ReplicaID("a", 5)}, {Node: "b"}}),
		&catalogv1.SetReplicaID{Shard: CatalogShard, Node: "a", Id: kv.ReplicaID("a", 7)},
		&catalogv1.StartMove{Shard: 300, From: "a", To: "b"},
		&catalogv1.FinishMove{Shard: 300},
		&catalogv1.CancelMove{Shard: 300},
		&catalogv1.SetSchema{Text: []byte("text")},
		&catalogv1.SetReplication{Replicas: 5},
		&catalogv1.FinishSplit{Shard: 1, At: 3000, New: 70000},
		&catalogv1.RaiseLevel{Level: 3},
		&catalogv1.StartSplit{Shard: 9, At: 1500, New: 10},
		&catalogv1.StartMove{To: "b", Next: "d"},
		&catalogv1.FastForward{Map: sample().Proto()},
		&catalogv1.SetKeys{Text: []byte("hashes")},
		&catalogv1.RecordBackup{Time: 1_797_487_262},
		&catalogv1.DeleteGateway{Id: "g"},
		&catalogv1.SetReadReplicas{Shard: 1, Nodes: []string{"b", "d"}},
		&catalogv1.RecordScrub{Scrub: []byte("state")},
		&catalogv1.SetPrimaryRegion{Region: "west"},
	}
}

func goldenCommands(t *testing.T) []byte {
	var all []byte
	for i, e := range goldenEdits() {
		b := mustCommand(t, uint64(i*100), e)
		expected, got, err := DecodeCommand(b)
		if err != nil || expected != uint64(i*100) {
			t.Fatalf("%T: %d, %v", e, expected, err)
		}
		if !proto.Equal(got, e) {
			t.Fatalf("decoded %v, want %v", got, e)
		}
		all = append(append(all, byte(len(b))), b...)
	}
	return all
}

func mustCommand(t testing.TB, expected uint64, e Edit) []byte {
	t.Helper()
	b, err := EncodeCommand(expected, e)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func goldenRows(t *testing.T) []byte {
	store := kvtest.NewMem(nil)
	defer store.Close()
	w := newState(*fullSample())
	b := store.NewBatch()
	defer b.Close()
	if err := errors.Join(w.writeChanges(b), b.Commit(kv.Sync)); err != nil {
		t.Fatal(err)
	}
	var all []byte
	forEachRow(t, store, func(key, value []byte) {
		all = append(append(all, byte(len(key))), key...)
		all = append(append(all, byte(len(value))), value...)
	})
	m, err := load(store)
	if err != nil {
		t.Fatal(err)
	}
	mustEqual(t, m, fullSample())
	return all
}

func forEachRow(t *testing.T, r kv.Reader, f func(key, value []byte)) {
	t.Helper()
	it, err := r.NewIter(kv.Span{})
	if err != nil {
		t.Fatal(err)
	}
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.Value()
		if err != nil {
			t.Fatal(err)
		}
		f(it.Key(), v)
	}
}

// An edit with a bad value must be rejected. It must neither stop the catalog nor enter the map.
func TestEditsWithInvalidValuesAreRejected(t *testing.T) {
	long := strings.Repeat("x", 65)
	broken := sample().Proto()
	broken.Version, broken.Shards[1].Last = 1000, 1<<16+1023
	for _, e := range []Edit{
		&catalogv1.Initialize{}, &catalogv1.Initialize{Map: &catalogv1.Map{Version: 1}},
		&catalogv1.FastForward{Map: broken},
		&catalogv1.RegisterNode{}, NewRegisterNode(Node{ID: long, Storage: true, Level: 2}),
		NewRegisterNode(Node{ID: "a", Zone: long, Storage: true, Level: 2}),
		NewRegisterNode(Node{ID: "a", Zone: "\xff", Storage: true, Level: 2}),
		NewSetNodeState("a", 9), NewSetNodeState("a", 1<<8+Draining),
		NewSetReplicas(0, []Replica{{Node: "a", ID: "a-1"}}), NewSetReplicas(0, make([]Replica, 8)),
		&catalogv1.SetReplicaID{Shard: 9, Node: "a", Id: "b-0000000000000001"},
		&catalogv1.SetReplication{Replicas: -1}, &catalogv1.SetReplication{Replicas: 8},
		&catalogv1.SetSchema{Text: make([]byte, MaxSchema+1)}, &catalogv1.SetKeys{Text: make([]byte, MaxKeys+1)},
		&catalogv1.FinishSplit{At: 4096, New: 50}, &catalogv1.StartSplit{At: 1<<16 + 5, New: 50},
		&catalogv1.RecordBackup{}, &catalogv1.RecordBackup{Time: -1},
	} {
		h := newHistory(t, nil)
		cmd, err := EncodeCommand(AnyVersion, e)
		if err == nil {
			err = h.apply(cmd)[0].Err
		}
		if !errors.Is(err, ErrRejected) || h.machine.MapCache().Map().Version != 1 {
			t.Errorf("%T %.100v: %v", e, e, err)
		}
	}
}

func TestEveryEditHasGoldenBytesAndAnEvaluation(t *testing.T) {
	names := map[string]bool{}
	for _, e := range goldenEdits() {
		names[EditName(e)] = true
		_, _ = newState(*sample()).apply(AnyVersion, e)
	}
	if want := editFields().Fields().Len(); len(names) != want {
		t.Errorf("goldenEdits has %d kinds of edit, want %d", len(names), want)
	}
}

// A replica that ignored the fields of a newer version would diverge from the others.
func TestUnknownFieldsAreRejected(t *testing.T) {
	unknown := protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 1)
	node := &catalogv1.Node{Id: "a"}
	node.ProtoReflect().SetUnknown(unknown)
	for name, b := range map[string][]byte{
		"no edit":       {formatVersion},
		"unknown edit":  append([]byte{formatVersion}, unknown...),
		"unknown field": mustCommand(t, 1, &catalogv1.RegisterNode{Node: node}),
	} {
		if _, e, err := DecodeCommand(b); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("%s: %+v, %v", name, e, err)
		}
	}
}

func TestDeltasAddUpToTheMap(t *testing.T) {
	rng := rand.New(rand.NewSource(3))
	h := newHistory(t, rng)
	for range 400 {
		h.step()
	}
	last := h.maps[len(h.maps)-1]
	if last.Version < 200 {
		t.Fatalf("only %d edits changed the map", last.Version)
	}
	for range 300 {
		i := rng.Intn(len(h.maps))
		j := i + rng.Intn(len(h.maps)-i)
		base := h.maps[rng.Intn(i+1)].Version // no newer than the map that the delta is applied to
		d, err := DecodeDelta(h.maps[j].Since(base).Encode())
		if err != nil {
			t.Fatal(err)
		}
		got, err := h.maps[i].Advance(d)
		if err != nil {
			t.Fatalf("from %d, delta since %d to %d: %v", h.maps[i].Version, base, h.maps[j].Version, err)
		}
		mustEqual(t, got.Encode(), h.maps[j].Encode())
	}
	if n, whole := len(last.Since(last.Version-1).Encode()), len(last.Encode()); n*3 > whole {
		t.Errorf("a delta of one edit has %d bytes, the map %d", n, whole)
	}
}

func TestMismatchedDeltasAreRejected(t *testing.T) {
	m := sample()
	other := *m
	other.ClusterID = "another"
	if _, err := m.Advance(other.Since(0)); !errors.Is(err, ErrWrongCluster) {
		t.Error(err)
	}
	later := *m
	later.Version = 1000
	if _, err := m.Advance(later.Since(950)); !errors.Is(err, ErrGap) {
		t.Error(err)
	}
	older := *m
	older.Version = 899
	if got, err := m.Advance(older.Since(0)); got != m || err != nil {
		t.Error(got, err)
	}
	broken := later
	broken.Shards = broken.Shards[1:]
	if _, err := m.Advance(broken.Since(0)); err == nil {
		t.Error("a map with unassigned slots was accepted")
	}
	if _, err := DecodeMap(m.Since(850).Encode()); !errors.Is(err, kv.ErrCorruption) {
		t.Errorf("DecodeMap(delta) = %v, want a corruption error", err)
	}
}

func TestDecodeDeltaRejectsValuesThatItWouldLose(t *testing.T) {
	for name, shard := range map[string]*catalogv1.Shard{
		"first slot out of range":   {Id: 1, First: 1 << 20},
		"split out of range":        {Id: 1, Splitting: &catalogv1.Split{At: kv.NumSlots + 1}},
		"catalog without a version": {Id: CatalogShard},
	} {
		part := &catalogv1.Map{Version: 2, Shards: []*catalogv1.Shard{shard}}
		b, err := marshal(&catalogv1.Delta{Base: 1, Part: part})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := DecodeDelta(b); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("%s: DecodeDelta = %v, want a corruption error", name, err)
		}
	}
}

func fuzzDecoder(f *testing.F, seeds [][]byte, decode func(b []byte) (encoded []byte, err error)) {
	for _, s := range seeds {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		again, err := decode(b)
		if err != nil {
			if !errors.Is(err, kv.ErrCorruption) {
				t.Fatalf("%v", err)
			}
			return
		}
		if third, err := decode(again); err != nil || len(again) != len(b) || !slices.Equal(third, again) {
			t.Fatalf("%x was re-encoded as %x and then as %x, %v", b, again, third, err)
		}
	})
}

// Any accepted input must be a valid map.
func FuzzDecodeMap(f *testing.F) {
	fuzzDecoder(f, [][]byte{sample().Encode(), withKeys().Encode(), initialMapOf(sample()).Encode(), (&Map{}).Encode()},
		func(b []byte) ([]byte, error) {
			m, err := DecodeMap(b)
			if err != nil {
				return nil, err
			}
			return m.Encode(), m.Validate()
		})
}

func FuzzDecodeDelta(f *testing.F) {
	fuzzDecoder(f, [][]byte{
		sample().Since(0).Encode(), sample().Since(850).Encode(), sample().Since(899).Encode(),
		withKeys().Since(850).Encode(),
	}, func(b []byte) ([]byte, error) {
		d, err := DecodeDelta(b)
		if err != nil {
			return nil, err
		}
		if m, err := sample().Advance(d); err == nil {
			return d.Encode(), m.Validate()
		}
		return d.Encode(), nil
	})
}

// Any accepted command must leave the map valid.
func FuzzParseCommand(f *testing.F) {
	var seeds [][]byte
	for _, e := range goldenEdits() {
		seeds = append(seeds, mustCommand(f, AnyVersion, e))
	}
	fuzzDecoder(f, seeds, func(b []byte) ([]byte, error) {
		expected, edit, err := DecodeCommand(b)
		if err != nil {
			return nil, err
		}
		w := newState(*sample())
		_, _ = w.apply(expected, edit)
		if err := w.m.Validate(); err != nil {
			return nil, err
		}
		return EncodeCommand(expected, edit)
	})
}

// The cluster has 1,000 nodes and 4,096 shards with three replicas each.
func TestEncodedSizeOfLargeCluster(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	nodes := makeNodes(1000, zonesOf(3))
	for i := range nodes {
		nodes[i].ID = "00112233-4455-4677-8899-aabbcc" + nodes[i].ID[:1] + "0" + nodes[i].ID[1:]
		nodes[i].PeerAddr, nodes[i].GRPCAddr = "10.100.200.30:7403", "10.100.200.30:7400"
	}
	s := newSimulation(t, nodes, 4096, 3)
	for i := range s.w.m.Shards {
		for k := range s.w.m.Shards[i].Replicas {
			r := &s.w.m.Shards[i].Replicas[k]
			r.ID = kv.ReplicaID(r.Node, uint64(i))
		}
	}
	whole := s.w.snapshot()
	step := MakePlan(whole, ClusterStatus{Dead: set(nodes[0].ID)}).Steps[0]
	s.startMove(step)
	m := s.w.snapshot()
	b := whole.Encode()
	one := m.Since(whole.Version).Encode()
	t.Logf("map: %d bytes; delta for one move: %d bytes", len(b), len(one))
	if len(b) > 1536<<10 || len(one) > 600 {
		t.Errorf("map has %d bytes and delta has %d, want at most 1.5 MiB and 600", len(b), len(one))
	}
	got, err := DecodeMap(b)
	if err != nil {
		t.Fatal(err)
	}
	mustEqual(t, got, whole)
}

func BenchmarkMap(b *testing.B) {
	m := newSimulation(b, makeNodes(1000, zonesOf(3)), 4096, 3).w.snapshot()
	encoded := m.Encode()
	b.Run("Encode", func(b *testing.B) {
		for b.Loop() {
			m.Encode()
		}
	})
	b.Run("Decode", func(b *testing.B) {
		for b.Loop() {
			if _, err := DecodeMap(encoded); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("Edit", func(b *testing.B) { // The time includes copying the map after each edit.
		w := newState(*m)
		for i := 0; b.Loop(); i++ {
			if _, err := w.apply(AnyVersion, &catalogv1.SetReplication{Replicas: int64(1 + i%7)}); err != nil {
				b.Fatal(err)
			}
			w.snapshot()
		}
	})
	b.Run("Plan", func(b *testing.B) {
		status := ClusterStatus{Dead: set("n0007")}
		for b.Loop() {
			MakePlan(m, status)
		}
	})
	b.Run("Leaders", func(b *testing.B) {
		for b.Loop() {
			PreferredLeaders(m, ClusterStatus{})
		}
	})
}
