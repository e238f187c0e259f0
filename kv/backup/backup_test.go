package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// makeRows returns n deterministic rows. The rows at the indexes in changed get different values.
func makeRows(n int, changed ...int) (rows []kv.Row) {
	for i := range n {
		seed := uint64(i)
		if slices.Contains(changed, i) {
			seed += 1e9
		}
		r := rand.New(rand.NewPCG(seed, 1))
		value := make([]byte, 50+r.IntN(400))
		for j := range value {
			value[j] = byte(r.Uint32())
		}
		rows = append(rows, kv.Row{Key: binary.BigEndian.AppendUint64(nil, uint64(i)*77), Value: value})
	}
	return rows
}

// save stores rows as a single-shard backup and returns the size of the new blocks.
func save(t testing.TB, d *Repository, name string, rows []kv.Row) (added int64) {
	t.Helper()
	return saveCluster(t, d, "test", name, rows)
}

func saveCluster(t testing.TB, d *Repository, cluster, name string, rows []kv.Row) (added int64) {
	t.Helper()
	m := &Manifest{
		Name: name, ClusterID: cluster, FeatureLevel: 7, Shards: []Shard{{ID: 1, LastSlot: 4095, Position: 5, Time: 6}},
		Verified: true,
	}
	b := Builder{}
	w := d.NewShardWriter(&m.Shards[0])
	flush := func() {
		must(t, w.Add(t.Context(), Block{
			Digest: DigestOf(b.Content), Rows: b.Rows, Bytes: len(b.Content), LastKey: b.LastKey,
		}, b.Content))
		b = Builder{}
	}
	for _, r := range rows {
		if b.EndsBefore(r.Key) {
			flush()
		}
		b.Add(r.Key, r.Value)
	}
	flush()
	must(t, w.Flush(t.Context()))
	must(t, d.Commit(t.Context(), m))
	return w.WrittenBytes()
}

// load returns the rows of a backup.
func load(ctx context.Context, d *Repository, name string) (rows []kv.Row, err error) {
	m, err := d.Load(ctx, name)
	if err != nil {
		return nil, err
	}
	err = d.ReadEach(ctx, &m.Shards[0], func(_ *Block, content []byte) error {
		return EachRow(content, func(k, v []byte) error {
			rows = append(rows, kv.Row{Key: bytes.Clone(k), Value: bytes.Clone(v)})
			return nil
		})
	})
	return rows, err
}

func blockPath(d *Repository, digest Digest) string {
	return filepath.Join(d.location, blockName(digest))
}

func equalRows(a, b []kv.Row) bool {
	return slices.EqualFunc(a, b, func(a, b kv.Row) bool {
		return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value)
	})
}

func backupName(i int) string { return NameAt(time.Unix(int64(i), 0)) }

// Backups share unchanged blocks, and Prune keeps the blocks that retained backups need.
func TestBackupsShareBlocksAndSurvivePrune(t *testing.T) {
	path := filepath.Join(t.TempDir(), "new")
	d, err := OpenDir(path, Create)
	must(t, err)
	states := [][]kv.Row{
		makeRows(8000), makeRows(8000, 3000), slices.Concat(makeRows(8000, 3000)[:3], makeRows(8000, 3000)[10:]),
	}
	first := save(t, d, backupName(1), states[0])
	for i, s := range states[1:] {
		if more := save(t, d, backupName(i+2), s); more == 0 || more > first/5 {
			t.Errorf("backup %d added %d bytes, want a small fraction of %d", i+2, more, first)
		}
	}
	if err := d.Commit(t.Context(), &Manifest{Name: backupName(1)}); !errors.Is(err, fs.ErrExist) {
		t.Errorf("Commit with a duplicate name: got %v, want ErrExist", err)
	}
	for i, want := range states {
		got, err := load(t.Context(), d, backupName(i+1))
		must(t, err)
		if !equalRows(got, want) {
			t.Errorf("rows of backup %d differ from those saved", i+1)
		}
	}
	p, err := d.Prune(t.Context(), 1)
	must(t, err)
	if len(p.Backups) != 2 || p.Blocks == 0 {
		t.Errorf("Prune = %+v, want 2 backups and some blocks", p)
	}
	got, err := load(t.Context(), d, backupName(3))
	must(t, err)
	if !equalRows(got, states[2]) {
		t.Error("Prune changed a retained backup")
	}
	must(t, d.Close())
}

