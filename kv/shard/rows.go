package shard

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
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
	logEntries  = 0x01
)

func stateIdentityKey() []byte { return []byte{statePrefix, stateIdentity} }

func stateRowKey(row byte, shard uint32) []byte {
	return binary.BigEndian.AppendUint32([]byte{statePrefix, row}, shard)
}

// shardOfRow returns the shard ID in a key built by stateRowKey.
func shardOfRow(key []byte) uint32 { return binary.BigEndian.Uint32(key[2:]) }

func logIdentityKey() []byte { return []byte{logIdentity} }

func logPrefix(shard uint32, replica uint64) []byte {
	b := binary.BigEndian.AppendUint32([]byte{logEntries}, shard)
	return binary.BigEndian.AppendUint64(b, replica)
}

// Position identifies the last entry applied to a state, and holds what Raft and the log clocks
// need to continue from there. The zero value precedes the first entry.
type position struct {
	index, term uint64
	now         int64 // log time, µs
	elapsed     int64 // deduplication clock, µs
	termBase    int64 // Elapsed when the current term opened

	// Configuration is the latest applied configuration in the format of raft.EncodeConfiguration.
	// It is empty before the first one.
	configuration      []byte
	configurationIndex uint64
}

func (p position) encode() []byte {
	b := append(make([]byte, 0, 49+len(p.configuration)), rowVersion)
	for _, v := range []uint64{
		p.index, p.term, uint64(p.now), uint64(p.elapsed), uint64(p.termBase), p.configurationIndex,
	} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return append(b, p.configuration...)
}

func decodePosition(b []byte) (position, error) {
	if len(b) == 0 || b[0] != rowVersion {
		return position{}, kv.Corruptionf("applied row of %d bytes has an unknown version", len(b))
	}
	d := decoder{rest: b[1:]}
	p := position{index: d.uint64(), term: d.uint64()}
	p.now, p.elapsed, p.termBase = int64(d.uint64()), int64(d.uint64()), int64(d.uint64())
	p.configurationIndex = d.uint64()
	if d.bad || min(p.now, p.elapsed, p.termBase) < 0 {
		return position{}, kv.Corruptionf("applied row of %d bytes is truncated or has a negative time", len(b))
	}
	p.configuration = d.rest
	_, err := decodeConfiguration(p.configuration)
	return p, err
}

// DecodeConfiguration is like raft.DecodeConfiguration, but returns an error instead of panicking.
// Empty input yields an empty configuration.
func decodeConfiguration(b []byte) (c raft.Configuration, err error) {
	if len(b) == 0 {
		return c, nil
	}
	defer func() {
		if p := recover(); p != nil {
			err = kv.Corruptionf("invalid configuration of %d bytes: %v", len(b), p)
		}
	}()
	return raft.DecodeConfiguration(b), nil
}

// Applied describes the last entry applied to a shard's state.
type Applied struct {
	Index, Term uint64
	Now         int64 // log time, in µs since the Unix epoch
	Elapsed     int64 // deduplication clock, in µs
}

// ReadApplied reads a shard's applied row from r. It returns the zero value if nothing has been
// applied.
func ReadApplied(r kv.Reader, shard uint32) (Applied, error) {
	p, err := readPosition(r.Get, shard)
	return Applied{Index: p.index, Term: p.term, Now: p.now, Elapsed: p.elapsed}, err
}

// readPosition reads the applied row using get, which is a store's Get or GetDurable.
func readPosition(get func(dst, key []byte) ([]byte, error), shard uint32) (position, error) {
	b, err := get(nil, stateRowKey(stateApplied, shard))
	if errors.Is(err, kv.ErrNotFound) {
		return position{}, nil
	}
	if err != nil {
		return position{}, fmt.Errorf("shard %d: applied row: %w", shard, err)
	}
	p, err := decodePosition(b)
	if err != nil {
		return position{}, fmt.Errorf("shard %d: %w", shard, err)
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

// identity is written to all three stores of a node, to detect stores that do not belong together.
type identity struct {
	incarnation [8]byte // chosen at random when the node is initialized
	nodeID      string
}

func (s identity) encode() []byte {
	return append(append([]byte{rowVersion}, s.incarnation[:]...), s.nodeID...)
}

func decodeIdentity(b []byte) (identity, error) {
	if len(b) < 10 || b[0] != rowVersion {
		return identity{}, kv.Corruptionf("node identity of %d bytes has an unknown format", len(b))
	}
	s := identity{nodeID: string(b[9:])}
	copy(s.incarnation[:], b[1:])
	return s, nil
}

// holdsOnly reports whether store has no keys other than key.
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
