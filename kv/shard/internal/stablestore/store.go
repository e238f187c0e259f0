// Package stablestore stores the Raft terms and votes of a node in a raft-boltdb file.
//
// bbolt does not checksum its data pages, and a replica that forgets a vote can elect two leaders.
// All values are therefore kept in one checksummed record, sorted by key:
//
//	"LIANARFT" | version [1] | (n uvarint | key [n] | n uvarint | value [n])... | CRC-32C [4]
package stablestore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// ErrCorrupt means that the file is unreadable. Such errors also match kv.ErrCorruption.
var ErrCorrupt = errors.New("the file of Raft terms and votes is corrupt")

const recordHeader = "LIANARFT\x01" // magic and format version

// Store is a raft.StableStore that all replicas of a node share.
type Store struct {
	bolt *raftboltdb.BoltStore // nil if the store is in memory

	saveMu sync.Mutex // acquired before mu
	saved  uint64     // version that is on disk

	mu      sync.Mutex
	values  map[string]string
	version uint64
}

// Open opens the store at path. A missing file is an empty store. Open verifies the stored values and
// rewrites them to a new file, so that undetected corruption in the old file cannot break a later write.
func Open(path string) (*Store, error) {
	values := map[string]string{}
	if err := readRecord(path, values); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	bolt, err := createBolt(path, encodeRecord(values))
	if err != nil {
		return nil, err
	}
	return &Store{bolt: bolt, values: values}, nil
}

// InMemory returns an empty store that saves nothing.
func InMemory() *Store { return &Store{values: map[string]string{}} }

func readRecord(path string, into map[string]string) error {
	b, err := readBolt(path)
	if err == nil {
		err = decodeRecord(b, into)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

func encodeRecord(values map[string]string) []byte {
	b := []byte(recordHeader)
	for _, key := range slices.Sorted(maps.Keys(values)) {
		b = wire.AppendBytes(wire.AppendBytes(b, key), values[key])
	}
	return binary.BigEndian.AppendUint32(b, checksum(b))
}

func decodeRecord(b []byte, into map[string]string) error {
	end := len(b) - crc32.Size
	if end < len(recordHeader) || checksum(b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return kv.Corruptionf("%w: checksum mismatch", ErrCorrupt)
	}
	rest, ok := bytes.CutPrefix(b[:end], []byte(recordHeader))
	if !ok {
		return errors.New("the file has an unknown format; run the Liana version that wrote this data directory")
	}
	for d := (wire.Decoder{Rest: rest}); len(d.Rest) > 0; {
		key, value := d.Bytes(), d.Bytes()
		if d.Err != nil {
			return kv.Corruptionf("%w: a stored key or value has an invalid length", ErrCorrupt)
		}
		into[string(key)] = string(value)
	}
	return nil
}

// Get returns the value of key, or raftboltdb.ErrKeyNotFound.
func (s *Store) Get(key []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	value, ok := s.values[string(key)]
	if !ok {
		return nil, raftboltdb.ErrKeyNotFound
	}
	return []byte(value), nil
}

// Set returns once the value is durable. Concurrent calls share a write.
func (s *Store) Set(key, value []byte) error {
	s.mu.Lock()
	s.values[string(key)] = string(value)
	s.version++
	version := s.version
	s.mu.Unlock()

	s.saveMu.Lock()
	defer s.saveMu.Unlock()
	if s.saved >= version || s.bolt == nil {
		return nil
	}
	s.mu.Lock()
	content := encodeRecord(s.values)
	version = s.version
	s.mu.Unlock()
	if err := s.bolt.Set([]byte(recordKey), content); err != nil {
		return err
	}
	s.saved = version
	return nil
}

// GetUint64 returns a value stored with SetUint64.
func (s *Store) GetUint64(key []byte) (uint64, error) {
	b, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, kv.Corruptionf("%w: a stored uint64 has %d bytes instead of 8", ErrCorrupt, len(b))
	}
	return binary.BigEndian.Uint64(b), nil
}

// SetUint64 is like Set, but stores an integer.
func (s *Store) SetUint64(key []byte, value uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// DropReplica deletes the keys of a destroyed replica from memory. The deletion becomes durable
// with the next write.
func (s *Store) DropReplica(replica string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.values, func(key, _ string) bool { return strings.HasPrefix(key, replica+"/") })
}

// Close releases the store.
func (s *Store) Close() error {
	if s.bolt == nil {
		return nil
	}
	return s.bolt.Close()
}

// ReplicaKey prefixes a hashicorp/raft key with a replica ID, so that all replicas can share one store.
func ReplicaKey(replica string, key []byte) []byte { return append([]byte(replica+"/"), key...) }

// Verify checks the file at path without changing it.
func Verify(path string) error { return readRecord(path, map[string]string{}) }

// Reset atomically replaces the file at path with one that holds only the given values.
func Reset(path string, values map[string]string) error {
	bolt, err := createBolt(path, encodeRecord(values))
	if err != nil {
		return err
	}
	return bolt.Close()
}
