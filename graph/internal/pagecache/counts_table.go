package pagecache

import (
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"github.com/lianadb/liana/graph"
)

// countsTable holds the packed counts of a slot's vertices of one type. It is a hash table with linear probing.
// A record has one field for each count, and consists of words with these parts, whose sizes are in bits:
//
//	first word:    tag [52] | occupied [1] | recent [1] | narrow field [10]
//	further words: unused [1] | field i+2 [21] | field i+1 [21] | field i [21]
//
// The tag is the vertex's hash without the 12 bits that select the slot. No two vertices of a type
// have the same hash, so a tag identifies its vertex exactly. The recent bit is set when the record
// is read. A field holds a code, which is a small count or marks the count as unset, unknown or large.
// The last field is the narrow one if it would otherwise need a word of its own.
//
// Readers take no lock, and writers hold the lock of the slot. A writer raises the version before it
// stores a count, and a reader checks the version after it has loaded one. Records never move or become
// unused. To grow or shrink a table, a writer replaces it with a copy.
type countsTable struct {
	// scanned is the vertex ID up to which the slot has been scanned. For a lower ID, a field that is unset or
	// has no record means that nothing is stored.
	scanned atomic.Uint64
	// version is that of the newest count. To save memory, the counts have no versions of their own.
	version atomic.Uint64
	// listVersion is like version, but ignores the changes of metrics. Those are the most frequent, and the other
	// counts are the costlier ones for an older view to compute.
	listVersion atomic.Uint64
	seed        uint64
	words       []atomic.Uint64
	fields      int32 // per record
	width       int32 // words per record
	capacity    int32 // records

	// since is a Version after which the table has recorded every change of the scanned vertices. While changesLeft is
	// positive, that holds for all vertices.
	since atomic.Uint64

	large []largeCount // a second hash table, for the counts of the fields with codeLarge

	// Only writers use these fields.
	used, largeUsed int
	scans           int32 // that the table has requested, or math.MaxInt32 if it must request no more
	changesLeft     int32 // further records that writes may add for a scan; see expectScan
}

// largeCount is unused if key is 0. Otherwise key is a result of largeKey.
type largeCount struct{ key, count atomic.Uint64 }

// UnknownCount stands for a count that must be read from the store.
const UnknownCount uint64 = math.MaxUint64

const (
	tagShift     = 12
	occupiedFlag = 1 << 11
	recentFlag   = 1 << 10 // the record was read since the last eviction
	narrowMask   = recentFlag - 1

	fieldsPerWord = 3
	fieldBits     = 21
	fieldMask     = 1<<fieldBits - 1
	// maxFields limits a record to 48 bytes, so that a schema with many counts does not waste memory on each vertex.
	maxFields = 16

	codeUnset   = 0
	codeUnknown = 1
	codeLarge   = 2
	codeZero    = 3 // a small count n has the code codeZero + n

	wordBytes       = 8
	largeCountBytes = 16
	tableBytes      = 128
)

// newCountsTable returns an empty table with room for at least the given numbers of records and large counts.
func newCountsTable(seed uint64, fields, records, large int) *countsTable {
	width := 1 + (fields+1)/fieldsPerWord
	words := slices.Grow([]atomic.Uint64(nil), (records*10/7+8)*width)
	capacity := cap(words) / width // Use any extra capacity that the allocator has added.

	t := &countsTable{
		seed:     seed,
		words:    words[:capacity*width],
		fields:   int32(fields),
		width:    int32(width),
		capacity: int32(capacity),
	}
	if large > 0 {
		t.large = make([]largeCount, large*7/4+4)
	}
	return t
}

func (t *countsTable) bytes() int {
	return tableBytes + len(t.words)*wordBytes + len(t.large)*largeCountBytes
}

// visible reports whether t exists and a reader with the given version may use all of its counts.
func (t *countsTable) visible(version Version) bool {
	return t != nil && Visible(Version(t.version.Load()), version)
}

// versionOf returns the version that covers a kind of count.
func (t *countsTable) versionOf(kind uint64) Version {
	if _, isMetric := metricOf(kind); isMetric {
		return Version(t.version.Load())
	}
	return Version(t.listVersion.Load())
}

// advance sets the version before a count is stored.
func (t *countsTable) advance(version Version, onlyMetrics bool) {
	AssertForward(Version(t.version.Load()), version)
	t.version.Store(uint64(version))
	if !onlyMetrics {
		t.listVersion.Store(uint64(version))
	}
}

