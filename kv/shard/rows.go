package shard

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
)

const rowVersion = 1

// These are the key prefixes. The package comment shows the row layouts.
const (
	statePrefix = 0xfe // prefix of this package's rows in the state store

	stateIdentity  = 0x00
	stateReplica   = 0x01
	stateApplied   = 0x02
	stateInstalled = 0x03

	logIdentity = 0x00
)

func stateIdentityKey() []byte { return []byte{statePrefix, stateIdentity} }

func stateRowKey(row byte, shard uint32) []byte {
	return binary.BigEndian.AppendUint32([]byte{statePrefix, row}, shard)
}

// shardOfRow returns the shard ID in a key built by stateRowKey.
func shardOfRow(key []byte) uint32 { return binary.BigEndian.Uint32(key[2:]) }

func logIdentityKey() []byte { return []byte{logIdentity} }

// Applied describes the last entry applied to a shard's state.
type Applied struct {
	Index, Term uint64
	Now         int64 // log time, in µs since the Unix epoch
	Elapsed     int64 // clock that measures the request deduplication period, in µs
}

// ReadApplied returns the index of the last entry applied to the shard's state in r. It returns
// the zero value if nothing has been applied.
func ReadApplied(r kv.Reader, shard uint32) (Applied, error) {
	p, err := readAppliedRow(r.Get, shard)
	return Applied{Index: p.Index, Term: p.Term, Now: p.Now, Elapsed: p.Elapsed}, err
}

// readAppliedRow reads a shard's last applied index using get, which is a store's Get or GetDurable.
func readAppliedRow(get func(dst, key []byte) ([]byte, error), shard uint32) (snapshot.Applied, error) {
	b, err := get(nil, stateRowKey(stateApplied, shard))
	if errors.Is(err, kv.ErrNotFound) {
		return snapshot.Applied{}, nil
	}
	if err != nil {
		return snapshot.Applied{}, fmt.Errorf("shard %v: read the applied index: %w", kv.ShardName(shard), err)
	}
	p, err := snapshot.DecodeApplied(b)
	if err != nil {
		return snapshot.Applied{}, fmt.Errorf("shard %v: %w", kv.ShardName(shard), err)
	}
	return p, nil
}

// replicaRow identifies the local replica of a shard.
type replicaRow struct {
	origin replicaOrigin
	number uint64
}

// replicaOrigin records how a replica was created.
type replicaOrigin byte

const (
	replicaBootstrapping replicaOrigin = 1 // bootstrap is in progress or was interrupted
	replicaBootstrapped  replicaOrigin = 2 // the replica wrote the group's first configuration
	replicaJoined        replicaOrigin = 3 // the replica was created by NewReplica or a split
)

func (r replicaRow) encode() []byte {
	return binary.BigEndian.AppendUint64([]byte{rowVersion, byte(r.origin)}, r.number)
}

func decodeReplicaRow(b []byte) (replicaRow, error) {
	if len(b) != 10 || b[0] != rowVersion || b[1] < byte(replicaBootstrapping) || b[1] > byte(replicaJoined) {
		return replicaRow{}, kv.Corruptionf("replica row of %d bytes has an unknown format", len(b))
	}
	return replicaRow{origin: replicaOrigin(b[1]), number: binary.BigEndian.Uint64(b[2:])}, nil
}

// identity identifies a node. It is written to the node's state, log and stable stores, so that
// mixing the stores of different nodes can be detected.
type identity struct {
	incarnation [8]byte // chosen at random when the node is initialized
	nodeID      string
}

func (i identity) encode() []byte {
	return append(append([]byte{rowVersion}, i.incarnation[:]...), i.nodeID...)
}

func decodeIdentity(b []byte) (identity, error) {
	if len(b) < 10 || b[0] != rowVersion {
		return identity{}, kv.Corruptionf("node identity of %d bytes has an unknown format", len(b))
	}
	s := identity{nodeID: string(b[9:])}
	copy(s.incarnation[:], b[1:])
	return s, nil
}

// holdsOnly reports whether store is empty apart from the given key.
func holdsOnly(store kv.Store, key []byte) (bool, error) {
	it, err := store.NewIter(kv.Span{})
	if err != nil {
		return false, err
	}
	only := true
	for ok := it.First(); ok && only; ok = it.Next() {
		only = bytes.Equal(it.Key(), key)
	}
	return only, errors.Join(it.Error(), it.Close())
}

// installedRow records the index and term of an installed Raft snapshot. The row is deleted once
// the state store advances past that index. While the row exists, it is not an error for the Raft
// log to be empty or to conflict with the snapshot.
type installedRow struct{ index, term uint64 }

func (r installedRow) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{rowVersion}, r.index)
	return binary.BigEndian.AppendUint64(b, r.term)
}

func readInstalled(store kv.Reader, shard uint32) (installedRow, error) {
	b, err := store.Get(nil, stateRowKey(stateInstalled, shard))
	if errors.Is(err, kv.ErrNotFound) {
		return installedRow{}, nil
	}
	if err != nil {
		return installedRow{}, fmt.Errorf("shard %v: snapshot installation record: %w", kv.ShardName(shard), err)
	}
	r, err := decodeInstalled(b)
	if err != nil {
		return r, fmt.Errorf("shard %v: %w", kv.ShardName(shard), err)
	}
	return r, nil
}

func decodeInstalled(b []byte) (installedRow, error) {
	if len(b) != 17 || b[0] != rowVersion {
		return installedRow{}, kv.Corruptionf("snapshot installation record of %d bytes has an unknown format", len(b))
	}
	return installedRow{binary.BigEndian.Uint64(b[1:]), binary.BigEndian.Uint64(b[9:])}, nil
}
