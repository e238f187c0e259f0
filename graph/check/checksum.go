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
	"github.com/lianadb/liana/graph/background"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
)

// Replicas apply the entries of a log at times of their own, and under load no two are ever
// seen at the same one. So a command seals a shard: each replica cuts its state at that
// entry, and keeps the view until it was read.

// Checksum is the content of a replica as it was at one entry of its shard's log. At the
// same entry all replicas of a shard have the same.
type Checksum struct {
	Shard   uint32
	Applied uint64 // the entry
	Hash    uint64
}

// sealWait is how long a replica may be behind the entry that sealed its shard.
const sealWait = 10 * time.Second

// Checkpoint has all replicas of a shard keep a view of the same entry, for Digest.
func (g *Checker) Checkpoint(ctx context.Context, id uint32, name uint64) error {
	err := g.host.Execute(ctx, id, codec.EncodeCheckpoint(name))
	return err
}

// Checksum hashes the content of this node's replica of a shard as it was sealed under a name:
// the edges of its lists, in whatever pages they lie, and every other row as it is. It waits
// for the replica to come so far; one that is sent the state of another meanwhile never does.
func (g *Checker) Checksum(ctx context.Context, id uint32, name uint64) (Checksum, error) {
	mb, err := g.host.Replica(id)
	if err != nil {
		return Checksum{}, err
	}
	late := time.NewTimer(sealWait)
	defer late.Stop()
	for {
		moved := mb.Views.Changed()
		if v := mb.Views.Checkpoint.Take(name); v != nil {
			defer v.Release()
			d, err := ComputeChecksum(ctx, v)
			return d, errors.Join(err, v.Validate())
		}
		select {
		case <-moved:
		case <-late.C:
			return Checksum{}, fmt.Errorf("shard %d: %w", id, graph.ErrReplicaBehind)
		case <-ctx.Done():
			return Checksum{}, fmt.Errorf("shard %d: the replica was not sealed: %w", id, ctx.Err())
		}
	}
}

func ComputeChecksum(ctx context.Context, v *view.View) (Checksum, error) {
	id := v.Shard
	at, err := shard.ReadApplied(v.Snapshot, id)
	if err != nil {
		return Checksum{}, err
	}
	d := &digester{v: v, hash: xxhash.New(), meta: codec.AppendLocalKey(nil, id, codec.LocalMeta)}
	local := codec.AppendLocalKey(nil, id, 0)
	for _, span := range []kv.Span{codec.DataSpan(v.Descriptor), kv.PrefixSpan(local[:len(local)-1])} {
		if err := d.span(ctx, span); err != nil {
			return Checksum{}, fmt.Errorf("shard %d: digest: %w", id, err)
		}
	}
	return Checksum{Shard: id, Applied: at.Index, Hash: d.hash.Sum64()}, nil
}

type digester struct {
	v    *view.View
	meta []byte // key of the shard's meta row
	hash *xxhash.Digest
	buf  []byte
}

// span adds the rows of a span.
func (d *digester) span(ctx context.Context, span kv.Span) (err error) {
	it, err := d.v.Snapshot.NewIter(span)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; {
		if err := background.Yield(ctx); err != nil {
			return err
		}
		key := it.Key()
		switch {
		case codec.IsListKey(key):
			row := view.StoredRow{Key: append([]byte(nil), key...)}
			ok = row.ConsumeList(it)
			if err := d.list(ctx, row.List); err != nil {
				return err
			}
			continue
		case d.ofForm(key): // says in what pages lists lie, or how much is kept of the past
		case len(key) == len(d.meta) && bytes.Equal(key, d.meta):
			value, err := it.Value()
			if err != nil {
				return err
			}
			meta, err := codec.DecodeMeta(value)
			if err != nil {
				return err
			}
			d.number(meta.Timeline)
			d.number(meta.Position)
		default:
			value, err := it.Value()
			if err != nil {
				return err
			}
			d.add(key)
			d.add(value)
		}
		ok = it.Next()
	}
	return it.Error()
}

// ofForm reports whether key is of a row that may differ between replicas. Change logs may
// begin at different places, since nodes trimmed them by their own configuration once.
func (d *digester) ofForm(key []byte) bool {
	if len(key) <= 6 || binary.BigEndian.Uint16(key) != codec.LocalPrefix {
		return false
	}
	switch key[6] {
	case codec.LocalTree, codec.LocalChange, codec.LocalRetention:
		return true
	}
	return false
}

// add adds bytes, so that they cannot be taken for others beside them.
func (d *digester) add(b []byte) {
	d.number(uint64(len(b)))
	_, _ = d.hash.Write(b) // it never fails
}

func (d *digester) number(n uint64) {
	d.buf = binary.BigEndian.AppendUint64(d.buf[:0], n)
	_, _ = d.hash.Write(d.buf)
}

// list adds what a list says, by whatever pages.
func (d *digester) list(ctx context.Context, l graph.ListKey) error {
	list, err := edgelist.Open(&codec.UncachedSource{Key: l, Rows: d.v.Snapshot})
	if err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}
	d.add(codec.AppendHeadKey(nil, l))
	d.number(list.Count())
	d.number(list.Version())
	return view.ForEachEdge(ctx, list, func(e *edgelist.Edge) error {
		d.number(e.Peer)
		d.number(uint64(e.Time))
		d.add(e.Props)
		return nil
	})
}
