package pagecache

import "slices"

const (
	// entryKind marks the key of an entry from Redis. No list, count or row uses this kind.
	entryKind = 1 << 62
	// maxInlineEntry is the size in bytes up to which an entry is stored in the queue, where the garbage collector need
	// not scan it. Each hit copies such an entry, which would be too slow for a large one.
	maxInlineEntry = 320
	// maxEntryBytes limits a cached entry.
	maxEntryBytes = 64 << 10
)

func entryKey(key [3]uint64) Key { return Key{id: key[0], kind: entryKind | key[1], page: key[2]} }

// GetEntry returns the value that PutEntry has stored, or nil. It may copy the value into the empty slice buf, so that
// the small entries of a read share an allocation. rest is what remains of buf. The caller must not modify the value.
func (c *Cache) GetEntry(buf []byte, key [3]uint64) (value, rest []byte) {
	k := entryKey(key)
	p, hash := c.lockPartition(k)
	defer p.mu.Unlock()

	e, _ := p.get(k, hash, false)
	if len(e.encoded) == 0 {
		return e.large, buf
	}

	value = append(buf, e.encoded...)
	return slices.Clip(value), value[len(value):]
}

// PutEntry caches a value that has no version, because its caller decides whether it is current. The second word of the
// key must not use its two highest bits. The cache may retain the value, so the caller must not modify it.
func (c *Cache) PutEntry(key [3]uint64, value []byte) {
	e := entry{key: entryKey(key)}
	if len(value) <= maxInlineEntry {
		e.encoded = value
	} else {
		e.large = value
	}

	p, hash := c.lockPartition(e.key)
	defer p.mu.Unlock()

	// An entry that nearly fills a partition would evict everything else.
	limit := c.partitionLimit()
	if len(value) > min(maxEntryBytes, limit/2) {
		p.queue.remove(hash)
		return
	}

	p.queue.put(hash, &e)
	p.trim(limit)
}

// EntryBytes returns the size of the values that PutEntry has stored, with their overhead.
func (c *Cache) EntryBytes() (bytes int) {
	for i := range c.parts {
		p := &c.parts[i]
		p.mu.Lock()
		bytes += p.queue.entryBytes
		p.mu.Unlock()
	}
	return bytes
}
