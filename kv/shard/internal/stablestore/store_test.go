package stablestore

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

// A corrupt or truncated file must either be rejected or still yield the latest terms and votes.
func TestCorruptStableStoreIsNeverMisread(t *testing.T) {
	path := filepath.Join(t.TempDir(), "raft.db")
	s, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	for term := range uint64(3) { // Leave older versions of the record in the file.
		err = errors.Join(err, s.SetUint64([]byte("n1/CurrentTerm"), term),
			s.Set([]byte("n1/LastVoteCand"), fmt.Append(nil, "n", term)))
	}
	if err := errors.Join(err, s.Close()); err != nil {
		t.Fatal(err)
	}
	want := map[string]string{}
	good, err := os.ReadFile(path)
	if err := errors.Join(err, readRecord(path, want)); err != nil {
		t.Fatal(err)
	}
	for i := range good {
		if len(bytes.Trim(good[max(0, i-8):i+1], "\x00")) == 0 {
			continue // unused space
		}
		flipped := bytes.Clone(good)
		flipped[i] ^= 1
		for _, content := range [][]byte{flipped, good[:i]} {
			if err := errors.Join(os.Remove(path), os.WriteFile(path, content, 0o600)); err != nil {
				t.Fatal(err)
			}
			got := map[string]string{}
			if err := readRecord(path, got); !errors.Is(err, ErrCorrupt) && (err != nil || !maps.Equal(got, want)) {
				t.Fatalf("offset %d, %d of %d bytes: got %q, %v, want corruption or %q",
					i, len(content), len(good), got, err, want)
			}
		}
	}
}

func TestStableStoreSavesEachConcurrentWriteBeforeItReturns(t *testing.T) {
	s, err := Open(filepath.Join(t.TempDir(), "raft.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var wg sync.WaitGroup
	for i := range 32 {
		wg.Go(func() {
			key, saved := fmt.Sprint(i), map[string]string{}
			setErr := s.Set([]byte(key), []byte("v"))
			record, err := s.bolt.Get([]byte(recordKey))
			if err := errors.Join(setErr, err, decodeRecord(record, saved)); err != nil || saved[key] != "v" {
				t.Errorf("key %s: got %q, %v", key, saved[key], err)
			}
		})
	}
	wg.Wait()
}

func TestStableStoreFormat(t *testing.T) {
	got := encodeRecord(map[string]string{"a/vote": "b", "a/term": "\x00\x00\x00\x00\x00\x00\x00\x07"})
	goldentest.Check(t, "stable.v1", got)
}