// A countsRecord is the words of one vertex in a countsTable.
type countsRecord []atomic.Uint64

// locate returns the word that holds a field, and the position of the field in it.
func (r countsRecord) locate(field int) (word *atomic.Uint64, shift uint, mask uint64) {
	at := 1 + uint(field)/fieldsPerWord
	if at == uint(len(r)) {
		return &r[0], 0, narrowMask
	}
	return &r[at], uint(field) % fieldsPerWord * fieldBits, fieldMask
}

// code returns the content of a field. r may be nil.
func (r countsRecord) code(field int) uint64 {
	if r == nil {
		return codeUnset
	}
	word, shift, mask := r.locate(field)
	return word.Load() >> shift & mask
}

func (r countsRecord) setCode(field int, code uint64) {
	word, shift, mask := r.locate(field)
	word.Store(word.Load()&^(mask<<shift) | code<<shift)
}

func (r countsRecord) tag() uint64 { return r[0].Load() >> tagShift }

func tagOf(hash uint64) uint64 { return hash << tagShift >> tagShift }

// home returns the index at which the search for a key starts among n elements.
func (t *countsTable) home(key uint64, n int) int {
	return int(graph.Mix64(key^t.seed) >> 32 * uint64(n) >> 32)
}

// homeWord returns the word at which the search for the record of a vertex starts, given its hash or its tag.
func (t *countsTable) homeWord(hash uint64) int {
	return t.home(tagOf(hash), int(t.capacity)) * int(t.width)
}

// probe returns the record with the given tag, or else the unused record in which the tag belongs.
func (t *countsTable) probe(home int, tag uint64) (r countsRecord, found bool) {
	width := int(t.width)
	for at := home; ; at += width {
		if at == len(t.words) {
			at = 0
		}
		if first := t.words[at].Load(); first == 0 || first>>tagShift == tag {
			return t.words[at : at+width], first != 0
		}
	}
}

// vertexRecord is the result of searching a table for a vertex.
type vertexRecord struct {
	record  countsRecord // nil if the vertex has none
	scanned bool
}

// find returns what t knows about a vertex.
func (t *countsTable) find(v graph.Vertex) vertexRecord {
	hash := v.Hash()
	return t.findFrom(t.homeWord(hash), v.ID, hash)
}

// findFrom is like find for a caller that has the vertex's hash and its homeWord.
func (t *countsTable) findFrom(home int, id, hash uint64) vertexRecord {
	scanned := id < t.scanned.Load() // A scan stores its records before it raises t.scanned.
	r, found := t.probe(home, tagOf(hash))
	if !found {
		return vertexRecord{scanned: scanned}
	}
	return vertexRecord{record: r, scanned: scanned}
}

// readFrom is like findFrom, but also marks the record as recently read.
func (t *countsTable) readFrom(home int, id, hash uint64) vertexRecord {
	found := t.findFrom(home, id, hash)
	// A needless write would invalidate the caches of other cores.
	if r := found.record; r != nil && r[0].Load()&recentFlag == 0 {
		r[0].Or(recentFlag)
	}
	return found
}

// count returns a count of a vertex, or UnknownCount.
func (t *countsTable) count(v vertexRecord, field int) uint64 {
	if field >= int(t.fields) {
		return UnknownCount
	}

	switch code := v.record.code(field); {
	case code >= codeZero:
		return code - codeZero
	case code == codeLarge:
		return t.findLarge(largeKey(v.record.tag(), field)).count.Load()
	case code == codeUnset && v.scanned:
		return 0
	}
	return UnknownCount
}

// covers reports whether writes must keep a count of a vertex up to date in t.
func (t *countsTable) covers(v vertexRecord, field int) bool {
	return field < int(t.fields) && (v.scanned || v.record != nil)
}

// expectScan makes writes record the changes of all vertices for a while, because a scan does not see the changes that
// are missing from its snapshot. changed is the version of the slot's last change.
func (t *countsTable) expectScan(changed Version) {
	// This is several times as many vertices as a busy slot changes during one batch.
	const changesPerMiss = 32

	if t.changesLeft == 0 {
		t.since.Store(uint64(changed))
	}
	t.changesLeft = changesPerMiss
}

// acceptsScan reports whether t has recorded all changes that a snapshot of the given version lacks.
func (t *countsTable) acceptsScan(batch Version) bool {
	return t != nil && t.changesLeft > 0 && Visible(Version(t.since.Load()), batch)
}

func largeKey(tag uint64, field int) uint64 { return tag*maxFields + uint64(field) + 1 }

