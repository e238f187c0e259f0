package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// indexEntries is the maximum number of entries in an index block. Readers and writers hold one
// index block in memory at a time.
const indexEntries = 4096

// ShardWriter stores the data blocks and index blocks of a shard. It is not safe for concurrent use.
type ShardWriter struct {
	repo    *Repository
	shard   *Shard
	written atomic.Int64

	// entries is the current index block. It never grows beyond its capacity, because uploads in
	// progress set the StoredBytes of its elements.
	entries []Block
	uploads *errgroup.Group
	// uploadCtx is canceled when an upload fails.
	uploadCtx context.Context
}

// NewShardWriter returns a writer that records its blocks in s. The caller must call Flush before it
// uses s or closes the repository, even after an error.
func (r *Repository) NewShardWriter(s *Shard) *ShardWriter {
	return &ShardWriter{repo: r, shard: s, entries: make([]Block, 0, indexEntries)}
}

// Add appends the next block of the shard. If content is empty, the repository must already have the
// block, and b.StoredBytes must be set. Otherwise Add stores content in the background, and a later
// call to Add or Flush returns any error.
func (w *ShardWriter) Add(ctx context.Context, b Block, content []byte) error {
	if w.uploads == nil {
		w.uploads, w.uploadCtx = errgroup.WithContext(ctx)
		w.uploads.SetLimit(concurrency)
	}
	w.entries = append(w.entries, b)
	if len(content) > 0 {
		ctx := w.uploadCtx
		entry := &w.entries[len(w.entries)-1]
		w.uploads.Go(func() error { return w.put(ctx, entry, content) })
	}
	if len(w.entries) == cap(w.entries) || w.uploadCtx.Err() != nil {
		return w.Flush(ctx)
	}
	return nil
}

func (w *ShardWriter) put(ctx context.Context, b *Block, content []byte) error {
	stored, added, err := w.repo.Put(ctx, content)
	b.StoredBytes = stored
	if added {
		w.written.Add(stored)
	}
	return err
}

// Flush waits until the added blocks are stored, and then stores an index block that lists them.
func (w *ShardWriter) Flush(ctx context.Context) error {
	if w.uploads == nil {
		return nil
	}

	err := w.uploads.Wait()
	w.uploads = nil
	entries := w.entries
	w.entries = entries[:0]
	if err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}

	content, err := json.Marshal(entries)
	if err != nil {
		return err
	}
	index := Block{Digest: DigestOf(content), Rows: len(entries), Bytes: len(content)}
	if err := w.put(ctx, &index, content); err != nil {
		return err
	}

	s := w.shard
	s.Index = append(s.Index, index)
	s.StoredBytes += index.StoredBytes
	for _, b := range entries {
		s.Rows += uint64(b.Rows)
		s.Bytes += uint64(b.Bytes)
		s.StoredBytes += b.StoredBytes
	}

	return nil
}

// WrittenBytes returns the size of the files that the repository did not already have.
func (w *ShardWriter) WrittenBytes() int64 { return w.written.Load() }

// readIndex returns the data blocks that an index block lists.
func (r *Repository) readIndex(ctx context.Context, index *Block) (entries []Block, err error) {
	content, err := r.Read(ctx, index)
	if err != nil {
		return nil, err
	}
	if err := decodeJSON(content, &entries); err != nil {
		return nil, fmt.Errorf("backup: index block %s/%s: %w", r.location, blockName(index.Digest), err)
	}
	return entries, nil
}

// ReadEach reads the data blocks of a shard concurrently and calls visit with each, in order.
func (r *Repository) ReadEach(ctx context.Context, s *Shard, visit func(b *Block, content []byte) error) error {
	for i := range s.Index {
		entries, err := r.readIndex(ctx, &s.Index[i])
		if err != nil {
			return err
		}
		for batch := range slices.Chunk(entries, concurrency) {
			if err := r.readBatch(ctx, batch, visit); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *Repository) readBatch(ctx context.Context, batch []Block, visit func(b *Block, content []byte) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	contents := make([][]byte, len(batch))
	reads, ctx := errgroup.WithContext(ctx)
	for i := range batch {
		reads.Go(func() (err error) {
			contents[i], err = r.Read(ctx, &batch[i])
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		return err
	}

	for i := range batch {
		if err := visit(&batch[i], contents[i]); err != nil {
			return err
		}
	}
	return nil
}

// Cursor finds the data blocks of a shard in key order. It is not safe for concurrent use.
type Cursor struct {
	repo    *Repository
	index   []Block // unread index blocks
	entries []Block // remaining entries of the current index block
	after   []byte  // last key before entries[0]
}

// NewCursor returns a Cursor at the start of s.
func (r *Repository) NewCursor(s *Shard) *Cursor { return &Cursor{repo: r, index: s.Index} }

// BlockAfter returns the block that follows the block whose last key is key, or nil if there is
// none. An empty key selects the first block. The keys of successive calls must not decrease.
func (c *Cursor) BlockAfter(ctx context.Context, key []byte) (_ *Block, err error) {
	for {
		switch order := bytes.Compare(c.after, key); {
		case order > 0, len(c.entries) == 0 && len(c.index) == 0:
			return nil, nil
		case len(c.entries) == 0:
			if c.entries, err = c.repo.readIndex(ctx, &c.index[0]); err != nil {
				return nil, err
			}
			c.index = c.index[1:]
		case order == 0:
			return &c.entries[0], nil
		default:
			c.after = c.entries[0].LastKey
			c.entries = c.entries[1:]
		}
	}
}
