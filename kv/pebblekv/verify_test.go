package pebblekv

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// killedStore returns the directory of a store that was killed after 20 synced batches.
func killedStore(t *testing.T, profile Profile, valueSize int) string {
	dir := t.TempDir()
	s, err := Open(dir, Options{Profile: profile})
	noError(t, err)
	defer s.Close()
	noError(t, errors.Join(setOne(s, "flushed", kv.Sync), s.Flush()))
	for i := range 20 {
		b := s.NewBatch()
		noError(t,
			errors.Join(b.Set(fmt.Append(nil, i), bytes.Repeat([]byte("v"), valueSize)), b.Commit(kv.Sync), b.Close()))
	}
	s.db.TestOnlyWaitForCleaning()
	return copyDir(t, dir)
}

func copyDir(t *testing.T, from string) string {
	dir := t.TempDir()
	noError(t, os.CopyFS(dir, os.DirFS(from)))
	return dir
}

// editNewest rewrites the newest file that matches pattern. A nil result deletes it.
func editNewest(t *testing.T, dir, pattern string, edit func(b []byte, dataEnd int) []byte) {
	names, err := filepath.Glob(filepath.Join(dir, pattern))
	noError(t, err)
	name := names[len(names)-1]
	b, err := os.ReadFile(name)
	noError(t, errors.Join(err, os.Remove(name)))
	if b = edit(b, len(bytes.TrimRight(b, "\x00"))); b != nil {
		noError(t, os.WriteFile(name, b, 0o600))
	}
}

func TestOpenRejectsCorruptSyncedRecords(t *testing.T) {
	edits := map[string]func(b []byte, end int) []byte{
		"middle":    func(b []byte, end int) []byte { b[end/2] ^= 1; return b },
		"last byte": func(b []byte, end int) []byte { b[end-1] ^= 1; return b },
		"zeroed":    func(b []byte, end int) []byte { clear(b[end-10:]); return b },
		"truncated": func(b []byte, end int) []byte { return b[:end-10] },
		"deleted":   func([]byte, int) []byte { return nil },
	}
	for _, c := range []struct {
		profile   Profile
		valueSize int
		pattern   string
	}{{Log, 100, "*.log"}, {Log, 40_000, "*.log"}, {State, 100, "MANIFEST-*"}} {
		image := killedStore(t, c.profile, c.valueSize)
		for name, edit := range edits {
			t.Run(fmt.Sprint(c, name), func(t *testing.T) {
				dir := copyDir(t, image)
				editNewest(t, dir, c.pattern, edit)
				for range 2 { // A failed Open must leave the corruption in place, so a second one fails too.
					s, err := Open(dir, Options{Profile: c.profile})
					if err == nil {
						s.Close()
					}
					if !errors.Is(err, kv.ErrCorruption) {
						t.Fatalf("got %v, want corruption", err)
					}
				}
			})
		}
	}
}

func TestTruncateWALKeepsTheReadablePrefix(t *testing.T) {
	dir := killedStore(t, Log, 100)
	editNewest(t, dir, "*.log", func(b []byte, end int) []byte { b[end-200] ^= 1; return b })
	var corrupt *CorruptWALError
	if err := Verify(dir); !errors.As(err, &corrupt) {
		t.Fatalf("Verify: %v", err)
	}
	noError(t, TruncateWAL(corrupt))
	s, err := Open(dir, Options{Profile: Log})
	noError(t, err)
	defer s.Close()
	for i := range 20 {
		if _, err := s.Get(nil, fmt.Append(nil, i)); (err == nil) != (i < 18) {
			t.Errorf("batch %d: %v", i, err)
		}
	}
}

func TestOpenLogsAndAcceptsTornWrites(t *testing.T) {
	image := killedStore(t, Log, 100)
	for _, c := range []struct {
		name, pattern, warning string
		edit                   func(b []byte, end int) []byte
	}{
		{"clean", "*.log", "", func(b []byte, _ int) []byte { return b }},
		{"partial record", "*.log", "bytes=60", func(b []byte, end int) []byte { copy(b[end:], b[:60]); return b }},
		{
			"blocks out of order", "*.log", "truncating",
			func(b []byte, end int) []byte { copy(b[8192:], b[:end]); return b },
		},
		{"manifest", "MANIFEST-*", "truncating", func(b []byte, _ int) []byte { return append(b, b[:12]...) }},
		{
			"marks", syncMarksFile, "synced file lengths is missing",
			func(b []byte, _ int) []byte { b[12] ^= 1; return b },
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := copyDir(t, image)
			editNewest(t, dir, c.pattern, c.edit)
			var out bytes.Buffer
			s, err := Open(dir, Options{Profile: Log, Logger: slog.New(slog.NewTextHandler(&out, nil))})
			noError(t, err)
			_, err = s.Get(nil, []byte("19"))
			noError(t, errors.Join(err, s.Close()))
			log := out.String()
			falseAlarm := c.warning == "" && strings.Contains(log, "truncating")
			if !strings.Contains(log, c.warning) || falseAlarm {
				t.Errorf("got log %q, want %q", log, c.warning)
			}
		})
	}
}

func TestSyncMarksFormat(t *testing.T) {
	goldentest.Check(t, "SYNCED.v1", syncMarks{{1, 2, 3}, {4, 5, 6}}.appendTo(nil))
}
