package pebblekv

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/lianadb/liana/kv/wait"
)

const (
	// syncMarksFile names the file that records the synced length and checksum of the WAL and the MANIFEST.
	syncMarksFile    = "SYNCED"
	syncMarksVersion = 1
	// syncMarksInterval is how often syncMarksFile is synced. A power loss can discard the updates
	// made to that file during the last interval.
	syncMarksInterval = time.Second
)

// recordFileKind identifies one of the two kinds of append-only files that Pebble writes.
type recordFileKind int

const (
	walFile recordFileKind = iota
	manifestFile
)

// parseRecordFile parses the base name of a WAL or MANIFEST.
func parseRecordFile(name string) (kind recordFileKind, number uint64, ok bool) {
	digits, ok := strings.CutSuffix(name, ".log")
	if !ok {
		kind = manifestFile
		digits, ok = strings.CutPrefix(name, "MANIFEST-")
	}
	number, err := strconv.ParseUint(digits, 10, 64)
	return kind, number, ok && err == nil
}

// syncMark states that the first Length bytes of a file were synced and have the given CRC-32C. The
// zero value means that no bytes are known to be synced.
type syncMark struct {
	FileNumber uint64
	Length     int64
	CRC        uint32
}

// syncMarks holds the latest synced length and checksum of the WAL and of the MANIFEST. The
// encoding is big-endian and fits in one sector: version [1] | 2 × (file number [8] | length [8] |
// CRC [4]) | CRC-32C [4].
type syncMarks [2]syncMark

func castagnoli() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

func (m syncMarks) appendTo(b []byte) []byte {
	start := len(b)
	b = append(b, syncMarksVersion)
	for _, mark := range m {
		b = binary.BigEndian.AppendUint64(b, mark.FileNumber)
		b = binary.BigEndian.AppendUint64(b, uint64(mark.Length))
		b = binary.BigEndian.AppendUint32(b, mark.CRC)
	}
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b[start:], castagnoli()))
}

var errInvalidSyncMarks = errors.New("invalid " + syncMarksFile + " file")

func readSyncMarks(fs vfs.FS, dir string) (m syncMarks, err error) {
	f, err := fs.Open(fs.PathJoin(dir, syncMarksFile))
	if err != nil {
		return m, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, int64(len(m.appendTo(nil)))))
	if err != nil {
		return m, err
	}
	if _, err := binary.Decode(b[min(1, len(b)):], binary.BigEndian, &m); err != nil ||
		string(m.appendTo(nil)) != string(b) {
		return syncMarks{}, errInvalidSyncMarks
	}
	return m, nil
}

func writeSyncMarks(fs vfs.FS, dir string, m syncMarks) error {
	f, err := fs.OpenReadWrite(fs.PathJoin(dir, syncMarksFile), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(m.appendTo(nil), 0)
	return errors.Join(err, f.Sync(), f.Close())
}

// markingFS is a file system that records the synced length and checksum of a WAL or MANIFEST, as a
// syncMark, after every sync. A mark is written only after the data is durable, so an outdated mark
// merely understates the synced length. Commits therefore do not wait for the mark to be synced,
// and do not fail if it cannot be written.
type markingFS struct {
	vfs.FS
	dir  string
	log  *slog.Logger
	stop chan struct{}
	done sync.WaitGroup

	mu    sync.Mutex
	marks syncMarks
	file  vfs.File // opened on first use, when Pebble has created and locked dir
	buf   []byte
	dirty bool
	err   error // result of the latest write
}

func newMarkingFS(base vfs.FS, dir string, marks syncMarks, log *slog.Logger) *markingFS {
	fs := &markingFS{FS: base, dir: dir, marks: marks, log: log, stop: make(chan struct{})}
	fs.done.Go(func() { wait.Every(fs.stop, syncMarksInterval, fs.sync) })
	return fs
}

func (fs *markingFS) Unwrap() vfs.FS { return fs.FS }

func (fs *markingFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, c)
	return fs.track(name, f, err)
}

func (fs *markingFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.ReuseForWrite(old, name, c)
	return fs.track(name, f, err)
}

func (fs *markingFS) track(name string, f vfs.File, err error) (vfs.File, error) {
	kind, number, ok := parseRecordFile(fs.PathBase(name))
	if err != nil {
		return f, err
	}
	if !ok {
		return f, nil
	}

	return &markedFile{File: f, fs: fs, kind: kind, written: syncMark{FileNumber: number}}, nil
}

func (fs *markingFS) record(kind recordFileKind, mark syncMark) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.marks[kind], fs.dirty = mark, true
	if fs.file == nil {
		f, err := fs.OpenReadWrite(fs.PathJoin(fs.dir, syncMarksFile), vfs.WriteCategoryUnspecified)
		if err != nil {
			fs.err = err
			return
		}
		fs.file = f
	}
	fs.buf = fs.marks.appendTo(fs.buf[:0])
	_, fs.err = fs.file.WriteAt(fs.buf, 0)
}

func (fs *markingFS) sync() {
	fs.mu.Lock()
	file := fs.file
	dirty := fs.dirty
	err := fs.err
	fs.dirty = false
	fs.mu.Unlock()
	if !dirty {
		return
	}
	if err == nil {
		err = file.SyncData()
	}
	if err != nil {
		fs.log.Warn("cannot record the synced WAL and MANIFEST lengths in the SYNCED file; "+
			"corruption of the latest writes may go undetected", "err", err)
	}
}

// close syncs and closes syncMarksFile. It must be called after Pebble's last write.
func (fs *markingFS) close() {
	close(fs.stop)
	fs.done.Wait()
	fs.sync()
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.file != nil {
		_ = fs.file.Close() // The file was just synced, so a Close error loses no data.
		fs.file = nil
	}
}

// markedFile is a WAL or MANIFEST file whose length and checksum are recorded after each sync.
// Pebble writes and syncs it from one goroutine at a time.
type markedFile struct {
	vfs.File
	fs      *markingFS
	kind    recordFileKind
	written syncMark
	failed  bool // a write or sync failed, so the content on disk is unknown
}

func (f *markedFile) Write(p []byte) (int, error) {
	f.written.CRC = crc32.Update(f.written.CRC, castagnoli(), p) // Update the CRC first, because Write may modify p.
	n, err := f.File.Write(p)
	f.written.Length += int64(n)
	f.failed = f.failed || err != nil
	return n, err
}

func (f *markedFile) Sync() error     { return f.synced(f.File.Sync()) }
func (f *markedFile) SyncData() error { return f.synced(f.File.SyncData()) }

func (f *markedFile) synced(err error) error {
	if f.failed = f.failed || err != nil; !f.failed {
		f.fs.record(f.kind, f.written)
	}
	return err
}