// Reading a backup fails if any file is modified, truncated, extended or missing.
func TestCorruptionIsDetected(t *testing.T) {
	path := t.TempDir()
	d, err := OpenDir(path, Create)
	must(t, err)
	defer d.Close()
	save(t, d, backupName(1), makeRows(400))
	var files []string
	must(t, filepath.WalkDir(path, func(p string, e fs.DirEntry, err error) error {
		if !e.IsDir() && e.Name() != LockName {
			files = append(files, p)
		}
		return err
	}))
	if len(files) < 2 {
		t.Fatalf("got files %q, want at least 2", files)
	}
	for _, name := range files {
		good, err := os.ReadFile(name)
		must(t, err)
		wantRejected := func(what string, bad []byte) {
			t.Helper()
			must(t, os.WriteFile(name, bad, 0o600))
			if _, err := load(t.Context(), d, backupName(1)); err == nil {
				t.Errorf("%s: %s: corruption was not detected", name, what)
			}
		}
		step := 1 + len(good)/60
		for i := 0; i < len(good); i += step {
			bad := bytes.Clone(good)
			bad[i] ^= 1 << (i % 8)
			wantRejected(fmt.Sprintf("byte %d flipped", i), bad)
		}
		wantRejected("last byte removed", good[:len(good)-1])
		wantRejected("half", good[:len(good)/2])
		wantRejected("empty", nil)
		wantRejected("byte appended", append(bytes.Clone(good), 0))
		must(t, os.Remove(name))
		if _, err := load(t.Context(), d, backupName(1)); err == nil {
			t.Errorf("%s: missing file was not detected", name)
		}
		must(t, os.WriteFile(name, good, 0o600))
	}
	_, err = load(t.Context(), d, backupName(1))
	must(t, err)
}

// Partial files are not listed as backups, and the next writer removes them. Put replaces a corrupt
// block.
func TestInterruptedWriterLeavesNoBackup(t *testing.T) {
	path := t.TempDir()
	d, err := OpenDir(path, Create)
	must(t, err)
	save(t, d, backupName(1), makeRows(300))
	if _, err := OpenDir(path, ReadWrite); !errors.Is(err, kv.ErrLocked) {
		t.Errorf("second writer: got %v, want ErrLocked", err)
	}
	reader, err := OpenDir(path, ReadOnly) // A writer does not block readers.
	must(t, err)
	must(t, reader.Close())
	must(t, d.Close())
	part := blockPath(d, DigestOf(nil)) + ".123" + partSuffix
	must(t, os.MkdirAll(filepath.Dir(part), 0o700))
	must(t, os.WriteFile(part, []byte("half"), 0o600))
	must(t, os.WriteFile(filepath.Join(path, backupName(2)+".123"+partSuffix), []byte("half"), 0o600))
	d, err = OpenDir(path, ReadOnly)
	must(t, err)
	if names, err := d.Names(t.Context()); err != nil || len(names) != 1 {
		t.Errorf("Names = %q, %v; want one backup", names, err)
	}
	must(t, d.Close())
	d, err = OpenDir(path, ReadWrite)
	must(t, err)
	defer d.Close()
	for _, name := range []string{part, filepath.Join(path, backupName(2)+".123"+partSuffix)} {
		if _, err := os.Stat(name); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("stat of the partial file %s: got %v, want ErrNotExist", name, err)
		}
	}
	m, err := d.Load(t.Context(), backupName(1))
	must(t, err)
	b, err := d.NewCursor(&m.Shards[0]).BlockAfter(t.Context(), nil)
	must(t, err)
	content, err := d.Read(t.Context(), b)
	must(t, err)
	must(t, os.WriteFile(blockPath(d, b.Digest), []byte("corrupt"), 0o600))
	_, added, err := d.Put(t.Context(), content)
	must(t, err)
	if _, err := d.Read(t.Context(), b); err != nil || !added {
		t.Errorf("corrupt block was not replaced: %v", err)
	}
}

