package consistency

import (
	"cmp"
	"slices"
)

// A Floor summarizes the positions of the slots from First up to the next Floor's First. Data at
// position Pos or later includes the summarized changes.
//
// Unlike a SlotPosition, Pos is only an upper bound. The range may span several shards, and some of
// them may never reach Pos. A replica that is behind Pos must therefore not wait for it, but read
// linearizably. This rule makes it safe to widen or raise a floor without knowing the shards.
type Floor struct {
	First Slot
	Pos   uint64
}

// Floor returns the position of the floor that applies to slot, or 0 if there is none.
func (t *Token) Floor(slot Slot) uint64 {
	i, found := slices.BinarySearchFunc(t.Floors, slot, func(f Floor, s Slot) int { return cmp.Compare(f.First, s) })
	switch {
	case found:
		return t.Floors[i].Pos
	case i > 0:
		return t.Floors[i-1].Pos
	}
	return 0
}

// RaiseFloor raises the floor of the slots in [first, last] to at least pos.
func (t *Token) RaiseFloor(first, last Slot, pos uint64) {
	floors := []Floor{{first, pos}, {last + 1, 0}}
	if last+1 == numSlots {
		floors = floors[:1]
	}
	t.Floors = maxFloors(t.Floors, floors)
}

// maxFloors returns the higher floor for every slot. It does not modify its arguments.
func maxFloors(a, b []Floor) []Floor {
	if len(b) == 0 || slices.Equal(a, b) {
		return a
	}
	out := make([]Floor, 0, len(a)+len(b))
	var posA, posB, previous uint64
	for len(a)+len(b) > 0 {
		slot := Slot(numSlots)
		if len(a) > 0 {
			slot = a[0].First
		}
		if len(b) > 0 && b[0].First <= slot {
			slot, posB, b = b[0].First, b[0].Pos, b[1:]
		}
		if len(a) > 0 && a[0].First == slot {
			posA, a = a[0].Pos, a[1:]
		}
		if pos := max(posA, posB); pos != previous {
			out, previous = append(out, Floor{slot, pos}), pos
		}
	}
	return out
}

// coarsen returns about an eighth fewer floors, by joining the neighbors with the closest
// positions. It requires at least two floors.
func coarsen(floors []Floor) []Floor {
	gap := func(i int) uint64 { return max(floors[i].Pos, floors[i-1].Pos) - min(floors[i].Pos, floors[i-1].Pos) }
	joins := make([]int, len(floors)-1)
	for i := range joins {
		joins[i] = i + 1
	}
	slices.SortStableFunc(joins, func(i, j int) int { return cmp.Compare(gap(i), gap(j)) })
	joins = joins[:len(joins)/8+1]
	var out []Floor
	for i, f := range floors {
		if slices.Contains(joins, i) {
			out[len(out)-1].Pos = max(out[len(out)-1].Pos, f.Pos)
		} else {
			out = append(out, f)
		}
	}
	return out
}
