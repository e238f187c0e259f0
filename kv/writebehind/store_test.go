package writebehind_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/writebehind"
	"github.com/lianadb/liana/proto/clocktest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eagerStore starts every unsynced batch in the background.
type eagerStore struct{ *writebehind.Store }

func (s eagerStore) NewBatch() kv.Batch { return eagerBatch{s.Begin()} }

type eagerBatch struct{ *writebehind.Batch }

func (b eagerBatch) Commit(sync kv.Durability) error {
	if sync == kv.Sync {
		return b.Batch.Commit(sync)
	}
	return b.Start(func(error) {})
}

func TestConformance(t *testing.T) {
	kvtest.Run(t, func(_ *testing.T, merger *kv.Merger) kv.Store {
		return eagerStore{writebehind.New(kvtest.NewMem(merger), merger)}
	})
}

// A heldEngine lets the test decide when and how each commit ends.
type heldEngine struct {
	kv.Store
	turns chan func() error // each commit first calls one of these
}

func newHeldStore() (*writebehind.Store, *heldEngine) {
	engine := &heldEngine{Store: kvtest.NewMem(kvtest.Merger()), turns: make(chan func() error, 1)}
	return writebehind.New(engine, kvtest.Merger()), engine
}

func (e *heldEngine) NewBatch() kv.Batch { return heldBatch{e.Store.NewBatch(), e} }

func (e *heldEngine) release() { e.turns <- func() error { return nil } }

type heldBatch struct {
	kv.Batch
	engine *heldEngine
}

func (b heldBatch) Commit(sync kv.Durability) error {
	turn := <-b.engine.turns
	if err := turn(); err != nil {
		return err
	}
	return b.Batch.Commit(sync)
}

// startSet starts a batch that sets one key. The channel receives the result of the commit.
func startSet(t *testing.T, s *writebehind.Store, key, value string) <-chan error {
	t.Helper()
	b := s.Begin()
	defer b.Close()

	result := make(chan error, 1)
	must(t, b.Set([]byte(key), []byte(value)))
	must(t, b.Start(func(err error) { result <- err }))
	return result
}

const modelKeys = 24

// modelKey returns one of modelKeys keys. Half of them share more bytes than the sort keeps of each key.
func modelKey(n int) []byte {
	if n < modelKeys/2 {
		return fmt.Appendf(nil, "a%02d", n)
	}
	return fmt.Appendf(nil, "a key with a long prefix %02d", n)
}

// writeRandomly adds the same random writes to all batches.
func writeRandomly(t *testing.T, rng *rand.Rand, batches ...kv.Batch) {
	for range rng.Intn(40) {
		key := modelKey(rng.Intn(modelKeys))
		letter := byte('a' + rng.Intn(26))
		kind := rng.Intn(20)

		span := kv.Span{Lower: key}
		if rng.Intn(4) > 0 {
			span.Upper = modelKey(rng.Intn(modelKeys))
		}

		for _, b := range batches {
			switch {
			case kind == 0:
				must(t, b.DeleteRange(span))
			case kind < 3:
				must(t, b.Delete(key))
			case kind < 8:
				must(t, b.Set(key, []byte{'v', letter}))
			default:
				must(t, b.Merge(key, []byte{'o', letter}))
			}
		}
	}
}

func compareGets(t *testing.T, name string, got, want kv.Reader) {
	for n := range modelKeys {
		key := modelKey(n)
		gotValue, gotErr := got.Get([]byte("dst "), key)
		wantValue, wantErr := want.Get([]byte("dst "), key)
		if !bytes.Equal(gotValue, wantValue) || !errors.Is(gotErr, wantErr) {
			t.Errorf("%s: Get(%q) = %q, %v; want %q, %v", name, key, gotValue, gotErr, wantValue, wantErr)
		}
	}
}

func scan(r kv.Reader, span kv.Span) (string, error) {
	var rows strings.Builder
	err := kv.ForEach(r, span, func(key, value []byte) error {
		fmt.Fprintf(&rows, "%s=%s;", key, value)
		return nil
	})
	return rows.String(), err
}

func compareScans(t *testing.T, name string, got, want kv.Reader) {
	for n := range modelKeys - 1 {
		span := kv.Span{Lower: modelKey(n), Upper: modelKey(n + 1)}
		gotRows, gotErr := scan(got, span)
		wantRows, wantErr := scan(want, span)
		if gotRows != wantRows || gotErr != nil || wantErr != nil {
			t.Errorf("%s: rows of %q = %q, %v; want %q, %v", name, span, gotRows, gotErr, wantRows, wantErr)
		}
	}
}

// compareMoves makes the same random moves with two iterators.
func compareMoves(t *testing.T, rng *rand.Rand, got, want kv.Iterator) {
	var key []byte
	seekGE := func(it kv.Iterator) bool { return it.SeekGE(key) }
	seekLT := func(it kv.Iterator) bool { return it.SeekLT(key) }
	next, prev := kv.Iterator.Next, kv.Iterator.Prev
	moves := []func(kv.Iterator) bool{kv.Iterator.First, kv.Iterator.Last, seekGE, seekLT, next, next, prev, prev}

	position := func(it kv.Iterator, valid bool) string {
		if !valid {
			return fmt.Sprint("end: ", it.Error())
		}
		value, err := it.Value()
		return fmt.Sprintf("%s=%s: %v", it.Key(), value, err)
	}

	for range 200 {
		key = modelKey(rng.Intn(modelKeys))
		i := rng.Intn(len(moves))
		gotAt := position(got, moves[i](got))
		wantAt := position(want, moves[i](want))
		if gotAt != wantAt {
			t.Errorf("move %d with key %q leads to %q, want %q", i, key, gotAt, wantAt)
			return
		}
	}
}

