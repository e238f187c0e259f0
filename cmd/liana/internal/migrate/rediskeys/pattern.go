package rediskeys

import (
	"strconv"
	"strings"
)

// Kind specifies how the value of a key is read.
type Kind int

const (
	Set Kind = iota
	SortedSet
	Hash
	Bitmap  // a string whose set bits are the members
	Counter // a string that holds an integer
)

// Pattern matches keys that consist of Prefix, an ID and Suffix.
type Pattern struct {
	Kind           Kind
	Prefix, Suffix string
	// AnyText allows IDs that are not decimal numbers.
	AnyText bool
	// AlsoID, if non-nil, reports whether other text is an ID although AnyText is false.
	AlsoID func(text string) bool
	// ChunkSize, if not 0, is the number of bits in each chunk of a bitmap that is divided among several
	// keys. Prefix or Suffix then contains Chunk, and bit i of chunk n is the member n*ChunkSize + i.
	ChunkSize uint64
}

// Chunk stands for the decimal number of a bitmap's chunk, starting at 0.
const Chunk = "{chunk}"

const digits = "0123456789"

// Key returns the key that holds a member of the collection with the given ID.
func (p *Pattern) Key(id, member string) string {
	var chunk uint64
	if n, err := strconv.ParseUint(member, 10, 64); err == nil && p.ChunkSize > 0 {
		chunk = n / p.ChunkSize
	}
	prefix, suffix := p.affixes(strconv.FormatUint(chunk, 10))
	return prefix + id + suffix
}

// affixes returns Prefix and Suffix with Chunk replaced by the given text.
func (p *Pattern) affixes(chunk string) (prefix, suffix string) {
	if p.ChunkSize == 0 {
		return p.Prefix, p.Suffix
	}
	return strings.Replace(p.Prefix, Chunk, chunk, 1), strings.Replace(p.Suffix, Chunk, chunk, 1)
}

// chunk returns the digits that key has at the position of Chunk.
func (p *Pattern) chunk(key string) string {
	if before, _, found := strings.Cut(p.Prefix, Chunk); found {
		key = strings.TrimPrefix(key, before)
		return key[:len(key)-len(strings.TrimLeft(key, digits))]
	}
	_, after, _ := strings.Cut(p.Suffix, Chunk)
	key = strings.TrimSuffix(key, after)
	return key[len(strings.TrimRight(key, digits)):]
}

// id returns the ID in key, and whether the key matches the pattern.
func (p *Pattern) id(key string) (string, bool) {
	chunk := p.chunk(key)
	if p.ChunkSize > 0 && chunk == "" {
		return "", false
	}
	prefix, suffix := p.affixes(chunk)
	if len(key) <= len(prefix)+len(suffix) || !strings.HasPrefix(key, prefix) || !strings.HasSuffix(key, suffix) {
		return "", false
	}
	id := key[len(prefix) : len(key)-len(suffix)]
	if p.AnyText || strings.Trim(id, digits) == "" {
		return id, true
	}
	return id, p.AlsoID != nil && p.AlsoID(id)
}

// glob returns the pattern as a SCAN MATCH argument.
func (p *Pattern) glob() string {
	literal := strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`, `^`, `\^`)
	escaped := Pattern{Prefix: literal.Replace(p.Prefix), Suffix: literal.Replace(p.Suffix), ChunkSize: p.ChunkSize}
	prefix, suffix := escaped.affixes("*")
	return prefix + "*" + suffix
}