func TestNewVolumeIsAccepted(t *testing.T) {
	path := t.TempDir()
	must(t, os.Mkdir(filepath.Join(path, "lost+found"), 0))
	d, err := OpenDir(path, Create)
	must(t, err)
	must(t, d.Close())
}

func TestUnrelatedDirectoryIsRejected(t *testing.T) {
	path := t.TempDir()
	must(t, os.WriteFile(filepath.Join(path, "notes.txt"), nil, 0o600))
	if _, err := OpenDir(path, Create); err == nil {
		t.Error("Create accepted a directory with unrelated files")
	}
	if _, err := OpenDir(path, ReadOnly); err == nil {
		t.Error("Open accepted a directory with unrelated files")
	}
}

// Prune must not delete unrelated files, even if it is run on the wrong directory.
func TestPruneRemovesBlocksOnly(t *testing.T) {
	path := t.TempDir()
	digest, block := DigestOf(nil).String(), filepath.Join(path, blockName(DigestOf(nil)))
	unrelated := []string{
		"video.part", "video.1.part", "1970-01-01T0-00-00.000Z", "other/" + backupName(1) + ".1.part",
		"blocks/notes.txt", "blocks/notes.1.part", "blocks/" + digest, "blocks/ab/" + digest,
		"blocks/e3/" + strings.ToUpper(digest), "blocks/other/blocks/e3/" + digest,
	}
	for _, name := range append(unrelated, blockName(DigestOf(nil))) {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(path, name)), 0o700))
		must(t, os.WriteFile(filepath.Join(path, name), []byte("text"), 0o600))
	}
	d, err := OpenDir(path, ReadWrite)
	must(t, err)
	defer d.Close()
	if _, err := d.Prune(t.Context(), 1); err == nil {
		t.Error("Prune succeeded in a directory without backups")
	}
	_, err = os.Stat(block)
	must(t, err)
	save(t, d, backupName(1), makeRows(10))
	p, err := d.Prune(t.Context(), 1)
	must(t, err)
	if p.Blocks != 1 {
		t.Errorf("Prune removed %d blocks, want 1", p.Blocks)
	}
	for _, name := range unrelated {
		if _, err := os.Stat(filepath.Join(path, name)); err != nil {
			t.Errorf("an unrelated file was removed: %v", err)
		}
	}
}

// If the newest backup is damaged, an older one may be the only one that can be restored.
func TestPruneRefusesIfNewestBackupLacksBlock(t *testing.T) {
	d, err := OpenDir(t.TempDir(), Create)
	must(t, err)
	defer d.Close()
	save(t, d, backupName(1), makeRows(10))
	save(t, d, backupName(2), makeRows(20))
	m, err := d.Load(t.Context(), backupName(2))
	must(t, err)
	must(t, d.CheckStored(t.Context(), m))
	b, err := d.NewCursor(&m.Shards[0]).BlockAfter(t.Context(), nil)
	must(t, err)
	for _, damage := range []func(string) error{func(name string) error { return os.Truncate(name, 5) }, os.Remove} {
		must(t, damage(blockPath(d, b.Digest)))
		if err := d.CheckStored(t.Context(), m); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("CheckStored: got %v, want ErrCorruption", err)
		}
		if p, err := d.Prune(t.Context(), 1); !errors.Is(err, kv.ErrCorruption) || len(p.Backups)+p.Blocks > 0 {
			t.Errorf("Prune = %+v, %v; want ErrCorruption and nothing removed", p, err)
		}
	}
	// A damaged backup that is not the newest must not prevent pruning.
	save(t, d, backupName(3), makeRows(30))
	if p, err := d.Prune(t.Context(), 2); err != nil || p.Blocks != 2 {
		t.Errorf("Prune = %+v, %v; want the data block and the index block of the first backup removed", p, err)
	}
}

