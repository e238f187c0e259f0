package archiver

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/proto/clocktest"
)

// inDirectory is like inWorld, but the location is a real directory.
func inDirectory(t *testing.T, f func(w *world, dir string)) {
	clocktest.Run(t, func(t *testing.T) {
		dir := t.TempDir()
		w := &world{t: t, cluster: "a"}
		w.lock = func() (*backup.Repository, error) { return backup.OpenDir(dir, backup.Create) }

		var err error
		w.repo, err = backup.OpenDir(dir, backup.Append)
		w.must(err)
		w.start()
		defer func() { w.stop() }()

		w.awaitHealthy(5 * time.Minute)
		f(w, dir)
	})
}

func TestRunningServiceHealsDirectory(t *testing.T) {
	for name, patterns := range map[string][]string{
		"directory":       {""},
		"everything":      {"*"},
		"backups":         {"2*", "blocks", "LOCK"},
		"blocks":          {"blocks"},
		"changes":         {"changes"},
		"all but backups": {"changes", "LOCK"},
	} {
		t.Run(name, func(t *testing.T) {
			inDirectory(t, func(w *world, dir string) {
				for _, pattern := range patterns {
					files, _ := filepath.Glob(filepath.Join(dir, pattern))
					for _, file := range files {
						w.must(os.RemoveAll(file))
					}
				}

				w.awaitProblem(2*defaultSurveyInterval, "cannot be restored")
				w.awaitHealthy(verifyDuration + time.Minute)
				w.staysHealthy(2 * time.Minute)
			})
		})
	}
}

func TestRunningServiceLeavesUnrelatedFilesAlone(t *testing.T) {
	inDirectory(t, func(w *world, dir string) {
		notes := filepath.Join(dir, "notes.txt")
		w.must(os.RemoveAll(dir))
		w.must(os.Mkdir(dir, 0o700))
		w.must(os.WriteFile(notes, nil, 0o600))

		w.awaitProblem(2*time.Minute, "unrelated files")
		if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
			w.t.Errorf("the directory has %v, %v; want only the unrelated file", entries, err)
		}

		w.must(os.Remove(notes))
		w.awaitHealthy(verifyDuration + time.Minute)
	})
}
