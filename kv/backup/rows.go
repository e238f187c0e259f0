package backup

import (
	"github.com/cespare/xxhash/v2"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// These constants bound the uncompressed size of a block. Later backups are more likely to reuse
// small blocks, but small blocks need more files and requests.
const (
	minBlockBytes = 128 << 10
	maxBlockBytes = 2 << 20
	// boundaryInterval is the average number of keys that are added to a block after its size
	// reaches minBlockBytes.
	boundaryInterval = 128
	// maxContent is the hard limit on a block's uncompressed size. Only a very large row can approach it.
	maxContent = 64 << 20
)

// Builder accumulates the rows of one block. The zero value is an empty block.
type Builder struct {
	Content []byte
	Rows    int
	LastKey []byte
}

// EndsBefore reports whether the block should end before the row with the given key. Within the
// size limits, the result depends only on that key, so successive backups choose the same
// boundaries.
func (b *Builder) EndsBefore(next []byte) bool {
	switch n := len(b.Content); {
	case n < minBlockBytes:
		return false
	case n >= maxBlockBytes:
		return true
	}
	return xxhash.Sum64(next)%boundaryInterval == 0
}

// Add appends a row. Keys must be added in ascending order.
func (b *Builder) Add(key, value []byte) {
	b.Content = wire.AppendBytes(wire.AppendBytes(b.Content, key), value)
	b.LastKey = append(b.LastKey[:0], key...)
	b.Rows++
}

// EachRow calls fn for each row of a block. The key and value passed to fn point into the content slice.
func EachRow(content []byte, fn func(key, value []byte) error) error {
	for rest := content; len(rest) > 0; {
		var key, value []byte
		var ok bool
		if key, rest, ok = wire.CutBytes(rest); ok {
			value, rest, ok = wire.CutBytes(rest)
		}
		if !ok || len(key) == 0 || len(key) > kv.MaxKeySize {
			return kv.Corruptionf("backup: block has a truncated row or an invalid key length (%d)", len(key))
		}
		if err := fn(key, value); err != nil {
			return err
		}
	}
	return nil
}
