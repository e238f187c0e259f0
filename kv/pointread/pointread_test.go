package pointread_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/kv/pointread"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The keys have different lengths, so some are prefixes of others.
func key(n int) []byte { return fmt.Append(nil, n) }

const keys = 300

// writeRandomly makes one batch of changes to both the store and the model.
func writeRandomly(t *testing.T, rng *rand.Rand, store kv.Store, model map[string]string) {
	batch := store.NewBatch()
	defer batch.Close()

	for range 60 {
		k := key(rng.IntN(keys))
		switch rng.IntN(8) {
		case 0:
			must(t, batch.Delete(k))
			delete(model, string(k))
		case 1:
			must(t, batch.DeleteRange(kv.PrefixSpan(key(10))))
			for _, n := range []int{10, 100, 101, 102, 103, 104, 105, 106, 107, 108, 109} {
				delete(model, string(key(n)))
			}
		default:
			model[string(k)] = fmt.Sprint(rng.Int())
			must(t, batch.Set(k, []byte(model[string(k)])))
		}
	}
	must(t, batch.Commit(kv.NoSync))
}

func TestReaderMatchesModel(t *testing.T) {
	engine, err := pebblekv.Open(t.TempDir(), pebblekv.Options{})
	must(t, err)

	for name, store := range map[string]kv.Store{"Pebble": engine, "memory": kvtest.NewMem(nil)} {
		rng := rand.New(rand.NewPCG(1, 1))
		model := map[string]string{}
		var reader pointread.Reader

		for round := range 12 {
			writeRandomly(t, rng, store, model)
			if round%3 != 0 {
				must(t, store.Flush())
			}
			snapshot, err := store.NewSnapshot()
			must(t, err)

			wanted := make([]string, 2*keys)
			for i := range wanted {
				wanted[i] = string(key(rng.IntN(keys)))
			}
			slices.Sort(wanted[:keys]) // The order must affect only the cost.

			for _, k := range wanted {
				reader.Use(snapshot)
				got, err := reader.Get([]byte("dst"), []byte(k))

				want, exists := model[k]
				var wantErr error
				if !exists {
					wantErr = kv.ErrNotFound
				}
				if string(got) != "dst"+want || !errors.Is(err, wantErr) {
					t.Fatalf("%s, round %d: Get(%s) = %q, %v; want %q", name, round, k, got, err, want)
				}
			}
			must(t, snapshot.Close())
		}

		reader.Close()
		must(t, store.Close()) // This would wait for an iterator that is still open.
	}
}
