package backup_test

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/s3test"
)

func TestStoppedServiceHealsDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	testStoppedServiceHeals(t, dir, func(pattern string) {
		files, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, file := range files {
			if err := os.RemoveAll(file); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestStoppedServiceHealsS3(t *testing.T) {
	testenv.Integration(t)
	s3 := s3test.Start(t)
	testStoppedServiceHeals(t, "s3://"+s3test.Bucket, func(pattern string) {
		for object := range s3.ListObjectsIter(t.Context(), s3test.Bucket, minio.ListObjectsOptions{Recursive: true}) {
			top, _, _ := strings.Cut(object.Key, "/")
			if matches, _ := path.Match(pattern, top); !matches {
				continue
			}
			if err := s3.RemoveObject(t.Context(), s3test.Bucket, object.Key, minio.RemoveObjectOptions{}); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// testStoppedServiceHeals calls remove with patterns for the top level of the location.
func testStoppedServiceHeals(t *testing.T, location string, remove func(pattern string)) {
	n := clitest.StartNodeWith(t, func(c *node.Config) { c.Shards = 1 })
	n.Want("backup run --once "+location, "recoverable")

	const manifests, blocks, changes = "2*", backup.BlocksDir, backup.ChangesDir
	losses := [][]string{
		{manifests, blocks}, {manifests, changes}, {blocks, changes}, {manifests}, {blocks}, {changes}, {"*"},
	}
	for i, patterns := range losses {
		n.Want(fmt.Sprintf("edge add user:%d like note:7", i), "")
		for _, pattern := range append(patterns, backup.LockName) {
			remove(pattern)
		}

		n.Want("backup run --once "+location, "recoverable")
		n.Want("backup verify --quick "+location, `(?s)recoverable.*clean`)
		n.Want("backup prune --keep 100 "+location, `removed\s+0`)
	}

	n.Want("edge add user:100 like note:7", "")
	clitest.RestoreNewNode(t, location).Want("edge count note:7 like --in --linearizable",
		fmt.Sprintf(`^%d\n`, len(losses)))
}

func copyLocation(t *testing.T, from, to string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(from), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return os.MkdirAll(filepath.Join(to, name), 0o700)
		}

		content, err := os.ReadFile(filepath.Join(from, name))
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(to, name), content, 0o600)
	})
	if err != nil {
		t.Fatal(err)
	}
}

func newestSegment(location string) string {
	segments, _ := fs.Glob(os.DirFS(location), "changes/*/*")
	return slices.Max(segments)
}

func TestRestoreTriesEveryCopy(t *testing.T) {
	t.Parallel()
	n, location, second := clitest.StartNodeWith(t, func(*node.Config) {}), t.TempDir(), t.TempDir()
	addr := n.Info().GRPCAddr
	n.Want("backup create "+location, "")
	n.Want("edge add user:100 like note:7", "")
	n.Want("backup create "+location, "")
	archiveOnce(t, addr, location)
	copyLocation(t, location, second)
	backups := listBackups(t, location)

	// Two services archive the same changes in segments with different boundaries. The second one stops early.
	var own, copies []string
	const likes = 7
	for i := range likes - 1 {
		n.Want(fmt.Sprintf("edge add user:%d like note:7", i), "")
		n.Want("counter incr note:7 views", "")
		if i%2 == 1 {
			archiveOnce(t, addr, location)
			own = append(own, newestSegment(location))
		} else {
			archiveOnce(t, addr, second)
			copies = append(copies, newestSegment(second))
		}
	}
	copyLocation(t, second, location)
	latest := listBackups(t, location)[1].RecoverableTo.UnixMicro()

	// restore restores from a copy of the location in which some files are corrupt and others are lost.
	target := clitest.StartEmptyNode(t, func(*node.Config) {})
	restore := func(corrupt, lost []string, flags, pattern string) string {
		t.Helper()
		damaged := t.TempDir()
		copyLocation(t, location, damaged)
		for _, name := range corrupt {
			if err := os.Truncate(filepath.Join(damaged, name), 20); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range lost {
			if err := os.Remove(filepath.Join(damaged, name)); err != nil {
				t.Fatal(err)
			}
		}
		return target.Want("restore "+damaged+" "+flags, pattern)
	}
	wantLikes := func(want int) {
		t.Helper()
		target.Want("edge count note:7 like --in --linearizable", fmt.Sprintf(`^%d\n`, want))
		target.Want("counter get note:7 views --linearizable", fmt.Sprintf(`(?m)\s%d(\s|$)`, want-1))
		target = clitest.StartEmptyNode(t, func(*node.Config) {})
	}

	// Neither chain is intact, and the newest backup lacks a block.
	block := unsharedBlock(t, location, backups[0].Name, backups[1].Name)
	restore([]string{own[1], copies[0]}, []string{block}, "", `restored\s+`+backups[0].Name)
	wantLikes(likes)
	restore([]string{backups[1].Name}, []string{own[1]}, "", `restored\s+`+backups[0].Name)
	wantLikes(likes)
	restore(nil, []string{own[0]}, fmt.Sprint("--to-time ", latest), `restored\s+`+backups[1].Name)
	wantLikes(likes)

	// Without a copy, the restore never settles for less than it was asked for. It names the moment that works.
	restore(nil, []string{block}, backups[1].Name, "error:(?s).*cannot be restored.*serves nothing")
	out := restore([]string{own[2]}, nil, "", "error:(?s).*intact changes.* end at.*serves nothing")
	moment := regexp.MustCompile(`end at (\S+Z)`).FindStringSubmatch(out)
	if moment == nil {
		t.FailNow()
	}
	restore([]string{own[2]}, nil, "--to-time "+moment[1], "restored")
	wantLikes(likes - 1)

	n.Want("backup create "+location, "")
	newest := listBackups(t, location)[2].Name
	restore([]string{newest}, nil, "", "error:(?s).*nothing was changed: the newest backup, "+newest+", is damaged")
}

// unsharedBlock returns the name of an index block that the newer of two backups has and the older does not.
func unsharedBlock(t *testing.T, location, older, newer string) string {
	t.Helper()
	repo, err := backup.OpenDir(location, backup.ReadOnly)
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()

	var shards [2][]backup.Shard
	for i, name := range []string{older, newer} {
		m, err := repo.Load(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		shards[i] = m.Shards
	}

	for i, s := range shards[1] {
		if digest := s.Index[0].Digest; digest != shards[0][i].Index[0].Digest {
			return path.Join(backup.BlocksDir, digest.String()[:2], digest.String())
		}
	}
	t.Fatal("the backups share all blocks")
	return ""
}
