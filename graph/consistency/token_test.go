package consistency

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv"
)

func TestNumSlotsMatchesStorage(t *testing.T) {
	if numSlots != kv.NumSlots {
		t.Errorf("numSlots is %d, want %d", numSlots, kv.NumSlots)
	}
}

func roundTrip(t *testing.T, token *Token) *Token {
	t.Helper()
	text := token.Encode()
	parsed, err := Parse(text)
	if err != nil || len(text) >= 1024 {
		t.Fatalf("token of %d bytes: %v", len(text), err)
	}
	return parsed
}

// Merging and encoding may make a token stricter, but never weaker or too long.
func TestMergeKeepsEveryRequirement(t *testing.T) {
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var want [numSlots]Position
		var pending []PendingInverse
		merged := &Token{}
		for range seed * 8 {
			next := Token{}
			slot, pos := Slot(rng.IntN(numSlots)), rng.Uint64()>>(seed%4*16)
			switch rng.IntN(16) {
			case 0:
				next.Observe(slot, Position(pos))
				want[slot] = max(want[slot], Position(pos))
			case 1:
				next.AddPending(PendingInverse{rng.Uint32(), Position(pos), slot})
				pending = append(pending, next.Pending...)
			default:
				last := min(slot+Slot(rng.IntN(40)), numSlots-1)
				next.RaiseFloor(slot, last, Position(pos))
				for s := slot; s <= last; s++ {
					want[s] = max(want[s], Position(pos))
				}
			}
			merged.Merge(&next)
			merged = roundTrip(t, merged)
		}
		if merged.Overflow || !slices.Equal(merged.Pending, pending) {
			t.Fatalf("seed %d: got %+v, want no overflow and pending edges %v", seed, merged, pending)
		}
		for s := range Slot(numSlots) {
			exact := seed < 4 // These tokens are too small to be coarsened.
			got := max(merged.Position(s), merged.Floor(s))
			tooStrict := exact && got > want[s]
			if got < want[s] || tooStrict {
				t.Fatalf("seed %d: slot %d requires position %d, want %d", seed, s, got, want[s])
			}
		}
	}
}

func TestLargestTokenFitsInCookie(t *testing.T) {
	token := &Token{Cluster: 7, Undelivered: true}
	for s := Slot(numSlots - MaxSlots); s < numSlots; s++ {
		token.Observe(s, math.MaxUint64)
		token.AddPending(PendingInverse{math.MaxUint32, math.MaxUint64, s})
	}
	for s := range Slot(numSlots) {
		token.Floors = append(token.Floors, Floor{s, Position(math.MaxUint64 - uint64(s))})
	}
	if got := roundTrip(t, token); !got.Overflow || !got.Undelivered || got.Cluster != 7 {
		t.Errorf("got %+v, want an overflowed token with undelivered edges", got)
	}
}

func TestSchemaVersionSurvivesMergeAndOverflow(t *testing.T) {
	const version = 1<<48 | 3
	token := &Token{SchemaVersion: 2}
	token.Merge(&Token{SchemaVersion: version})
	token.Merge(&Token{})
	for i := range Slot(MaxSlots) {
		token.Observe(4000+i, 1<<63)
		token.AddPending(PendingInverse{Src: 1 << 31, Position: 1 << 63, Dst: 4000 + i})
	}
	if got := roundTrip(t, token); got.SchemaVersion != version || !got.Overflow {
		t.Errorf("got %+v, want an overflowed token with schema version %d", got, uint64(version))
	}
}

func TestParseRejectsInvalidFloors(t *testing.T) {
	for _, floors := range [][]Floor{{{5, 1}, {5, 2}}, {{5, 1}, {4, 2}}, {{4000, 1}, {numSlots, 2}}} {
		if _, err := Parse((&Token{Floors: floors}).Encode()); err == nil {
			t.Errorf("floors %v were accepted", floors)
		}
	}
}

func TestParseJoinedTokens(t *testing.T) {
	seen := func(cluster ClusterTag, slots ...Slot) *Token {
		token := &Token{Cluster: cluster}
		for _, s := range slots {
			token.Observe(s, 9)
		}
		return token
	}
	a, b, other := seen(7, 1).Encode(), seen(7, 2).Encode(), seen(8, 3).Encode()
	strictest := seen(7, 1)
	strictest.Overflow, strictest.Undelivered = true, true
	for text, want := range map[string]*Token{
		".":                                     seen(7),
		a + "." + b:                             seen(7, 1, 2),
		"." + a + "..":                          seen(7, 1),
		a + "." + new(Token).Encode():           seen(7, 1),
		a + ".~":                                strictest,
		"~." + a:                                strictest,
		a + "." + other + "." + b:               seen(7, 1, 2),
		a + "." + other:                         seen(7, 1),
		other + ".":                             seen(7),
		other + ".~":                            {Cluster: 7, Overflow: true, Undelivered: true},
		"~":                                     nil,
		a + "." + b[1:]:                         nil,
		a + strings.Repeat(".", MaxJoinedBytes): nil,
	} {
		got, err := ParseFor(7, text)
		if (err != nil) != (want == nil) || got.Encode() != want.Encode() {
			t.Errorf("ParseFor(%.80q) = %+v, %v; want %+v", text, got, err, want)
		}
	}
}
