package catalog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/wait"
)

const (
	fileMagic      = "LIANAMAP"
	fileVersion    = 1
	fileHeaderSize = len(fileMagic) + 1 + 4
	maxFileSize    = 64 << 20
)

// File stores a node's last known map, so that the node can start while the catalog has no leader.
// The file has mode 0600, because the map contains the secret key that signs pagination tokens. A
// File is safe for concurrent use.
type File struct {
	path string

	mu      sync.Mutex
	version uint64 // version of the stored map, or 0 if unknown
}

// NewFile returns a File for path. The parent directory must exist. If path is empty, the File
// stores nothing.
func NewFile(path string) *File { return &File{path: path} }

// Load returns the stored map, or a map of version 0 if the file does not exist. If the error
// matches kv.ErrCorruption, the node can fetch the map from the catalog instead.
func (f *File) Load() (*Map, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	b, err := readBounded(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return &Map{}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("catalog: map file: %w", err)
	}

	if len(b) < fileHeaderSize || string(b[:len(fileMagic)]) != fileMagic {
		return nil, corruptf("%s is not a cluster map file", f.path)
	}
	if v := b[len(fileMagic)]; v != fileVersion {
		return nil, corruptf("%s has format version %d, but this binary reads version %d", f.path, v, fileVersion)
	}
	body := b[fileHeaderSize:]
	if binary.BigEndian.Uint32(b[fileHeaderSize-4:]) != checksum(body) {
		return nil, corruptf("%s: checksum mismatch", f.path)
	}

	m, err := DecodeMap(body)
	if err != nil {
		// The checksum is right, so this is no corruption, and the node must not replace the file.
		return nil, fmt.Errorf("%s was written by a newer version of Liana; upgrade the node: %v", f.path, err)
	}

	f.version = m.Version
	return m, nil
}

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

func readBounded(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Size() > maxFileSize {
		return nil, corruptf("%s is too large for a cluster map: %d bytes", path, info.Size())
	}
	return os.ReadFile(path)
}

// Save writes m atomically and durably if m is newer than the last map loaded or saved.
func (f *File) Save(m *Map) error { return f.saveIfOlderThan(m.Version, m) }

// SaveKeys is like Save, but does nothing if the stored map already has the API keys of m.
func (f *File) SaveKeys(m *Map) error { return f.saveIfOlderThan(m.KeysVersion, m) }

func (f *File) saveIfOlderThan(version uint64, m *Map) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if version <= f.version || f.path == "" {
		return nil
	}
	body := m.Encode()
	b := append(make([]byte, 0, fileHeaderSize+len(body)), fileMagic...)
	b = append(b, fileVersion)
	b = binary.BigEndian.AppendUint32(b, checksum(body))
	if err := datadir.ReplaceFile(f.path, append(b, body...)); err != nil {
		return fmt.Errorf("catalog: map file: %w", err)
	}
	f.version = m.Version
	return nil
}

// SaveUpdates saves each new cluster map, at most once per interval, and a final time when ctx
// ends. If a save fails, it calls report with the error and tries again at the next update.
func (f *File) SaveUpdates(ctx context.Context, maps *MapCache, interval time.Duration, report func(error)) {
	for {
		last := ctx.Err() != nil // Check this first, so that the final save sees the final map.
		m := maps.Map()
		if err := f.Save(m); err != nil {
			report(err)
		}
		if last {
			return
		}
		select {
		case <-maps.NewerThan(m.Version):
		case <-ctx.Done():
		}
		_ = wait.Sleep(ctx, interval)
	}
}
