package verify

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/kv/extsort"
)

// edgeRecord is the form in which edges are sorted and compared.
type edgeRecord struct {
	edgeID
	// time is in microseconds. See verifier.hasTime.
	time int64
	// props holds the encoded attributes.
	props string
	table datasource.TableNumber
	// unfindable is true if a lookup would find none of the rows of the edge.
	unfindable bool
}

// edgeID identifies an edge. typeIndex is an index into verifier.types.
type edgeID struct {
	typeIndex int
	src, dst  string // see cli.CanonicalID
}

func (a edgeID) compare(b edgeID) int {
	return cmp.Or(cmp.Compare(a.typeIndex, b.typeIndex), compareIDs(a.src, b.src), compareIDs(a.dst, b.dst))
}

// compareIDs orders shorter IDs first, which is the numeric order for integer IDs.
func compareIDs(a, b string) int {
	if len(a) != len(b) {
		return len(a) - len(b)
	}
	return strings.Compare(a, b)
}

// The two sides of a comparison.
const (
	sourceSide = iota
	storedSide
)

// edgePair holds the record of one edge on each side, or nil if that side does not have the edge.
type edgePair struct {
	edgeID
	sides [2]*edgeRecord
}

// edgeJoin matches the edges of the two sides by sorting them on disk.
type edgeJoin struct {
	*extsort.Sorter
	// byDst groups the edges by their destination instead of their source.
	byDst bool
}

// These are the sizes of the records that are sorted in memory at once, for the comparison of all edges
// and for each queue of suspects.
const joinRunBytes, queueRunBytes = 16 << 20, 4 << 20

// sortWord orders integer IDs numerically, and other IDs by their hashes.
func sortWord(id string) uint64 {
	if n, err := strconv.ParseUint(id, 10, 64); err == nil {
		return n
	}
	return xxhash.Sum64String(id)
}

// unfindableBit is set in the byte that holds the side of a record.
const unfindableBit = 0x80

// add stores a record. Its data has the layout: side [1] | len(src) [2] | len(dst) [2] | table [2] | src | dst | props.
func (j edgeJoin) add(side byte, r edgeRecord) error {
	if r.unfindable {
		side |= unfindableBit
	}

	data := binary.LittleEndian.AppendUint16(append(make([]byte, 0, 128), side), uint16(len(r.src)))
	data = binary.LittleEndian.AppendUint16(data, uint16(len(r.dst)))
	data = binary.LittleEndian.AppendUint16(data, uint16(r.table))
	data = append(append(append(data, r.src...), r.dst...), r.props...)
	key := extsort.Key{uint64(r.typeIndex), sortWord(r.src), sortWord(r.dst)}
	if j.byDst {
		key[1], key[2] = key[2], key[1]
	}
	return j.Add(extsort.Record{Key: key, Value: uint64(r.time), Data: data})
}

// each calls fn once for each edge. If the source has duplicates, merge combines them in order.
func (j edgeJoin) each(merge func(kept, next *edgeRecord) *edgeRecord, fn func(edgePair) error) error {
	var key extsort.Key
	var group []edgePair // the edges with that key; there are several only if hashes collide
	flush := func() (err error) {
		for i := 0; err == nil && i < len(group); i++ {
			err = fn(group[i])
		}
		group = group[:0]
		return err
	}

	if err := j.Each(func(r *extsort.Record) (err error) {
		if r.Key != key {
			key, err = r.Key, flush()
		}

		side := r.Data[0] &^ unfindableBit
		text := string(r.Data[7:])
		srcEnd := binary.LittleEndian.Uint16(r.Data[1:])
		dstEnd := srcEnd + binary.LittleEndian.Uint16(r.Data[3:])
		id := edgeID{int(key[0]), text[:srcEnd], text[srcEnd:dstEnd]}

		i := slices.IndexFunc(group, func(p edgePair) bool { return p.edgeID == id })
		if i < 0 {
			i = len(group)
			group = append(group, edgePair{edgeID: id})
		}

		p := &group[i]
		next := &edgeRecord{
			edgeID:     id,
			time:       int64(r.Value),
			props:      text[dstEnd:],
			table:      datasource.TableNumber(binary.LittleEndian.Uint16(r.Data[5:])),
			unfindable: r.Data[0]&unfindableBit != 0,
		}
		if side == sourceSide && p.sides[side] != nil {
			next = merge(p.sides[side], next)
		}
		p.sides[side] = next
		return err
	}); err != nil {
		return err
	}
	return flush()
}
