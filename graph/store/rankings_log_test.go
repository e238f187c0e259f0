package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
)

// newNodeWithRankings returns a node with one shard, and the given number of rankings that count the likes of notes.
func newNodeWithRankings(t *testing.T, inMemory bool, rankings int) *storetest.Node {
	var defs []string
	for i := range rankings {
		defs = append(defs, fmt.Sprintf("{name: r%d, count: liked_by, window: %dd}", i, i+1))
	}
	schema, err := graph.ParseSchema([]byte(rankedTypes + "rankings: [" + strings.Join(defs, ", ") + "]"))
	graphtest.Must(t, err)

	return storetest.NewNode(t, inMemory, func(c *store.Config) { c.Schema, c.Shards = schema, 1 })
}

func addLikes(n *storetest.Node, note uint64, likes int) {
	for user := range uint64(likes) {
		n.Add(1, user+1, note, 0)
	}
}

// awaitOnlyLikedNote waits until the totals and all rankings show that only one note has likes.
func awaitOnlyLikedNote(n *storetest.Node, note uint64, likes int64) {
	n.T.Helper()
	awaitTotals(n, "the likes", map[string]int64{"like>note": likes})

	want := []graph.RankedVertex{{ID: note, Count: likes}}
	for _, def := range n.Store.Meta().Schema().Rankings() {
		poll.UntilSuccess(n.T, "the ranking is right", func() error {
			got, err := n.Router().Ranking(n.T.Context(), def, 10)
			if err == nil && !slices.Equal(got.Entries, want) {
				return fmt.Errorf("got %v, want %v", got.Entries, want)
			}
			return err
		})
	}
}

// readCheckpoints returns the checkpoints of the totals and the first ranking, by key.
func readCheckpoints(n *storetest.Node) map[string][]byte {
	rows := map[string][]byte{}
	for _, name := range []string{codec.TotalsKey, n.Config.Schema.Rankings()[0].Key} {
		key := codec.RankingCheckpointKey(0, name)
		row, err := n.State.Get(nil, key)
		graphtest.Must(n.T, err)
		rows[string(key)] = row
	}
	return rows
}

// storeRows writes rows to the disk of a closed node.
func storeRows(n *storetest.Node, rows map[string][]byte) {
	n.OpenStores()
	b := n.State.NewBatch()
	for key, row := range rows {
		graphtest.Must(n.T, b.Set([]byte(key), row))
	}
	graphtest.Must(n.T, b.Commit(kv.NoSync))
	graphtest.Must(n.T, errors.Join(b.Close(), n.State.Flush(), n.State.Close(), n.Log.Close()))
}

// A checkpoint belongs to the node, so it outlives a replica that is replaced by one with another history.
func TestRankingIgnoresCheckpointOfLostTimeline(t *testing.T) {
	t.Parallel()
	n := newNodeWithRankings(t, false, 1)
	def := n.Store.Meta().Schema().Rankings()[0]

	n.Close()
	oldDisk := t.TempDir()
	graphtest.Must(t, os.CopyFS(oldDisk, os.DirFS(n.Dir)))

	n.Open()
	addLikes(n, 1, 5)
	awaitOnlyLikedNote(n, 1, 5)
	n.Reopen()
	lost := readCheckpoints(n)
	n.Close()

	// All likes of note 2 get the positions of lost ones, and the log continues beyond those.
	n.Dir = oldDisk
	n.Open()
	addLikes(n, 2, 4)
	addLikes(n, 3, 3)
	n.Close()

	storeRows(n, lost)
	n.Open()
	got, err := n.Router().Ranking(t.Context(), def, 10)
	want := []graph.RankedVertex{{ID: 2, Count: 4}, {ID: 3, Count: 3}}
	if err != nil || !slices.Equal(got.Entries, want) {
		t.Errorf("the first result is %v with the error %v, want %v", got.Entries, err, want)
	}
}

func TestLogIsReadOnceForTotalsAndAllRankings(t *testing.T) {
	t.Parallel()
	for _, rankings := range []int{1, 4} {
		t.Run(fmt.Sprint(rankings, " rankings"), func(t *testing.T) {
			t.Parallel()
			n := newNodeWithRankings(t, true, rankings)
			n.Close()
			var records atomic.Int64
			n.State = logCountingStore{n.State, &records}
			n.Open()

			addLikes(n, 1, 1)
			awaitOnlyLikedNote(n, 1, 1)
			position := func() int64 { return int64(n.Store.Replicas.Get(0).Views.Peek().Position) }
			start := position()
			records.Store(0)

			addLikes(n, 1, 50)
			awaitOnlyLikedNote(n, 1, 50)
			if got, want := records.Load(), position()-start; got != want {
				t.Errorf("the node has read %d records, want the %d that it has logged", got, want)
			}
		})
	}
}

// A logCountingStore counts the records that its snapshots return from the change log of shard 0.
type logCountingStore struct {
	kv.Store
	records *atomic.Int64
}

func (s logCountingStore) NewSnapshot() (kv.Snapshot, error) {
	snapshot, err := s.Store.NewSnapshot()
	return logCountingSnapshot{snapshot, s.records}, err
}

type logCountingSnapshot struct {
	kv.Snapshot
	records *atomic.Int64
}

func (s logCountingSnapshot) NewIter(span kv.Span) (kv.Iterator, error) {
	it, err := s.Snapshot.NewIter(span)
	return logCountingIterator{it, s.records}, err
}

type logCountingIterator struct {
	kv.Iterator
	records *atomic.Int64
}

func (it logCountingIterator) Value() ([]byte, error) {
	const positionBytes = 8
	prefix := codec.ChangeKey(nil, 0, 0)[:codec.ChangeKeySize-positionBytes]

	row, err := it.Iterator.Value()
	if err != nil || !bytes.HasPrefix(it.Key(), prefix) {
		return row, err
	}
	return row, codec.ForEachRecordAfter(0, row, func(*codec.Record) { it.records.Add(1) })
}
