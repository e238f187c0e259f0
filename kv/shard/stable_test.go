package shard

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/lianadb/liana/kv"
)

func TestEveryCorruptByteOfTheStableStoreIsDetected(t *testing.T) {
	r := memRig(t, nil).start(1)
	r.close()
	good, err := os.ReadFile(r.stable)
	if err != nil {
		t.Fatal(err)
	}
	for i := range good {
		flipped := bytes.Clone(good)
		flipped[i] ^= 1
		for _, content := range [][]byte{flipped, good[:i]} {
			if err := os.WriteFile(r.stable, content, 0o600); err != nil {
				t.Fatal(err)
			}
			n, err := OpenNode(r.config())
			if err == nil {
				n.Close()
			}
			if !errors.Is(err, kv.ErrCorruption) {
				t.Fatalf("offset %d, %d of %d bytes: got %v, want corruption", i, len(content), len(good), err)
			}
		}
	}
}

func TestStableStoreSavesEachConcurrentWriteBeforeItReturns(t *testing.T) {
	s, err := openStable(filepath.Join(t.TempDir(), "raft.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var wg sync.WaitGroup
	for i := range 32 {
		wg.Go(func() {
			key, saved := fmt.Sprint(i), map[string]string{}
			if err := errors.Join(s.Set([]byte(key), []byte("v")), readStable(s.path, saved)); err != nil || saved[key] != "v" {
				t.Errorf("key %s: got %q, %v", key, saved[key], err)
			}
		})
	}
	wg.Wait()
}

func TestStableStoreFormat(t *testing.T) {
	golden, err := os.ReadFile("testdata/stable.v1")
	got := encodeStable(map[string]string{"a/vote": "b", "a/term": "\x00\x00\x00\x00\x00\x00\x00\x07"})
	if err != nil || !bytes.Equal(got, golden) {
		t.Errorf("got %x, want %x, %v", got, golden, err)
	}
}