// The manifest has one entry for thousands of blocks, and a cursor finds the blocks of all entries.
func TestIndexSpansSeveralBlocks(t *testing.T) {
	d, err := OpenDir(t.TempDir(), Create)
	must(t, err)
	defer d.Close()
	const blocks = 2*indexEntries + 1
	key := func(i int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(i)) }
	content := []byte("rows")
	stored, _, err := d.Put(t.Context(), content)
	must(t, err)
	var s Shard
	w := d.NewShardWriter(&s)
	for i := range blocks {
		must(t, w.Add(t.Context(), Block{
			Digest: DigestOf(content), Rows: 1, Bytes: len(content), StoredBytes: stored, LastKey: key(2 * i),
		}, nil))
	}
	must(t, w.Flush(t.Context()))
	if len(s.Index) != 3 || s.Rows != blocks {
		t.Fatalf("got %d index blocks and %d rows, want 3 and %d", len(s.Index), s.Rows, blocks)
	}
	cursor := d.NewCursor(&s)
	for i := 0; i <= 2*blocks; i += 1 + i%2*i%5 {
		b, err := cursor.BlockAfter(t.Context(), key(i))
		must(t, err)
		want := i%2 == 0 && i < 2*(blocks-1)
		wrongBlock := b != nil && !bytes.Equal(b.LastKey, key(i+2))
		if want != (b != nil) || wrongBlock {
			t.Fatalf("BlockAfter(%d) = %+v", i, b)
		}
	}
	var read int
	must(t, d.ReadEach(t.Context(), &s, func(b *Block, _ []byte) error {
		if !bytes.Equal(b.LastKey, key(2*read)) {
			t.Fatalf("block %d has the last key %x", read, b.LastKey)
		}
		read++
		return nil
	}))
	if read != blocks {
		t.Errorf("read %d blocks, want %d", read, blocks)
	}
}

// Reading a named pipe or a device might never finish.
func TestOnlyRegularFilesAreRead(t *testing.T) {
	d, err := OpenDir(t.TempDir(), Create)
	must(t, err)
	defer d.Close()
	must(t, syscall.Mkfifo(filepath.Join(d.location, backupName(1)), 0o600))
	if _, err := d.Load(t.Context(), backupName(1)); !errors.Is(err, kv.ErrCorruption) {
		t.Errorf("Load of a named pipe: got %v, want ErrCorruption", err)
	}
	content := []byte("some rows")
	must(t, os.MkdirAll(filepath.Dir(blockPath(d, DigestOf(content))), 0o700))
	must(t, os.Symlink("/dev/zero", blockPath(d, DigestOf(content))))
	_, err = d.Read(t.Context(), &Block{Digest: DigestOf(content), StoredBytes: 50})
	if !errors.Is(err, kv.ErrCorruption) {
		t.Errorf("Read of a device: got %v, want ErrCorruption", err)
	}
}

// An interrupted writer may have renamed a block without syncing its directory.
func TestPutSyncsDirectoryOfExistingBlock(t *testing.T) {
	path := t.TempDir()
	for range 2 {
		d, err := OpenDir(path, Create)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := d.Put(t.Context(), []byte("content")); err != nil {
			t.Fatal(err)
		}
		if !d.storage.(*dirStorage).dirty[filepath.Dir(blockPath(d, DigestOf([]byte("content"))))] {
			t.Error("the block's directory is not marked for syncing")
		}
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// unreachableStorage fails every read with a transient error.
type unreachableStorage struct{ Storage }

func (unreachableStorage) Read(context.Context, string, int64) ([]byte, error) {
	return nil, os.ErrDeadlineExceeded
}

func TestPutKeepsBlockAfterTransientReadError(t *testing.T) {
	d, err := OpenDir(t.TempDir(), Create)
	must(t, err)
	defer d.Close()
	d.storage = unreachableStorage{d.storage}
	if _, added, err := d.Put(t.Context(), []byte("content")); added || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Put = %v, %v; want the read error and no write", added, err)
	}
}

func TestShardWriterReportsFailedUpload(t *testing.T) {
	d, err := OpenDir(t.TempDir(), Create)
	must(t, err)
	defer d.Close()
	content := []byte("content")
	must(t, os.MkdirAll(blockPath(d, DigestOf(content)), 0o700)) // A file cannot replace a directory.
	var s Shard
	w := d.NewShardWriter(&s)
	if err := errors.Join(w.Add(t.Context(), Block{}, content), w.Flush(t.Context())); err == nil || len(s.Index) > 0 {
		t.Errorf("got %v and %d index blocks, want an error and none", err, len(s.Index))
	}
}
