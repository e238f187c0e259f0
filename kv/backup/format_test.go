package backup

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

// These values match the files in testdata. The golden block is only decoded, because compressed
// output may vary between zstd versions.
var (
	goldenContent  = []byte("\x04key1\x05value\x04key2\x00")
	goldenManifest = Manifest{
		Name: "2026-12-17T06-01-02.345Z", StartTime: time.Date(2026, 12, 17, 6, 1, 2, 345e6, time.UTC),
		ClusterID: "c", FeatureLevel: 7,
		Shards: []Shard{
			{ID: 3, FirstSlot: 1, LastSlot: 9, Position: 88, Time: 99, Rows: 2, Bytes: 17, StoredBytes: 90,
				Index: []Block{
					{Digest: DigestOf(nil), Rows: 1, Bytes: 120, StoredBytes: 50},
				}},
		},
	}
	goldenIndex = []Block{
		{Digest: DigestOf(goldenContent), Rows: 2, Bytes: len(goldenContent), StoredBytes: 40, LastKey: []byte("key2")},
	}
)

func golden(t *testing.T, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("testdata", name))
	must(t, err)
	return b
}

func TestGoldenFormats(t *testing.T) {
	file, err := goldenManifest.encode()
	must(t, err)
	goldentest.Check(t, "manifest.v11", file)
	m, err := decodeManifest(golden(t, "manifest.v11"))
	if err != nil || m.Shards[0].Index[0].Digest != DigestOf(nil) || m.Name != goldenManifest.Name {
		t.Errorf("decoded manifest = %+v, %v; want goldenManifest", m, err)
	}
	c, err := newBlockCodec()
	must(t, err)
	content, err := c.decode(golden(t, "block.v1"))
	if err != nil || !bytes.Equal(content, goldenContent) {
		t.Errorf("decoded block = %q, %v; want goldenContent", content, err)
	}
	if again, err := c.decode(c.encode(goldenContent)); err != nil || !bytes.Equal(again, goldenContent) {
		t.Errorf("block round trip = %q, %v; want goldenContent", again, err)
	}
	rows := 0
	must(t, EachRow(goldenContent, func(k, _ []byte) error { rows++; return nil }))
	if rows != 2 {
		t.Errorf("got %d rows, want 2", rows)
	}
}

func TestGoldenIndexBlock(t *testing.T) {
	d, err := OpenDir(t.TempDir(), Create)
	must(t, err)
	defer d.Close()
	var s Shard
	w := d.NewShardWriter(&s)
	must(t, errors.Join(w.Add(t.Context(), goldenIndex[0], nil), w.Flush(t.Context())))
	content, err := d.Read(t.Context(), &s.Index[0])
	must(t, err)
	goldentest.Check(t, "index.v7", content)
}

func FuzzBlock(f *testing.F) {
	c, err := newBlockCodec()
	must(f, err)
	f.Add(c.encode(goldenContent), []byte{})
	f.Add([]byte("LIANABLK"), goldenContent)
	f.Fuzz(func(t *testing.T, file, content []byte) {
		if got, err := c.decode(file); err == nil {
			content = got
		}
		rows := Builder{}
		err := EachRow(content, func(k, v []byte) error { rows.Add(k, v); return nil })
		if err == nil && len(rows.Content) > len(content) {
			t.Fatal("re-encoded rows are larger than the original block")
		}
	})
}

func FuzzManifest(f *testing.F) {
	file, err := goldenManifest.encode()
	must(f, err)
	f.Add(file)
	f.Fuzz(func(t *testing.T, file []byte) {
		if m, err := decodeManifest(file); err == nil {
			if _, err := m.encode(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestOlderFormatIsRejected(t *testing.T) {
	d, err := OpenDir(t.TempDir(), Create)
	must(t, err)
	defer d.Close()
	_, _, err = d.Put(t.Context(), goldenContent)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(d.location, goldenManifest.Name), golden(t, "manifest.v5"), 0o600))
	_, err = d.Load(t.Context(), goldenManifest.Name)
	if !errors.Is(err, ErrFormat) || errors.Is(err, kv.ErrCorruption) ||
		!strings.Contains(err.Error(), "format 5, written by an older") {
		t.Errorf("Load: got %v, want ErrFormat for an older version", err)
	}
	if p, err := d.Prune(t.Context(), 1); !errors.Is(err, ErrFormat) || p.Blocks != 0 {
		t.Errorf("Prune = %+v, %v; want ErrFormat and no blocks removed", p, err)
	}
}