// findLarge returns the element of t.large that has the given key, or the unused one in which it belongs.
func (t *countsTable) findLarge(key uint64) *largeCount {
	for i := t.home(key, len(t.large)); ; i++ {
		if i == len(t.large) {
			i = 0
		}
		if found := t.large[i].key.Load(); found == 0 || found == key {
			return &t.large[i]
		}
	}
}

// isLarge reports whether a count does not fit in a field.
func (t *countsTable) isLarge(count uint64, field int) bool {
	if 1+field/fieldsPerWord == int(t.width) {
		return count > narrowMask-codeZero && count != UnknownCount
	}
	return count > fieldMask-codeZero && count != UnknownCount
}

// set stores a count. It returns t, or a larger copy that must replace t.
func (t *countsTable) set(v graph.Vertex, field int, count uint64) *countsTable {
	needsRecords := t.used*6 >= int(t.capacity)*5-5
	needsLarge := t.isLarge(count, field) && t.largeUsed*4 >= len(t.large)*3-3
	if needsRecords || needsLarge {
		t = t.copyRecords(t.records(), int(t.fields), t.isLarge(count, field))
	}

	t.store(t.insert(tagOf(v.Hash())), field, count)
	return t
}

// insert returns the record with the given tag, which it adds if necessary. The table must have room for it.
func (t *countsTable) insert(tag uint64) countsRecord {
	r, found := t.probe(t.homeWord(tag), tag)
	if !found {
		t.used++
		r[0].Store(tag<<tagShift | occupiedFlag)
	}
	return r
}

// store sets a field. The table must have room for the count if it is large.
func (t *countsTable) store(r countsRecord, field int, count uint64) {
	code := codeZero + count
	switch {
	case count == UnknownCount:
		code = codeUnknown
	case t.isLarge(count, field):
		code = codeLarge
		key := largeKey(r.tag(), field)
		large := t.findLarge(key)
		if large.key.Swap(key) == 0 {
			t.largeUsed++
		}
		large.count.Store(count)
	}

	r.setCode(field, code)
}

// records returns the records that are in use.
func (t *countsTable) records() []countsRecord {
	records := make([]countsRecord, 0, t.used)
	for r := range slices.Chunk(t.words, int(t.width)) {
		if r[0].Load() != 0 {
			records = append(records, r)
		}
	}
	return records
}

// copyRecords returns a table that has the given records of t, and is about two thirds full. It has at least as many
// fields as t. If needLarge is set, it has room for another large count even if the records have none.
func (t *countsTable) copyRecords(records []countsRecord, fields int, needLarge bool) *countsTable {
	large := 0
	if needLarge {
		large++
	}
	for i := 0; t.largeUsed > 0 && i < len(records); i++ {
		for field := range int(t.fields) {
			if records[i].code(field) == codeLarge {
				large++
			}
		}
	}

	c := newCountsTable(t.seed, fields, len(records), large)
	c.scans = t.scans
	c.changesLeft = t.changesLeft
	c.since.Store(t.since.Load())
	c.scanned.Store(t.scanned.Load())
	c.version.Store(t.version.Load())
	c.listVersion.Store(t.listVersion.Load())

	for _, r := range records {
		copied := c.insert(r.tag())
		copied[0].Or(r[0].Load() & recentFlag)
		for field := range int(t.fields) {
			if r.code(field) != codeUnset {
				c.store(copied, field, t.count(vertexRecord{record: r}, field))
			}
		}
	}
	return c
}

// widened returns a copy of t with more fields. No scan has covered those, so the copy counts as not scanned.
func (t *countsTable) widened(fields int) *countsTable {
	c := t.copyRecords(t.records(), fields, false)
	c.scanned.Store(0)
	c.changesLeft = 0
	c.scans = 0
	return c
}

// evicted returns a copy of t without about 1/oneIn of the records that were not read since the previous eviction, or
// nil if no record remains. In the copy, a missing record no longer proves that nothing is stored.
func (t *countsTable) evicted(oneIn int) *countsTable {
	kept := slices.DeleteFunc(t.records(), func(r countsRecord) bool {
		wasRead := r[0].And(^uint64(recentFlag))&recentFlag != 0
		return !wasRead && rand.IntN(oneIn) == 0
	})
	if len(kept) == 0 {
		return nil
	}

	c := t.copyRecords(kept, int(t.fields), false)
	c.scanned.Store(0)
	c.changesLeft = 0
	c.scans = math.MaxInt32
	return c
}
