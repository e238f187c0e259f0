package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

const (
	readBatch   = 1000 // edges or vertices per call
	listReaders = 16   // lists that are read at once
	maxExamples = 10   // differences that an error describes
)

// store is the data that verifyStore reads. See target.StoreReader.
type store interface {
	HasLikes(ctx context.Context, edges []workload.Edge) ([]bool, error)
	Likers(ctx context.Context, note uint64) ([]uint64, error)
	Notes(ctx context.Context, ids []uint64) ([]workload.Note, error)
	LikesGiven(ctx context.Context, users []uint64) ([]int64, error)
}

// differences counts what a verification finds, and keeps examples. addf is safe for concurrent use.
type differences struct {
	mu       sync.Mutex
	count    int
	examples []string
}

func (d *differences) addf(format string, args ...any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.count++
	if len(d.examples) < maxExamples {
		d.examples = append(d.examples, fmt.Sprintf(format, args...))
	}
}

func (d *differences) err() error {
	if d.count == 0 {
		return nil
	}
	return fmt.Errorf("%s (%d in total)", strings.Join(d.examples, "; "), d.count)
}

// A verifier holds what the store must contain. The forward edges decide the outcome of uncertain writes,
// so the inverse edges and the counts have exact expected values.
type verifier struct {
	differences
	store  store
	notes  map[uint64]workload.Note   // all notes
	given  map[uint64]int64           // the number of likes of each user who wrote
	likers map[uint64]map[uint64]bool // whether each written edge exists, by note and then by user
}

// verifyStore compares the store with the initial data of mix and the writes and jobs in the ledger.
func verifyStore(ctx context.Context, s store, mix *workload.Mix, l *ledger) error {
	v := &verifier{store: s, notes: mix.InitialNotes(), given: map[uint64]int64{}, likers: map[uint64]map[uint64]bool{}}
	if err := v.checkForwardEdges(ctx, l, initialLikes(mix, l)); err != nil {
		return errors.Join(err, v.err())
	}
	err := errors.Join(v.checkInverseEdges(ctx), v.checkCounts(ctx))
	return errors.Join(err, v.err())
}

// initialLikes returns the notes that each user in the ledger liked before the run.
func initialLikes(mix *workload.Mix, l *ledger) map[uint64][]uint64 {
	likes := map[uint64][]uint64{}
	for e := range l.edges {
		likes[e.Src] = nil
	}
	users := mix.IDs.Space(mix.Users)
	for rank := range mix.Users {
		user := users.ID(rank)
		if _, wrote := likes[user]; wrote {
			likes[user] = mix.InitialLikes(rank)
		}
	}
	return likes
}

func (v *verifier) checkForwardEdges(ctx context.Context, l *ledger, initial map[uint64][]uint64) error {
	for user, notes := range initial {
		v.given[user] = int64(len(notes))
	}

	for edges := range slices.Chunk(slices.Collect(maps.Keys(l.edges)), readBatch) {
		exists, err := v.store.HasLikes(ctx, edges)
		if err != nil {
			return fmt.Errorf("read forward edges: %w", err)
		}

		for i, e := range edges {
			existed := slices.Contains(initial[e.Src], e.Dst)
			if h, end := l.edges[e], l.phases[e.Src]; !h.explainsVisible(existed, end, exists[i]) {
				v.addf("forward edge from user %d to note %d: existed=%t and exists=%t contradict "+
					"the phase %d and the writes %+v", e.Src, e.Dst, existed, exists[i], end, h.writes)
			}
			v.expect(e, existed, exists[i])
		}
	}
	return nil
}

// expect updates the expected inverse edge and counts for a forward edge.
func (v *verifier) expect(e workload.Edge, existed, exists bool) {
	if v.likers[e.Dst] == nil {
		v.likers[e.Dst] = map[uint64]bool{}
	}
	v.likers[e.Dst][e.Src] = exists
	var delta int64
	if existed {
		delta--
	}
	if exists {
		delta++
	}
	note := v.notes[e.Dst]
	note.Likes += delta
	v.notes[e.Dst] = note
	v.given[e.Src] += delta
}

