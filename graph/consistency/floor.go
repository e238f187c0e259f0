package consistency

import (
	"cmp"
	"slices"
)

// A Floor stands in for the positions of a range of slots, from First up to the next Floor's
// First. A replica that has reached Position has every change that the client saw in those slots.
//
// Unlike in a SlotPosition, Position is only an upper bound. The range may span several shards, and
// some may never reach Position. A replica that is behind Position must therefore read linearizably
// instead of waiting. This rule makes it safe to widen the range or raise Position without knowing
// which shards own the slots.
type Floor struct {
	First    Slot
	Position Position
}

// Floor returns the Position of the entry in t.Floors whose range contains slot, or 0 if there is none.
func (t *Token) Floor(slot Slot) Position {
	i, found := slices.BinarySearchFunc(t.Floors, slot, func(f Floor, s Slot) int { return cmp.Compare(f.First, s) })
	switch {
	case found:
		return t.Floors[i].Position
	case i > 0:
		return t.Floors[i-1].Position
	}
	return 0
}

// RaiseFloor updates t.Floors so that t.Floor returns at least pos for every slot in [first, last].
func (t *Token) RaiseFloor(first, last Slot, pos Position) {
	floors := []Floor{{first, pos}, {last + 1, 0}}
	if last+1 == numSlots {
		floors = floors[:1]
	}
	t.Floors = maxFloors(t.Floors, floors)
}

// maxFloors merges a and b, taking the higher Floor.Position for each slot. It does not modify its arguments.
func maxFloors(a, b []Floor) []Floor {
	if len(b) == 0 || slices.Equal(a, b) {
		return a
	}

	out := make([]Floor, 0, len(a)+len(b))
	var posA, posB, previous Position
	for len(a)+len(b) > 0 {
		slot := Slot(numSlots)
		if len(a) > 0 {
			slot = a[0].First
		}
		if len(b) > 0 && b[0].First <= slot {
			slot = b[0].First
			posB = b[0].Position
			b = b[1:]
		}
		if len(a) > 0 && a[0].First == slot {
			posA = a[0].Position
			a = a[1:]
		}

		if pos := max(posA, posB); pos != previous {
			out = append(out, Floor{slot, pos})
			previous = pos
		}
	}
	return out
}

// coarsen shrinks floors by about an eighth, by merging the adjacent slot ranges whose Position values
// differ least. floors must have at least two entries.
func coarsen(floors []Floor) []Floor {
	gap := func(i int) uint64 {
		return uint64(max(floors[i].Position, floors[i-1].Position) - min(floors[i].Position, floors[i-1].Position))
	}

	joins := make([]int, len(floors)-1)
	for i := range joins {
		joins[i] = i + 1
	}
	slices.SortStableFunc(joins, func(i, j int) int { return cmp.Compare(gap(i), gap(j)) })
	joins = joins[:len(joins)/8+1]

	var out []Floor
	for i, f := range floors {
		if slices.Contains(joins, i) {
			out[len(out)-1].Position = max(out[len(out)-1].Position, f.Position)
		} else {
			out = append(out, f)
		}
	}
	return out
}
