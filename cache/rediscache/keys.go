package rediscache

import (
	"math/bits"
	"strings"
	"unsafe"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
)

// keyVersion prefixes all keys. It must change whenever a key or value format changes.
const keyVersion = "l2"

// nonce is a random 48-bit ID that is part of every entry's Redis key. Each slot's header
// stores the current nonce, so changing it invalidates all of the slot's entries. After a
// restore from backup, each slot gets a new header and nonce, so older entries are not read.
type nonce uint64

const (
	nonceDigits = 8
	nonceBits   = digitBits * nonceDigits
)

func newNonce(rand func() uint64) nonce { return nonce(rand() & (1<<nonceBits - 1)) }

// Numbers in keys use base 64 to keep keys short. The key accounts for more than half of the memory
// that a cache.Row uses in Redis.
const (
	digits    = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_"
	digitBits = 6
)

func appendNumber(b []byte, n uint64) []byte {
	for shift := (bits.Len64(n|1) - 1) / digitBits * digitBits; shift >= 0; shift -= digitBits {
		b = append(b, digits[n>>shift&(1<<digitBits-1)])
	}
	return b
}

// parseNumber is the inverse of appendNumber. It returns an arbitrary value for invalid input.
func parseNumber(s string) (n uint64) {
	for i := range len(s) {
		n = n<<digitBits | uint64(strings.IndexByte(digits, s[i]))
	}
	return n
}

// appendTag appends the version and the hash tag, which is the slot in three hexadecimal digits.
func appendTag(b []byte, s graph.Slot) []byte {
	return append(b, keyVersion[0], keyVersion[1], '{', digits[s>>8&15], digits[s>>4&15], digits[s&15], '}')
}

const tagSize = len(keyVersion) + len("{123}")

func headerKey(timeline graph.Timeline, s graph.Slot) string {
	var stack [32]byte
	return string(appendHeaderKey(stack[:0], timeline, s))
}

func appendHeaderKey(b []byte, timeline graph.Timeline, s graph.Slot) []byte {
	return appendNumber(append(appendTag(b, s), ':'), uint64(timeline))
}

func entryKey(g nonce, k *cache.Key) string {
	var stack [64]byte
	return string(appendEntryKey(stack[:0], g, k))
}

func appendEntryKey(b []byte, g nonce, k *cache.Key) []byte {
	b = appendTag(b, k.Slot)
	for shift := nonceBits - digitBits; shift >= 0; shift -= digitBits {
		b = append(b, digits[g>>shift&(1<<digitBits-1)])
	}
	b = appendNumber(append(b, letterOf(k.Kind)), uint64(k.Vertex.Type))
	b = appendNumber(append(b, '.'), k.Vertex.ID)
	if k.Kind == cache.KindRow {
		return b
	}
	dir := byte('>')
	if k.Dir == graph.In {
		dir = '<'
	}
	b = appendNumber(append(b, dir), uint64(k.Type))
	if k.Kind == cache.KindChunk {
		b = appendNumber(append(b, '.'), k.Chunk)
	}
	return b
}

// These letters identify the kind of a cache entry in Redis keys and in the arguments of push.lua.
const (
	letterRow    = 'c'
	letterWindow = 'l'
	letterChunk  = 'b'
)

func letterOf(k cache.Kind) byte {
	switch k {
	case cache.KindRow:
		return letterRow
	case cache.KindWindow:
		return letterWindow
	}
	return letterChunk
}

// keyBuilder builds many keys in a single allocation.
type keyBuilder struct {
	text []byte
	keys []string
}

// newKeyBuilder returns a keyBuilder that can hold the given number of keys without moving them.
func newKeyBuilder(keys int) keyBuilder {
	const typical = 24
	return keyBuilder{make([]byte, 0, keys*typical), make([]string, 0, keys)}
}

func (n *keyBuilder) addHeader(timeline graph.Timeline, s graph.Slot) {
	n.add(appendHeaderKey(n.text, timeline, s))
}

func (n *keyBuilder) addEntry(g nonce, k *cache.Key) { n.add(appendEntryKey(n.text, g, k)) }

// add records a key. text must be n.text with the key appended.
func (n *keyBuilder) add(text []byte) {
	key := text[len(n.text):]
	n.keys = append(n.keys, unsafe.String(unsafe.SliceData(key), len(key))) // These bytes are never modified.
	n.text = text
}

// parseHeaderKey is the inverse of headerKey. It returns false for any other key.
func parseHeaderKey(text string) (timeline graph.Timeline, s graph.Slot, ok bool) {
	if len(text) <= tagSize {
		return 0, 0, false
	}
	s, timeline = slotOfKey(text), graph.Timeline(parseNumber(text[tagSize+1:]))
	return timeline, s, headerKey(timeline, s) == text
}

func slotOfKey(text string) graph.Slot {
	tag := text[len(keyVersion)+1 : tagSize-1]
	n := 0
	for i := range len(tag) {
		n = n<<4 | strings.IndexByte(digits, tag[i])
	}
	return graph.Slot(n)
}

// parseEntryKey is the inverse of entryKey. It returns false for any other key.
func parseEntryKey(text string) (g nonce, k cache.Key, ok bool) {
	const prefixSize = tagSize + nonceDigits
	if len(text) <= prefixSize {
		return 0, k, false
	}
	k.Slot, g = slotOfKey(text), nonce(parseNumber(text[tagSize:prefixSize]))
	switch text[prefixSize] {
	case letterRow:
		k.Kind = cache.KindRow
	case letterWindow:
		k.Kind = cache.KindWindow
	case letterChunk:
		k.Kind = cache.KindChunk
	}
	vertex, list := text[prefixSize+1:], ""
	if i := strings.IndexAny(vertex, "<>"); i >= 0 {
		if vertex[i] == '<' {
			k.Dir = graph.In
		}
		vertex, list = vertex[:i], vertex[i+1:]
	}
	kind, id, _ := strings.Cut(vertex, ".")
	edge, chunk, _ := strings.Cut(list, ".")
	k.Vertex = graph.Vertex{Type: graph.VertexType(parseNumber(kind)), ID: parseNumber(id)}
	k.Type, k.Chunk = graph.EdgeType(parseNumber(edge)), parseNumber(chunk)
	return g, k, k.Kind != 0 && entryKey(g, &k) == text
}
