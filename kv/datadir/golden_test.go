package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

var identityTime = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// If this test fails, existing directories can no longer be opened. Increase Format instead of
// changing the golden file.
func TestGoldenIdentity(t *testing.T) {
	id := Identity{
		ClusterID: "00112233-4455-4677-8899-aabbccddeeff",
		NodeID:    "ffeeddcc-bbaa-4988-b766-554433221100",
		TokenKey:  bytes.Repeat([]byte{0xa5}, tokenKeyBytes),
		Shards:    4,
		Created:   identityTime,
	}
	golden, err := id.encode()
	if err != nil {
		t.Fatal(err)
	}
	goldentest.Check(t, "LIANA.v11", golden)
	if got, err := decodeIdentity(golden); err != nil || !reflect.DeepEqual(got, id) {
		t.Errorf("decoded %+v, %v", got, err)
	}
}

func mustOpen(t *testing.T, path string, opts Options) *Dir {
	t.Helper()
	d, err := Open(path, opts)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func mustClose(t *testing.T, d *Dir) {
	t.Helper()
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// readFiles returns the content of each file in path, by name.
func readFiles(t *testing.T, path string) map[string]string {
	t.Helper()
	entries, err := os.ReadDir(path)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for _, e := range entries {
		b, err := os.ReadFile(filepath.Join(path, e.Name()))
		if err != nil {
			t.Fatal(err)
		}
		files[e.Name()] = string(b)
	}
	return files
}

func TestOlderFormatIsRejectedUntouched(t *testing.T) {
	old, err := os.ReadFile(filepath.Join("testdata", "LIANA.v5"))
	if err != nil {
		t.Fatal(err)
	}
	join := func(string) (Identity, error) { return Identity{}, errors.New("unexpected call to Join") }
	for _, hasLock := range []bool{false, true} {
		path := t.TempDir()
		writeFile(t, filepath.Join(path, identityFile), string(old))
		writeFile(t, filepath.Join(path, stableFile), "votes")
		if hasLock {
			writeFile(t, filepath.Join(path, lockFile), "12345\n")
		}
		before := readFiles(t, path)
		check := func(call string, err error) {
			t.Helper()
			for _, want := range []string{path, "format 5, written by an older version", "liana export"} {
				if !errors.Is(err, ErrFormat) || !strings.Contains(err.Error(), want) {
					t.Errorf("%s: got %v, want ErrFormat containing %q", call, err, want)
				}
			}
			if after := readFiles(t, path); !reflect.DeepEqual(after, before) {
				t.Errorf("%s changed the files to %q, want %q", call, after, before)
			}
		}
		check("Validate", Validate(path))
		for _, opts := range []Options{{}, {Shards: 2}, {Join: join}} {
			_, err := Open(path, opts)
			check(fmt.Sprintf("Open(%+v)", opts), err)
		}
	}
}
