package backup

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/lianadb/liana/kv"
)

// Sizes of a block's content. Small blocks share more between backups, large ones cost
// fewer files and calls.
const (
	minBlockBytes = 128 << 10
	maxBlockBytes = 2 << 20
	// boundaryInterval is how many keys past minBlockBytes there are, on average, before one ends the
	// block. A power of two.
	boundaryInterval = 128
	// maxContent bounds a block of one large row.
	maxContent = 64 << 20
)

// Builder gathers rows to the content of a block.
type Builder struct {
	Content []byte
	Rows    int
	LastKey []byte // key
}

// EndsBefore reports whether the block ends before a key. Beyond the sizes it depends on the key
// alone, so that blocks end at the same places in each backup.
func (b *Builder) EndsBefore(next []byte) bool {
	switch n := len(b.Content); {
	case n < minBlockBytes:
		return false
	case n >= maxBlockBytes:
		return true
	}
	return xxhash.Sum64(next)%boundaryInterval == 0
}

// Add adds a row. Keys ascend.
func (b *Builder) Add(key, value []byte) {
	b.Content = append(binary.AppendUvarint(b.Content, uint64(len(key))), key...)
	b.Content = append(binary.AppendUvarint(b.Content, uint64(len(value))), value...)
	b.LastKey = append(b.LastKey[:0], key...)
	b.Rows++
}

// EachRow calls do with the rows of a block. They alias content.
func EachRow(content []byte, fn func(key, value []byte) error) error {
	for rest := content; len(rest) > 0; {
		var key, value []byte
		var ok bool
		if key, rest, ok = cutBytes(rest); ok {
			value, rest, ok = cutBytes(rest)
		}
		if !ok || len(key) == 0 || len(key) > kv.MaxKeySize {
			return kv.Corruptionf("backup: a row of a block is cut short, or has a key of %d bytes", len(key))
		}
		if err := fn(key, value); err != nil {
			return err
		}
	}
	return nil
}

func cutBytes(b []byte) (part, rest []byte, ok bool) {
	n, head := binary.Uvarint(b)
	if head <= 0 || n > uint64(len(b)-head) {
		return nil, nil, false
	}
	return b[head : head+int(n)], b[head+int(n):], true
}