// A snapshot must show the same state before, during and after the commit of its batch, and after later commits.
func TestPendingBatchesMatchModel(t *testing.T) {
	seed := rand.Int63()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewSource(seed))

	store, engine := newHeldStore()
	model := kvtest.NewMem(kvtest.Merger())
	var readers sync.WaitGroup
	checkPrevious := func() {}

	for round := 0; round < 100 && !t.Failed(); round++ {
		batch, modelBatch := store.Begin(), model.NewBatch()
		writeRandomly(t, rng, batch, modelBatch)
		must(t, batch.Start(func(error) {}))
		must(t, modelBatch.Commit(kv.NoSync))
		must(t, errors.Join(batch.Close(), modelBatch.Close()))

		snap, err := store.NewSnapshot()
		must(t, err)
		want, err := model.NewSnapshot()
		must(t, err)

		compareGets(t, "store before the commit", store, want)
		compareGets(t, "snapshot before the commit", snap, want)
		compareScans(t, "store before the commit", store, want)

		it, err := snap.NewIter(kv.Span{})
		must(t, err)
		wantIt, err := want.NewIter(kv.Span{})
		must(t, err)
		compareMoves(t, rng, it, wantIt)

		readers.Go(func() { compareScans(t, "snapshot during the commit", snap, want) })
		readers.Go(func() { compareGets(t, "snapshot during the commit", snap, want) })
		readers.Go(func() { compareGets(t, "store during the commit", store, want) })
		engine.release()
		must(t, store.Wait())
		readers.Wait()

		compareMoves(t, rng, it, wantIt)
		must(t, errors.Join(it.Close(), wantIt.Close()))

		compareGets(t, "engine", engine, want)
		checkPrevious()
		checkPrevious = func() {
			compareGets(t, "snapshot after the next commit", snap, want)
			must(t, errors.Join(snap.Close(), want.Close()))
		}
	}

	checkPrevious()
	if open := engine.Stats().OpenSnapshots; open != 0 {
		t.Errorf("%d snapshots of the engine are still open, want 0", open)
	}
}

func TestWhatWaitsForPendingBatch(t *testing.T) {
	scanPrefix := func(prefix string) func(kv.Store) error {
		return func(s kv.Store) error {
			_, err := scan(s, kv.PrefixSpan([]byte(prefix)))
			return err
		}
	}
	tests := map[string]struct {
		call  func(kv.Store) error
		waits bool
	}{
		"scan of other keys":    {scanPrefix("other"), false},
		"scan of a changed key": {scanPrefix("key"), false},
		"flush":                 {kv.Store.Flush, true},
		"close":                 {kv.Store.Close, true},
		"ingest":                {func(s kv.Store) error { return s.Ingest([]kv.Row{{Key: []byte("key")}}) }, true},
		"next batch":            {func(s kv.Store) error { return s.NewBatch().Commit(kv.NoSync) }, true},
	}

	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				store, engine := newHeldStore()
				startSet(t, store, "key", "v")

				result := make(chan error, 1)
				go func() { result <- test.call(store) }()
				synctest.Wait()
				if waits := len(result) == 0; waits != test.waits {
					t.Errorf("the call waits = %v, want %v", waits, test.waits)
				}

				engine.release()
				engine.release()
				must(t, <-result)
				must(t, store.Wait())
			})
		})
	}
}

func TestFailedCommitStopsTheStore(t *testing.T) {
	const reason = "the disk is full"
	for name, fail := range map[string]func() error{
		"error": func() error { return errors.New(reason) },
		"panic": func() error { panic(reason) },
	} {
		t.Run(name, func(t *testing.T) {
			store, engine := newHeldStore()
			result := startSet(t, store, "key", "v")
			snap, err := store.NewSnapshot()
			must(t, err)
			defer snap.Close()

			engine.turns <- fail
			errs := map[string]error{"done": <-result, "Wait": store.Wait(), "Flush": store.Flush()}
			errs["Commit"] = store.Begin().Commit(kv.NoSync)
			errs["Start"] = store.Begin().Start(nil)
			_, errs["Get"] = store.Get(nil, []byte("other"))
			_, errs["Get on a snapshot"] = snap.Get(nil, []byte("other"))
			_, errs["NewIter on a snapshot"] = snap.NewIter(kv.Span{})

			for call, err := range errs {
				if err == nil || !strings.Contains(err.Error(), reason) {
					t.Errorf("%s: got error %v, want %q", call, err, reason)
				}
			}
		})
	}
}

func TestSnapshotClosedBeforeCommitDoesNotLeak(t *testing.T) {
	store, engine := newHeldStore()
	startSet(t, store, "key", "v")
	snap, err := store.NewSnapshot()
	must(t, err)
	must(t, snap.Close())

	engine.release()
	must(t, store.Wait())

	if _, err := snap.Get(nil, []byte("key")); !errors.Is(err, kv.ErrClosed) {
		t.Errorf("Get = %v, want %v", err, kv.ErrClosed)
	}
	if open := engine.Stats().OpenSnapshots; open != 0 {
		t.Errorf("%d snapshots of the engine are still open, want 0", open)
	}
}
