package layout

import (
	"math/bits"
	"unsafe"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/epoch"
)

// KeyVersion prefixes all keys. It must change whenever a key or value format changes.
const KeyVersion = "l3"

// Nonce is a random 48-bit ID that is part of every entry's Redis key. Each slot's header
// stores the current nonce, so changing it invalidates all of the slot's entries.
type Nonce uint64

const (
	nonceDigits = 8
	// NonceBits is the size of a Nonce.
	NonceBits = digitBits * nonceDigits
)

// NewNonce returns a random nonce.
func NewNonce(rand func() uint64) Nonce { return Nonce(rand() & (1<<NonceBits - 1)) }

// Numbers in keys use base 64 to keep keys short. The key accounts for more than half of the memory
// that a cache.Counts entry uses in Redis.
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

// appendTag appends the version and the hash tag, which is the slot in three hexadecimal digits.
func appendTag(b []byte, s graph.Slot) []byte {
	return append(b, KeyVersion[0], KeyVersion[1], '{', digits[s>>8&15], digits[s>>4&15], digits[s&15], '}')
}

// A Namespace is the part of a header key that stands for a cluster and its epoch. Two clusters, and the two sides
// of a recovery, use the same positions, so they must not share headers. They then share no entries either, because
// each header has its own nonce.
type Namespace uint64

// NamespaceOf returns the namespace of a cluster in an epoch.
func NamespaceOf(cluster graph.ClusterTag, e epoch.Epoch) Namespace {
	return Namespace(uint64(cluster) ^ e.ID)
}

// HeaderKey returns the key of a slot's header.
func HeaderKey(ns Namespace, s graph.Slot) string {
	var stack [32]byte
	return string(appendHeaderKey(stack[:0], ns, s))
}

func appendHeaderKey(b []byte, ns Namespace, s graph.Slot) []byte {
	return appendNumber(append(appendTag(b, s), ':'), uint64(ns))
}

// EntryKey returns the key of an entry while its slot has the nonce g.
func EntryKey(g Nonce, k *cache.Key) string {
	var stack [64]byte
	return string(appendEntryKey(stack[:0], g, k))
}

func appendEntryKey(b []byte, g Nonce, k *cache.Key) []byte {
	b = appendTag(b, k.Slot)
	for shift := NonceBits - digitBits; shift >= 0; shift -= digitBits {
		b = append(b, digits[g>>shift&(1<<digitBits-1)])
	}

	b = appendNumber(append(b, LetterOf(k.Kind)), uint64(k.Vertex.Type))
	b = appendNumber(append(b, '.'), k.Vertex.ID)
	if k.Kind == cache.KindCounts {
		return b
	}

	dir := byte('>')
	if k.Dir == graph.In {
		dir = '<'
	}
	b = appendNumber(append(b, dir), uint64(k.Type))

	if k.Kind == cache.KindBitmap {
		b = appendNumber(append(b, '.'), k.Block)
	}
	return b
}

// These letters identify the kind of a cache entry in Redis keys and in the arguments of push.lua.
const (
	LetterCounts      = 'c'
	LetterNewestEdges = 'l'
	LetterBitmap      = 'b'
)

// LetterOf returns the letter for a kind of entry.
func LetterOf(k cache.Kind) byte {
	switch k {
	case cache.KindCounts:
		return LetterCounts
	case cache.KindNewestEdges:
		return LetterNewestEdges
	}
	return LetterBitmap
}

// A StringsBuilder builds the keys and arguments of commands in a single allocation.
type StringsBuilder struct {
	text    []byte
	strings []string
}

// NewStringsBuilder returns a StringsBuilder that can hold n strings without moving the result of Strings.
func NewStringsBuilder(n int) StringsBuilder {
	const typicalBytes = 30
	return StringsBuilder{make([]byte, 0, n*typicalBytes), make([]string, 0, n)}
}

// AddHeaderKey adds the key of a slot's header.
func (b *StringsBuilder) AddHeaderKey(ns Namespace, s graph.Slot) {
	b.add(appendHeaderKey(b.text, ns, s))
}

// AddEntryKey adds the key of an entry.
func (b *StringsBuilder) AddEntryKey(g Nonce, k *cache.Key) { b.add(appendEntryKey(b.text, g, k)) }

// AddHeader adds the value of a slot's header.
func (b *StringsBuilder) AddHeader(h SlotHeader) { b.add(h.appendTo(b.text)) }

// Add adds a copy of s.
func (b *StringsBuilder) Add(s []byte) { b.add(append(b.text, s...)) }

// Strings returns the strings in the order in which they were added.
func (b *StringsBuilder) Strings() []string { return b.strings }

// add records a string. text must be b.text with that string appended.
func (b *StringsBuilder) add(text []byte) {
	s := text[len(b.text):]
	b.strings = append(b.strings, unsafe.String(unsafe.SliceData(s), len(s))) // These bytes are never modified.
	b.text = text
}
