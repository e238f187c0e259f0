package store_test

import (
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/dictionary"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
)

func newStringNode(t *testing.T) *storetest.Node {
	schema, err := graph.ParseSchema(
		[]byte("{vertices: [{name: user, ids: string}], edges: [{name: follow, from: user, to: user}]}"))
	graphtest.Must(t, err)
	return storetest.NewNode(t, true, func(c *store.Config) {
		c.Schema = schema
		c.Shards = 2
		c.MaxStaleness = 10 * time.Millisecond
	})
}

func resolveUsers(t *testing.T, d *dictionary.Dictionary, create bool, texts ...string) []uint64 {
	t.Helper()
	b := d.NewBatch()
	for _, text := range texts {
		b.Add(1, text, create)
	}
	_, err := b.Resolve(t.Context(), graph.ReadOptions{Level: graph.Linearizable})
	graphtest.Must(t, err)
	return b.IDs()
}

func TestDictionarySurvivesSplitRestartAndRestore(t *testing.T) {
	node := newStringNode(t)
	texts := make([]string, 3500) // more than one command holds
	for i := range texts {
		texts[i] = fmt.Sprint("user ", i)
	}
	ids := resolveUsers(t, node.Router().Dictionary(), true, texts...)
	node.Add(1, ids[0], ids[1], 5)
	a := verifiedArchive(t, takeBackup(node, 1))
	node.Reopen()
	node.SplitRandomShard(rand.New(rand.NewSource(1)), 2)
	d := node.Router().Dictionary()
	if !slices.Equal(resolveUsers(t, d, false, texts...), ids) {
		t.Fatal("the IDs changed after a split and a restart")
	}

	node = restoreLike(node, a, 1<<20)
	if !slices.Equal(resolveUsers(t, node.Router().Dictionary(), false, texts...), ids) {
		t.Error("the restored dictionary differs from the backup")
	}
	node.Check()
}

// The page cache remembers which vertices have no string ID, so adding one must update it.
func TestStringIDsAreFoundAfterMisses(t *testing.T) {
	node := newStringNode(t)
	users := func(prefix string) (texts []string) {
		for i := range 3000 {
			texts = append(texts, fmt.Sprint(prefix, i))
		}
		return texts
	}
	// Each call uses a new dictionary, whose own cache is empty.
	resolve := func(create bool, texts []string) []uint64 {
		return resolveUsers(t, node.Router().Dictionary(), create, texts...)
	}
	early, late := users("early "), users("late ")
	want := resolve(true, early)
	node.WrittenState()
	resolve(false, late) // These misses scan the rows of the early users.
	want = append(want, resolve(true, late)...)
	node.WrittenState()
	if !slices.Equal(resolve(false, slices.Concat(early, late)), want) {
		t.Error("some string IDs were not found")
	}
}

func TestLostDictionaryRowIsReportedAndRestoredByWrite(t *testing.T) {
	node := newStringNode(t)
	d := node.Router().Dictionary()
	ids := resolveUsers(t, d, true, "alice", "bob")
	lost := graph.Vertex{Type: 1, ID: ids[1]}
	b := node.WrittenState().NewBatch()
	defer b.Close()
	graphtest.Must(t, errors.Join(b.Delete(codec.StringIDKey(lost)), b.Commit(kv.NoSync)))
	node.Add(1, ids[0], ids[1], 5)
	report, err := node.Store.Checker.Check(t.Context(), nil)
	if err != nil || report.Faults != 1 || !strings.Contains(report.Findings[0], "string ID") {
		t.Fatalf("got %+v, %v; want one lost string ID", report, err)
	}
	if resolveUsers(t, d, true, "bob")[0] != lost.ID { // The ID is still in the cache.
		t.Error("the string got another vertex")
	}
	node.Check()
	resolved := check.Report{Findings: report.Findings}
	resolved.ResolveStringIDs(node.Store.Meta().Schema(), func(vertices []graph.Vertex) []string {
		texts, err := node.Router().Dictionary().Strings(t.Context(), vertices)
		graphtest.Must(t, err)
		return texts
	})
	if got := resolved.Findings[0]; !strings.HasPrefix(got, `user:"bob": `) {
		t.Errorf("got finding %q, want it to name the string ID", got)
	}
}
