package changelog

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/lianadb/liana/graph"
)

// cluster models the change logs of shards that split.
type cluster struct {
	owners graph.Owners
	logs   []*Batch // the whole log of each shard
}

func (c *cluster) write(change graph.Change) graph.Change {
	log := c.logs[c.owners.OfSlot(change.Slot).Shard]
	log.Through++
	change.Position = log.Through
	log.Changes = append(log.Changes, change)
	return change
}

// split moves the slot at and the higher slots of its shard to a new shard.
func (c *cluster) split(at graph.Slot) {
	parent := *c.owners.OfSlot(at)
	if parent.First == at {
		return
	}
	base := c.write(graph.Change{Kind: graph.SlotsMoved, Slot: at}).Position
	parent.Version++
	child := graph.ShardDescriptor{First: at, Last: parent.Last, Shard: uint32(len(c.logs)), Version: parent.Version}
	parent.Last = at - 1
	c.owners = c.owners.Merge(graph.Owners{parent, child})
	origin := &graph.SplitOrigin{Parent: parent.Shard, Base: base}
	c.logs = append(c.logs, &Batch{ChangeRows: graph.ChangeRows{Origin: origin, Trimmed: base, Through: base}})
}

// read returns the first few changes of a shard that follow a position.
func (c *cluster) read(shard uint32, after graph.Position) *Batch {
	b := *c.logs[shard]
	b.Shard, b.Owners = shard, c.owners
	unread := slices.DeleteFunc(slices.Clone(b.Changes), func(c graph.Change) bool { return c.Position <= after })
	b.Changes, b.Through = Cut(unread, 3, b.Through)
	return &b
}

// Cursors return each slot's changes once and in order, although they learn of splits late.
func TestCursorsFollowSplits(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 1))
		c := &cluster{graph.InitialOwners(1), []*Batch{{}}}
		known, cursors := c.owners, []Cursor{{Last: graph.NumSlots - 1}}
		var got, want [16][]graph.Position
		step := func(i int) {
			cursors = slices.Replace(cursors, i, i+1, cursors[i].Divide(known)...)
			at := &cursors[i]
			shard, end, _ := at.Locate(known.OfSlot(at.First).Shard, func(shard uint32) (*graph.SplitOrigin, error) {
				return c.logs[shard].Origin, nil
			})
			b := c.read(shard, at.After)
			from, to, err := at.Advance(b, end)
			if errors.Is(err, ErrSplit) {
				known = b.Owners
			} else if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			for _, change := range b.Changes[from:to] {
				if at.Covers(change.Slot) && change.Kind != graph.SlotsMoved {
					got[change.Slot] = append(got[change.Slot], change.Position)
				}
			}
		}
		for range 300 {
			switch slot, n := graph.Slot(r.IntN(len(want))), r.IntN(40); {
			case n == 0:
				c.split(slot)
			case n < 30:
				want[slot] = append(want[slot], c.write(graph.Change{Slot: slot}).Position)
			default:
				step(r.IntN(len(cursors)))
			}
		}
		for i := 0; i < len(cursors); i++ {
			for range 150 {
				step(i)
			}
		}
		if !slices.EqualFunc(got[:], want[:], slices.Equal) {
			t.Fatalf("seed %d: got %v, want %v", seed, got, want)
		}
	}
}

func TestCursorDoesNotSkipChanges(t *testing.T) {
	whole, half := graph.InitialOwners(1), graph.InitialOwners(2)
	for _, test := range []struct {
		rows graph.ChangeRows
		want error
	}{
		{graph.ChangeRows{Owners: half, Trimmed: 6, Through: 9}, ErrSplit},
		{graph.ChangeRows{Owners: whole, Trimmed: 6, Through: 9}, graph.ErrTrimmed},
		{graph.ChangeRows{Owners: whole, Through: 3}, nil}, // The replica lags behind.
	} {
		c := Cursor{Last: graph.NumSlots - 1, After: 5}
		if _, _, err := c.Advance(&Batch{ChangeRows: test.rows}, NoEnd); !errors.Is(err, test.want) || c.After != 5 {
			t.Errorf("%+v: got %v at position %d, want %v at 5", test.rows, err, c.After, test.want)
		}
	}
}

func TestCutKeepsEqualPositionsTogether(t *testing.T) {
	changes := []graph.Change{{Position: 1}, {Position: 2}, {Position: 2}, {Position: 4}}
	for limit, want := range map[int][2]graph.Position{1: {1, 1}, 2: {3, 2}, 3: {3, 2}, 4: {4, 9}} {
		if part, end := Cut(changes, limit, 9); [2]graph.Position{graph.Position(len(part)), end} != want {
			t.Errorf("limit %d: got %d changes up to %d, want %v", limit, len(part), end, want)
		}
	}
}
