package raftlog

import (
	"slices"

	"github.com/hashicorp/raft"
)

// These constants limit the entry cache. Raft reads each recent entry several times: to send it, to
// apply it and to look up its term.
const (
	maxCachedEntries = 64
	maxCachedBytes   = 256 << 10
)

// entryCache holds a contiguous suffix of the log. It shares entry data with Raft, which does not
// modify it.
type entryCache struct {
	entries []raft.Log
	bytes   int
}

// get copies the entry at index to log and reports whether it was cached.
func (c *entryCache) get(index uint64, log *raft.Log) bool {
	if len(c.entries) == 0 || index < c.entries[0].Index || index-c.entries[0].Index >= uint64(len(c.entries)) {
		return false
	}
	*log = c.entries[index-c.entries[0].Index]
	return true
}

// add caches newly stored entries and evicts the oldest ones.
func (c *entryCache) add(logs []*raft.Log) {
	for _, log := range logs {
		if n := len(c.entries); n > 0 && c.entries[n-1].Index+1 != log.Index {
			c.drop(0, n)
		}
		c.entries = append(c.entries, *log)
		c.bytes += entrySize(log)
	}
	n := 0
	for bytes := c.bytes; len(c.entries)-n > maxCachedEntries || bytes > maxCachedBytes; n++ {
		bytes -= entrySize(&c.entries[n])
	}
	c.drop(0, n)
}

// remove evicts an inclusive range of entries. If that would leave a gap, it also evicts all
// earlier entries.
func (c *entryCache) remove(from, to uint64) {
	if len(c.entries) == 0 || to < c.entries[0].Index || from > c.entries[len(c.entries)-1].Index {
		return
	}
	first, last := c.entries[0].Index, c.entries[len(c.entries)-1].Index
	if to >= last && from > first {
		c.drop(int(from-first), len(c.entries))
		return
	}
	c.drop(0, int(min(to, last)-first)+1)
}

func (c *entryCache) drop(from, to int) {
	for i := range c.entries[from:to] {
		c.bytes -= entrySize(&c.entries[from+i])
	}
	c.entries = slices.Delete(c.entries, from, to)
}

func entrySize(log *raft.Log) int { return len(log.Data) + len(log.Extensions) }
