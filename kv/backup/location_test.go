package backup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func writeFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte("text"), 0o600))
	}
}

func TestAnyOwnFileIdentifiesLocation(t *testing.T) {
	segment := SegmentInfo{ClusterID: "c", ID: "0123456789abcdef"}.name()
	for _, own := range []string{backupName(1), blockName(DigestOf(nil)), segment, segment + ".1" + partSuffix} {
		for _, mode := range []Mode{ReadOnly, ReadWrite, Create, Append} {
			dir := t.TempDir()
			writeFiles(t, dir, own, "README")
			r, err := OpenDir(dir, mode)
			if err != nil {
				t.Fatalf("a location with %s in mode %d: %v", own, mode, err)
			}
			must(t, r.Close())
		}
	}
}

func TestFamiliarNamesDoNotIdentifyLocation(t *testing.T) {
	for _, unrelated := range []string{"000001.log", "changes/1.0.md", "blocks/header.html", "a/b/" + backupName(1)} {
		for _, mode := range []Mode{ReadWrite, Create, Append} {
			dir := t.TempDir()
			writeFiles(t, dir, unrelated, LockName)
			if _, err := OpenDir(dir, mode); err == nil {
				t.Errorf("mode %d accepted a directory with %s", mode, unrelated)
			}
		}
	}
}

func TestOpenRepositorySurvivesLossOfDirectory(t *testing.T) {
	dir, ctx := t.TempDir(), t.Context()
	r, err := OpenDir(dir, Append)
	must(t, err)
	defer r.Close()
	save(t, r, backupName(1), makeRows(10))
	m, err := r.Load(ctx, backupName(1))
	must(t, err)
	must(t, r.CheckStored(ctx, m))

	must(t, os.RemoveAll(dir))
	segment := &Segment{SegmentInfo: SegmentInfo{ClusterID: "c"}}
	must(t, r.PutSegment(ctx, segment))
	if err := r.Commit(ctx, m); !IsDamage(err) {
		t.Errorf("Commit of a backup whose blocks are lost: got %v, want damage", err)
	}

	must(t, os.RemoveAll(dir))
	writeFiles(t, dir, "notes.txt")
	if err := r.PutSegment(ctx, segment); err == nil || !strings.Contains(err.Error(), "notes.txt") {
		t.Errorf("PutSegment among unrelated files: got %v, want an error that names one", err)
	}
	if _, err := os.Stat(filepath.Join(dir, ChangesDir)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("PutSegment wrote among unrelated files: %v", err)
	}
}
