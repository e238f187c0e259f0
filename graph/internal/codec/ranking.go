package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/timeline"
)

const (
	rankingPrefix = "\xff\xf2" // The catalog, which shares the store, has the prefix 0xFFF1.

	rankingVersion          = 1
	totalsCheckpointVersion = 2
)

// RankingPosition identifies the state of a shard and the window that the bounds of a ranking apply to.
type RankingPosition struct {
	Position graph.Position
	Since    int64
}

// RankingCheckpoint lets a node continue a ranking after a restart. It is not part of the shard's
// replicated state. See package ranking.
type RankingCheckpoint struct {
	RankingPosition
	First graph.Slot
	Slots []RankingSlot
}

// RankingSlot holds upper bounds on the counts in one slot.
type RankingSlot struct {
	Known   bool
	Entries []graph.RankedVertex
	Rest    graph.RankedVertex // no other vertex ranks ahead of it
}

// Encode returns the encoded row value.
func (c RankingCheckpoint) Encode() []byte { return encode(rankingVersion, c) }

// DecodeRankingCheckpoint decodes a row written by RankingCheckpoint.Encode.
func DecodeRankingCheckpoint(row []byte) (RankingCheckpoint, error) {
	return decodeRow[RankingCheckpoint](rankingVersion, row)
}

// TotalsKey takes the place of a ranking's key in the key of a TotalsCheckpoint, and sorts before all of them. A
// checkpoint under the empty key may include metrics that have expired, so it is not used.
const TotalsKey = "\x00totals"

// TotalsCheckpoint holds the totals of each slot of a shard at one position of its change log.
type TotalsCheckpoint struct {
	Position graph.Position
	Timeline timeline.ID // of Position
	First    graph.Slot
	Slots    []SlotTotals
}

// SlotTotals holds the totals of one slot. The zero value means that the slot must be scanned.
type SlotTotals struct {
	Known  bool
	Totals graph.Totals
}

// Encode returns the encoded row value.
func (c TotalsCheckpoint) Encode() []byte { return encode(totalsCheckpointVersion, c) }

// DecodeTotalsCheckpoint decodes a row written by TotalsCheckpoint.Encode.
func DecodeTotalsCheckpoint(row []byte) (TotalsCheckpoint, error) {
	return decodeRow[TotalsCheckpoint](totalsCheckpointVersion, row)
}

// RankingCheckpointKey returns the key of a shard's checkpoint for the ranking with the given graph.RankingDef.Key.
func RankingCheckpointKey(shard uint32, ranking string) []byte {
	return append(binary.BigEndian.AppendUint32([]byte(rankingPrefix), shard), ranking...)
}

// RankingCheckpointSpan returns the key range of all checkpoints.
func RankingCheckpointSpan() kv.Span {
	return kv.Span{Lower: RankingCheckpointKey(0, ""), Upper: RankingCheckpointKey(graph.MaxShards, "")}
}

// ParseRankingCheckpointKey is the inverse of RankingCheckpointKey. k must be in RankingCheckpointSpan.
func ParseRankingCheckpointKey(k []byte) (shard uint32, ranking string) {
	var id [4]byte
	n := copy(id[:], k[len(rankingPrefix):])
	return binary.BigEndian.Uint32(id[:]), string(k[len(rankingPrefix)+n:])
}
