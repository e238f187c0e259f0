package shard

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
)

// errStableKeyNotFound has the exact text that Raft expects for a missing key.
var errStableKeyNotFound = errors.New("not found")

const (
	recordHeader   = "LIANARFT\x01" // magic and format version
	currentTermKey = "CurrentTerm"  // as Raft calls it
)

// Store is a raft.StableStore that all replicas of a node share.
type stableStore struct {
	bolt *raftboltdb.BoltStore

	saveMu sync.Mutex // acquired before mu
	saved  uint64     // version that is on disk

	mu      sync.Mutex
	values  map[string]string
	version uint64
}

// Open opens the store at path. A missing file is an empty store. Open copies the verified record
// to a new file, so that corruption elsewhere in the old one cannot break a later write.
func openStable(path string) (*stableStore, error) {
	values := map[string]string{}
	if err := readRecord(path, values); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	bolt, err := createBolt(path, encodeRecord(values))
	if err != nil {
		return nil, err
	}
	return &stableStore{bolt: bolt, values: values}, nil
}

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
		for _, field := range []string{key, values[key]} {
			b = append(binary.AppendUvarint(b, uint64(len(field))), field...)
		}
	}
	return binary.BigEndian.AppendUint32(b, checksum(b))
}

func decodeRecord(b []byte, into map[string]string) error {
	end := len(b) - crc32.Size
	if end < len(recordHeader) || checksum(b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return kv.Corruptionf("%w: checksum mismatch", ErrStableCorrupt)
	}
	rest, ok := bytes.CutPrefix(b[:end], []byte(recordHeader))
	if !ok {
		return errors.New("unknown format; start the version that wrote this data directory")
	}
	for len(rest) > 0 {
		var pair [2]string
		for i := range pair {
			size, n := binary.Uvarint(rest)
			if n <= 0 || size > uint64(len(rest)-n) {
				return kv.Corruptionf("%w: invalid length", ErrStableCorrupt)
			}
			pair[i], rest = string(rest[n:][:size]), rest[n:][size:]
		}
		into[pair[0]] = pair[1]
	}
	return nil
}

// Get returns the value of key, or raftboltdb.ErrKeyNotFound.
func (s *stableStore) Get(key []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	value, ok := s.values[string(key)]
	if !ok {
		return nil, errStableKeyNotFound
	}
	return []byte(value), nil
}

// Set returns once the value is durable. Concurrent calls share a write.
func (s *stableStore) Set(key, value []byte) error {
	s.mu.Lock()
	s.values[string(key)] = string(value)
	s.version++
	version := s.version
	s.mu.Unlock()

	s.saveMu.Lock()
	defer s.saveMu.Unlock()
	if s.saved >= version {
		return nil
	}
	s.mu.Lock()
	content, version := encodeRecord(s.values), s.version
	s.mu.Unlock()
	if err := s.bolt.Set([]byte(recordKey), content); err != nil {
		return err
	}
	s.saved = version
	return nil
}

// GetUint64 returns a value stored with SetUint64.
func (s *stableStore) GetUint64(key []byte) (uint64, error) {
	b, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, kv.Corruptionf("%w: number of %d bytes", ErrStableCorrupt, len(b))
	}
	return binary.BigEndian.Uint64(b), nil
}

// SetUint64 is Set for a number.
func (s *stableStore) SetUint64(key []byte, value uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// DropReplica deletes the keys of a destroyed replica. The next write saves the deletion.
func (s *stableStore) dropReplica(replica string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.values, func(key, _ string) bool { return strings.HasPrefix(key, replica+"/") })
}

// Close releases the store.
func (s *stableStore) Close() error { return s.bolt.Close() }

// VerifyStable checks the stable store at path. It returns ErrStableCorrupt if it is corrupt.
func VerifyStable(path string) error { return readRecord(path, map[string]string{}) }

// ResetStable replaces the stable store at path with one that belongs to state and has no terms
// or votes. That is safe only for sole voters, and Node.RecoverLog must follow for each.
func ResetStable(path string, state kv.Reader) error {
	stamp, err := state.Get(nil, stateIdentityKey())
	if err != nil {
		return fmt.Errorf("state store: node identity: %w", err)
	}
	bolt, err := createBolt(path, encodeRecord(map[string]string{stableIdentityKey: string(stamp)}))
	if err != nil {
		return err
	}
	return bolt.Close()
}
