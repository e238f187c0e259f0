package backup

import (
	"bytes"
	"context"
	"errors"
	"sort"
	"sync"

	"github.com/lianadb/liana/kv"
)

// cachedBlocks is the number of data blocks, and of index blocks, that a Scanner keeps in memory.
const cachedBlocks = 64

var errEndOfSpan = errors.New("end of span")

// A Scanner reads ranges of rows from a backup, and only the blocks that can hold them. It keeps the latest
// blocks in memory, so callers should scan in key order. It is safe for concurrent use.
type Scanner struct {
	repo  *Repository
	index blockCache[[]Block]
	data  blockCache[[]byte]
}

// NewScanner returns a Scanner for the backups in r.
func (r *Repository) NewScanner() *Scanner { return &Scanner{repo: r} }

// Scan calls fn in key order with each row of the shard in span, which must have both bounds. fn must not
// modify the row.
func (s *Scanner) Scan(ctx context.Context, shard *Shard, span kv.Span, fn func(key, value []byte) error) error {
	// An index block has no last key of its own, so the search reads the index blocks that it visits.
	var searchErr error
	first := sort.Search(len(shard.Index), func(i int) bool {
		entries, err := s.entries(ctx, &shard.Index[i])
		searchErr = errors.Join(searchErr, err)
		return err != nil || firstBlockFrom(entries, span.Lower) < len(entries)
	})
	if searchErr != nil {
		return searchErr
	}

	for i := first; i < len(shard.Index); i++ {
		entries, err := s.entries(ctx, &shard.Index[i])
		if err != nil {
			return err
		}

		for j := firstBlockFrom(entries, span.Lower); j < len(entries); j++ {
			err := s.scanBlock(ctx, &entries[j], span, fn)
			if errors.Is(err, errEndOfSpan) {
				return nil
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// firstBlockFrom returns the index of the first block that has key or a later one.
func firstBlockFrom(entries []Block, key []byte) int {
	return sort.Search(len(entries), func(i int) bool { return bytes.Compare(entries[i].LastKey, key) >= 0 })
}

func (s *Scanner) entries(ctx context.Context, index *Block) ([]Block, error) {
	return s.index.get(index.Digest, func() ([]Block, error) { return s.repo.readIndex(ctx, index) })
}

// scanBlock returns errEndOfSpan if the block has a row after span.
func (s *Scanner) scanBlock(ctx context.Context, b *Block, span kv.Span, fn func(key, value []byte) error) error {
	content, err := s.data.get(b.Digest, func() ([]byte, error) { return s.repo.Read(ctx, b) })
	if err != nil {
		return err
	}

	return EachRow(content, func(key, value []byte) error {
		switch {
		case bytes.Compare(key, span.Lower) < 0:
			return nil
		case bytes.Compare(key, span.Upper) >= 0:
			return errEndOfSpan
		}
		return fn(key, value)
	})
}

// A blockCache holds the results of the latest reads. Concurrent callers share one read of a block.
type blockCache[T any] struct {
	mu    sync.Mutex
	reads map[Digest]func() (T, error)
	order []Digest // the keys of reads, oldest first
}

func (c *blockCache[T]) get(digest Digest, read func() (T, error)) (T, error) {
	c.mu.Lock()
	if c.reads == nil {
		c.reads = map[Digest]func() (T, error){}
	}

	result, ok := c.reads[digest]
	if !ok {
		if len(c.order) == cachedBlocks {
			delete(c.reads, c.order[0])
			c.order = c.order[1:]
		}
		result = sync.OnceValues(read)
		c.reads[digest] = result
		c.order = append(c.order, digest)
	}
	c.mu.Unlock()

	return result()
}