// checkInverseEdges reads whole lists, because a lookup could be answered from the forward edge.
func (v *verifier) checkInverseEdges(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(listReaders)

	for note, written := range v.likers {
		group.Go(func() error {
			users, err := v.store.Likers(ctx, note)
			if err != nil {
				return fmt.Errorf("list the likers of note %d: %w", note, err)
			}

			if want := v.notes[note].Likes; int64(len(users)) != want {
				v.addf("note %d lists %d likers, want %d", note, len(users), want)
			}

			slices.Sort(users)
			for user, want := range written {
				if _, exists := slices.BinarySearch(users, user); exists != want {
					v.addf("inverse edge from note %d to user %d: exists=%t, want %t", note, user, exists, want)
				}
			}
			return nil
		})
	}
	return group.Wait()
}

func (v *verifier) checkCounts(ctx context.Context) error {
	return errors.Join(
		compareAll(ctx, &v.differences, "counts of note", v.notes, v.store.Notes),
		compareAll(ctx, &v.differences, "count of user", v.given, v.store.LikesGiven))
}

// compareAll reads the value of each ID in want, and adds those that differ to d.
func compareAll[T comparable](
	ctx context.Context, d *differences, what string, want map[uint64]T,
	read func(context.Context, []uint64) ([]T, error),
) error {
	for ids := range slices.Chunk(slices.Sorted(maps.Keys(want)), readBatch) {
		got, err := read(ctx, ids)
		if err != nil {
			return fmt.Errorf("read the %s %d: %w", what, ids[0], err)
		}
		for i, id := range ids {
			if got[i] != want[id] {
				d.addf("%s %d: got %+v, want %+v", what, id, got[i], want[id])
			}
		}
	}
	return nil
}

// A consumer collects the likes and unlikes in the sink's topic. It drops duplicates by the rule in
// docs/changes.md, so an event that arrives out of order counts as missing.
type consumer struct {
	differences
	events               map[workload.Edge][]bool // true for an add
	lastIDs              map[partitionSlot]string
	started              map[int32]bool // partitions that have had a like or an unlike
	distinct, duplicates int
}

type partitionSlot struct{ partition, slot int32 }

func newConsumer() *consumer {
	return &consumer{events: map[workload.Edge][]bool{}, lastIDs: map[partitionSlot]string{}, started: map[int32]bool{}}
}

func (c *consumer) consume(partition int32, value []byte) error {
	var event struct {
		ID, Kind, Src, Dst string
		Slot               int32
	}
	if err := json.Unmarshal(value, &event); err != nil {
		return fmt.Errorf("decode the event %s: %w", value, err)
	}

	if event.Kind != "EDGE_ADDED" && event.Kind != "EDGE_DELETED" {
		// The setup causes other events, such as the GAP of the bulk load. The workload causes none.
		if c.started[partition] {
			c.addf("unexpected event %s", value)
		}
		return nil
	}

	c.started[partition] = true

	key := partitionSlot{partition, event.Slot}
	if event.ID <= c.lastIDs[key] {
		c.duplicates++
		return nil
	}
	c.lastIDs[key] = event.ID
	c.distinct++

	var e workload.Edge
	if _, err := fmt.Sscanf(event.Src+" "+event.Dst, "user:%d note:%d", &e.Src, &e.Dst); err != nil {
		return fmt.Errorf("decode the vertices of the event %s: %w", value, err)
	}
	c.events[e] = append(c.events[e], event.Kind == "EDGE_ADDED")
	return nil
}

// verify compares the consumed events with the ledger. initial is the result of initialLikes.
func (c *consumer) verify(l *ledger, initial map[uint64][]uint64) error {
	for e, h := range l.edges {
		existed := slices.Contains(initial[e.Src], e.Dst)
		if end := l.phases[e.Src]; !h.matchesEvents(existed, end, c.events[e]) {
			c.addf("user %d and note %d have the events liked=%v for existed=%t, the phase %d and the writes %+v",
				e.Src, e.Dst, c.events[e], existed, end, h.writes)
		}
	}
	for e := range c.events {
		if l.edges[e] == nil {
			c.addf("user %d and note %d have an event but no write", e.Src, e.Dst)
		}
	}
	return c.err()
}
