// Package layouttest parses the Redis keys that package layout builds. The server never parses a key.
package layouttest

import (
	"strings"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/graph"
)

const (
	digits      = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_"
	digitBits   = 6
	nonceDigits = layout.NonceBits / digitBits
	tagSize     = len(layout.KeyVersion) + len("{123}")
)

// ParseHeaderKey is the inverse of layout.HeaderKey. It returns false for any other key.
func ParseHeaderKey(text string) (ns layout.Namespace, s graph.Slot, ok bool) {
	if len(text) <= tagSize {
		return 0, 0, false
	}
	s, ns = SlotOfKey(text), layout.Namespace(parseNumber(text[tagSize+1:]))
	return ns, s, layout.HeaderKey(ns, s) == text
}

// SlotOfKey returns the slot of a key that package layout built.
func SlotOfKey(text string) graph.Slot {
	tag := text[len(layout.KeyVersion)+1 : tagSize-1]
	n := 0
	for i := range len(tag) {
		n = n<<4 | strings.IndexByte(digits, tag[i])
	}
	return graph.Slot(n)
}

// ParseEntryKey is the inverse of layout.EntryKey. It returns false for any other key.
func ParseEntryKey(text string) (g layout.Nonce, k cache.Key, ok bool) {
	const prefixSize = tagSize + nonceDigits
	if len(text) <= prefixSize {
		return 0, k, false
	}

	k.Slot, g = SlotOfKey(text), layout.Nonce(parseNumber(text[tagSize:prefixSize]))
	switch text[prefixSize] {
	case layout.LetterCounts:
		k.Kind = cache.KindCounts
	case layout.LetterNewestEdges:
		k.Kind = cache.KindNewestEdges
	case layout.LetterBitmap:
		k.Kind = cache.KindBitmap
	}

	vertex := text[prefixSize+1:]
	list := ""
	if i := strings.IndexAny(vertex, "<>"); i >= 0 {
		if vertex[i] == '<' {
			k.Dir = graph.In
		}
		vertex, list = vertex[:i], vertex[i+1:]
	}

	kind, id, _ := strings.Cut(vertex, ".")
	edge, bitmap, _ := strings.Cut(list, ".")
	k.Vertex = graph.Vertex{Type: graph.VertexType(parseNumber(kind)), ID: parseNumber(id)}
	k.Type, k.Block = graph.EdgeType(parseNumber(edge)), parseNumber(bitmap)

	return g, k, k.Kind != 0 && layout.EntryKey(g, &k) == text
}

// parseNumber parses a number in base 64. It returns an arbitrary value for invalid input.
func parseNumber(s string) (n uint64) {
	for i := range len(s) {
		n = n<<digitBits | uint64(strings.IndexByte(digits, s[i]))
	}
	return n
}
