package snapshot

import (
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/wire"
)

// maxTerms limits the length of a History, which is part of every write to the state store.
const maxTerms = 32

// TermStart describes the first entry of a term that the state machine has received.
type TermStart struct {
	Term  uint64
	Index uint64
	// Previous is the index of the machine's previous entry. It can be less than Index-1, because the machine does
	// not receive Raft's no-op entries.
	Previous uint64
	// Checksum covers the entry's data, which includes a timestamp. It distinguishes two terms with the same
	// number, which can exist if a node has forgotten its vote.
	Checksum uint32
}

// History identifies the committed entries of a log, even after they have been truncated. Its comparisons report no
// conflict for entries that precede its oldest term.
type History struct {
	Index uint64      // the last entry
	Terms []TermStart // the latest terms in ascending order; shared, and therefore never modified
}

func reachesMachine(entry *raft.Log) bool {
	return entry.Type == raft.LogCommand || entry.Type == raft.LogConfiguration
}

// Append returns the history that includes the next entry.
func (h History) Append(entry *raft.Log) History {
	if !reachesMachine(entry) {
		return h
	}

	if n := len(h.Terms); n == 0 || h.Terms[n-1].Term != entry.Term {
		kept := slices.Clip(h.Terms[max(0, n+1-maxTerms):])
		h.Terms = append(kept, TermStart{
			Term:     entry.Term,
			Index:    entry.Index,
			Previous: h.Index,
			Checksum: crc32.Checksum(entry.Data, castagnoli),
		})
	}
	h.Index = entry.Index
	return h
}

func (h History) termAt(index uint64) (start TermStart, known bool) {
	if index > h.Index {
		return TermStart{}, false
	}
	for _, start := range slices.Backward(h.Terms) {
		if start.Previous < index {
			return start, true
		}
	}
	return TermStart{}, false
}

// ConflictsWith reports whether neither history is a prefix of the other.
func (h History) ConflictsWith(other History) bool {
	index := min(h.Index, other.Index)
	ours, weKnow := h.termAt(index)
	theirs, theyKnow := other.termAt(index)
	return weKnow && theyKnow && ours != theirs
}

// ConflictsWithEntry reports whether the history has a different entry at the same index.
func (h History) ConflictsWithEntry(entry *raft.Log) bool {
	start, known := h.termAt(entry.Index)
	switch {
	case !known || !reachesMachine(entry):
		return false
	case entry.Term != start.Term || entry.Index < start.Index:
		return true
	}
	return entry.Index == start.Index && crc32.Checksum(entry.Data, castagnoli) != start.Checksum
}

// Encode returns the encoding described in the package comment.
func (h History) Encode() []byte { return appendTerms(binary.AppendUvarint(nil, h.Index), h.Terms) }

// DecodeHistory decodes the result of History.Encode.
func DecodeHistory(b []byte) (History, error) {
	d := wire.Decoder{Rest: b}
	h := History{Index: d.Uvarint(), Terms: decodeTerms(&d)}
	return h, d.Finish()
}

func appendTerms(b []byte, terms []TermStart) []byte {
	b = binary.AppendUvarint(b, uint64(len(terms)))
	for _, t := range terms {
		for _, v := range []uint64{t.Term, t.Index, t.Previous, uint64(t.Checksum)} {
			b = binary.AppendUvarint(b, v)
		}
	}
	return b
}

func decodeTerms(d *wire.Decoder) (terms []TermStart) {
	for n := d.Uvarint(); n > 0 && d.Err == nil; n-- {
		start := TermStart{Term: d.Uvarint(), Index: d.Uvarint(), Previous: d.Uvarint(), Checksum: d.Uint32()}
		terms = append(terms, start)
	}
	return terms
}
