package check

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/kv/wait"
)

// A Checksum is a hash of a replica's content at one log index. All healthy replicas of a shard
// have the same hash at the same index.
type Checksum struct {
	Applied uint64 // log index
	Hash    uint64
}

// Checkpoint makes all replicas of shard id pin a view at the same Raft log index, so that they can
// be compared while writes continue. checkpoint is a nonzero ID that the caller chooses and later
// passes to Checksum.
func (c *Checker) Checkpoint(ctx context.Context, id uint32, checkpoint uint64) error {
	_, err := c.host.Execute(ctx, id, codec.EncodeCheckpoint(checkpoint))
	return err
}

// Checksum waits for the local replica of a shard to reach a checkpoint, and then hashes and
// releases the pinned view. It returns graph.ErrReplicaBehind if the replica is too slow or skips
// the checkpoint by installing a snapshot.
func (c *Checker) Checksum(ctx context.Context, id uint32, checkpoint uint64) (Checksum, error) {
	r, err := c.host.Replica(id)
	if err != nil {
		return Checksum{}, err
	}

	timeout := time.NewTimer(catchUpTimeout)
	defer timeout.Stop()
	for {
		changed := r.Views.Changed()
		if v := r.Views.Checkpoint.Take(checkpoint); v != nil {
			defer v.Release()
			sum, err := ComputeChecksum(ctx, v)
			return sum, errors.Join(err, v.Validate())
		}

		select {
		case <-changed:
		case <-timeout.C:
			return Checksum{}, fmt.Errorf("shard %d: %w", id, graph.ErrReplicaBehind)
		case <-ctx.Done():
			return Checksum{}, fmt.Errorf("shard %d: waiting for the checksum checkpoint: %w", id, ctx.Err())
		}
	}
}

// ComputeChecksum hashes the data in v. It hashes edge lists by their decoded edges, and other rows
// by their stored bytes.
func ComputeChecksum(ctx context.Context, v *view.View) (Checksum, error) {
	id := v.Shard
	at, err := shard.ReadApplied(v.Snapshot, id)
	if err != nil {
		return Checksum{}, err
	}
	h := &hasher{v: v, hash: xxhash.New(), metaKey: codec.AppendLocalKey(nil, id, codec.LocalMeta)}
	local := codec.AppendLocalKey(nil, id, 0)
	for _, span := range []kv.Span{codec.DataSpan(v.Descriptor), kv.PrefixSpan(local[:len(local)-1])} {
		if err := h.addSpan(ctx, span); err != nil {
			return Checksum{}, fmt.Errorf("shard %d: compute checksum: %w", id, err)
		}
	}
	return Checksum{Applied: at.Index, Hash: h.hash.Sum64()}, nil
}

type hasher struct {
	v       *view.View
	metaKey []byte
	hash    *xxhash.Digest
	buf     []byte
}

func (h *hasher) addSpan(ctx context.Context, span kv.Span) (err error) {
	it, err := h.v.Snapshot.NewIter(span)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()

	for ok := it.First(); ok; {
		if err := wait.Yield(ctx); err != nil {
			return err
		}

		key := it.Key()
		switch {
		case codec.IsListKey(key):
			row := view.StoredRow{Key: append([]byte(nil), key...)}
			ok = row.ConsumeList(it)
			if err := h.addList(ctx, row.List); err != nil {
				return err
			}
			continue
		case mayDiffer(key):
		case bytes.Equal(key, h.metaKey):
			value, err := it.Value()
			if err != nil {
				return err
			}
			meta, err := codec.DecodeMeta(value)
			if err != nil {
				return err
			}
			h.addUint64(uint64(meta.Position))
		default:
			value, err := it.Value()
			if err != nil {
				return err
			}
			h.addBytes(key)
			h.addBytes(value)
		}

		ok = it.Next()
	}
	return it.Error()
}

// mayDiffer reports whether a row is excluded from the checksum because it describes the
// change history and not the current data.
func mayDiffer(key []byte) bool {
	if len(key) <= 6 || binary.BigEndian.Uint16(key) != codec.LocalPrefix {
		return false
	}
	switch key[6] {
	case codec.LocalChange, codec.LocalRetention, codec.LocalTimelines:
		return true
	}
	return false
}

// addBytes hashes b with a length prefix, which keeps adjacent values distinct.
func (h *hasher) addBytes(b []byte) {
	h.addUint64(uint64(len(b)))
	_, _ = h.hash.Write(b) // Write never fails.
}

func (h *hasher) addUint64(n uint64) {
	h.buf = binary.BigEndian.AppendUint64(h.buf[:0], n)
	_, _ = h.hash.Write(h.buf)
}

// addList hashes the content of a list, regardless of its page layout.
func (h *hasher) addList(ctx context.Context, l graph.ListKey) error {
	list, err := openList(h.v, l)
	if err != nil {
		return err
	}
	h.addBytes(codec.AppendHeadKey(nil, l))
	h.addUint64(list.Version())

	var edges uint64 // List.Count would include duplicates, which replicas merge at different times.
	err = view.ForEachEdge(ctx, list, func(e *edgelist.Edge) error {
		edges++
		h.addUint64(e.Neighbor)
		h.addUint64(uint64(e.Time))
		h.addBytes(e.Props)
		return nil
	})
	h.addUint64(edges)
	return err
}
