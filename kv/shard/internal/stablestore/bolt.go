package stablestore

import (
	"encoding/binary"
	"errors"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/lianadb/liana/kv"
)

// recordKey is the bbolt key of the single record that holds all of the store's values.
const recordKey = "record"

// createBolt atomically replaces the file at path with a bolt file that holds record.
func createBolt(path string, record []byte) (*raftboltdb.BoltStore, error) {
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	temp := path + ".tmp"
	if err := os.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	bolt, err := raftboltdb.New(raftboltdb.Options{Path: temp, BoltOptions: &bbolt.Options{Timeout: time.Second}})
	if err != nil {
		return nil, err
	}

	// Pad the bucket to a quarter page, so that bbolt reads it directly from the memory-mapped file.
	// bbolt copies smaller buckets to the heap, where a corrupt length field could cause a read of
	// unrelated Go objects.
	padding := make([]byte, os.Getpagesize()/4)
	if err = errors.Join(bolt.Set([]byte("padding"), padding), bolt.Set([]byte(recordKey), record)); err == nil {
		err = errors.Join(os.Rename(temp, path), dir.Sync())
	}
	if err != nil {
		return nil, errors.Join(err, bolt.Close())
	}

	return bolt, nil
}

// readBolt returns the record in the bolt file at path without changing the file.
func readBolt(path string) (record []byte, err error) {
	if err := verifyBoltMeta(path); err != nil {
		return nil, err
	}

	// A corrupt page can make bbolt panic or read outside its memory map. Turn both into errors.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if recover() != nil {
			err = kv.Corruptionf("%w: bbolt panicked while reading an invalid page", ErrCorrupt)
		}
	}()

	bolt, err := raftboltdb.New(raftboltdb.Options{
		Path:        path,
		BoltOptions: &bbolt.Options{Timeout: time.Second, ReadOnly: true},
	})
	if errors.Is(err, bbolterrors.ErrTimeout) {
		return nil, kv.ErrLocked
	}
	if err != nil {
		return nil, err
	}
	defer bolt.Close()

	if record, err = bolt.Get([]byte(recordKey)); !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return record, err
	}
	return nil, kv.Corruptionf("%w: the record that holds the terms and votes is missing", ErrCorrupt)
}

// verifyBoltMeta verifies the checksums of both meta pages of a bolt file (format version 2). If
// the newer page is corrupt, bbolt silently uses the older one, and the node would forget a Raft
// vote. A crash during a write cannot make this check fail, because the checked bytes of each page
// fit in one disk sector, which is written atomically.
func verifyBoltMeta(path string) error {
	const metaOffset, pageSizeOffset, checksumOffset = 16, 24, 72
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	for page := range 2 {
		if len(b) < checksumOffset+8 {
			return kv.Corruptionf("%w: the file is truncated", ErrCorrupt)
		}

		sum := fnv.New64a()
		sum.Write(b[metaOffset:checksumOffset])
		size := int(binary.NativeEndian.Uint32(b[pageSizeOffset:]))
		if sum.Sum64() != binary.NativeEndian.Uint64(b[checksumOffset:]) || size > len(b) {
			return kv.Corruptionf("%w: invalid meta page %d", ErrCorrupt, page)
		}
		b = b[size:]
	}
	return nil
}
