package pagecache

import (
	"encoding/binary"

	"github.com/lianadb/liana/edgelist"
)

// segment is a set of cache entries that are evicted together. It stores them as records in large
// byte slices, which the garbage collector does not scan. The zero value is empty.
//
//	record := key [24] | version [8] | form [4] | was read [1] | encoded page
//
// For a page that is cached in encoded form, the field form holds its length. For a decoded page,
// it holds decodedFlag plus an index into the slice pages.
type segment struct {
	// index maps the hash of a key to the address of its record. Keys with equal hashes evict each other.
	index     map[uint32]uint32
	chunks    [][]byte
	free      [maxRecordUnits + 1][]uint32 // addresses of deleted records, by size
	pages     []*edgelist.Page
	freePages []uint32 // unused indexes of pages
	size      int      // bytes
}

const (
	recordHeader = 37
	wasReadAt    = 36
	decodedFlag  = 1 << 31
	// maxEncoded is the size in bytes up to which a list is cached in encoded form. Each hit copies
	// and decodes such a list, which would be too slow for a large one.
	maxEncoded = 600

	// Addresses and sizes of records are measured in multiples of unitBytes.
	unitBytes      = 16
	chunkUnits     = 512
	maxRecordUnits = (recordHeader + maxEncoded + unitBytes - 1) / unitBytes

	indexEntryBytes = 18 // including unused map slots
	maxSegmentBytes = 1 << 30
)

// entry is a cached page. If both page and encoded are empty, the page is known not to exist.
type entry struct {
	key     Key
	version Version
	page    *edgelist.Page
	encoded []byte
	wasRead bool // a reader has used this page or an earlier version of it
}

func recordUnits(encodedBytes int) int {
	return (recordHeader + encodedBytes + unitBytes - 1) / unitBytes
}

func (s *segment) record(addr uint32) []byte {
	return s.chunks[addr/chunkUnits][addr%chunkUnits*unitBytes:]
}

// get returns the entry for k. Its encoded page is valid until the next put. If markRead is true,
// get also sets the entry's wasRead field.
func (s *segment) get(k Key, hash uint32, markRead bool) (entry, bool) {
	addr, ok := s.index[hash]
	if !ok {
		return entry{}, false
	}
	b, le := s.record(addr), binary.LittleEndian
	e := entry{key: Key{le.Uint64(b), le.Uint64(b[8:]), le.Uint64(b[16:])}, version: Version(le.Uint64(b[24:]))}
	if e.key != k {
		return entry{}, false
	}
	if e.wasRead = b[wasReadAt] != 0; markRead && !e.wasRead {
		e.wasRead, b[wasReadAt] = true, 1
	}
	if form := le.Uint32(b[32:]); form >= decodedFlag {
		e.page = s.pages[form-decodedFlag]
	} else {
		e.encoded = b[recordHeader:][:form]
	}
	return e, true
}

// put stores a copy of e. It replaces any entry with the same hash.
func (s *segment) put(hash uint32, e *entry) {
	if s.index == nil {
		s.index = map[uint32]uint32{}
	}
	if old, ok := s.index[hash]; ok {
		s.release(old)
	}
	form := uint32(len(e.encoded))
	if e.page != nil {
		i, ok := pop(&s.freePages)
		if !ok {
			i = uint32(len(s.pages))
			s.pages = append(s.pages, nil)
		}
		s.pages[i], form = e.page, decodedFlag+i
		s.size += e.page.MemSize()
	}
	addr := s.allocate(recordUnits(len(e.encoded)))
	s.index[hash] = addr
	b, le := s.record(addr), binary.LittleEndian
	le.PutUint64(b, e.key.id)
	le.PutUint64(b[8:], e.key.kind)
	le.PutUint64(b[16:], e.key.page)
	le.PutUint64(b[24:], uint64(e.version))
	le.PutUint32(b[32:], form)
	b[wasReadAt] = 0
	if e.wasRead {
		b[wasReadAt] = 1
	}
	copy(b[recordHeader:], e.encoded)
}

func (s *segment) remove(hash uint32) {
	if addr, ok := s.index[hash]; ok {
		delete(s.index, hash)
		s.release(addr)
	}
}

// allocate returns the address of an unused record.
func (s *segment) allocate(units int) uint32 {
	if addr, ok := pop(&s.free[units]); ok {
		return addr
	}
	last, n := len(s.chunks)-1, units*unitBytes
	if last < 0 || len(s.chunks[last])+n > chunkUnits*unitBytes {
		last++
		s.chunks = append(s.chunks, make([]byte, 0, chunkUnits*unitBytes))
	}
	used := len(s.chunks[last])
	s.chunks[last] = s.chunks[last][:used+n]
	s.size += n + indexEntryBytes
	return uint32(last*chunkUnits + used/unitBytes)
}

// release makes a record available for reuse. The record still counts toward the segment's size.
func (s *segment) release(addr uint32) {
	form, units := binary.LittleEndian.Uint32(s.record(addr)[32:]), recordUnits(0)
	if form >= decodedFlag {
		i := form - decodedFlag
		s.size -= s.pages[i].MemSize()
		s.pages[i] = nil
		s.freePages = append(s.freePages, i)
	} else {
		units = recordUnits(int(form))
	}
	s.free[units] = append(s.free[units], addr)
}

func pop(stack *[]uint32) (uint32, bool) {
	s := *stack
	if len(s) == 0 {
		return 0, false
	}
	*stack = s[:len(s)-1]
	return s[len(s)-1], true
}
