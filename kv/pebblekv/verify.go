package pebblekv

import (
	"bufio"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"math"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/lianadb/liana/kv"
)

// CorruptWALError reports that synced data in a store's newest write-ahead log is corrupt or
// missing. It is a kv.ErrCorruption. TruncateWAL makes the store usable without that data.
type CorruptWALError struct {
	Path   string
	Valid  int64 // length of the readable records at the start of the file, in bytes
	Synced int64 // length known to have been synced, in bytes
}

func (e *CorruptWALError) Error() string {
	return fmt.Sprintf("write-ahead log %s is corrupt or missing at offset %d, but at least %d bytes were synced",
		e.Path, e.Valid, e.Synced)
}

// Unwrap returns kv.ErrCorruption.
func (e *CorruptWALError) Unwrap() error { return kv.ErrCorruption }

// Verify checks the newest write-ahead log and the MANIFEST of the closed store in dir, as Open
// does, and changes nothing. It returns a *CorruptWALError, another kv.ErrCorruption, or an
// I/O error.
func Verify(dir string) error {
	_, err := verify(vfs.Default, dir, true, slog.New(slog.DiscardHandler))
	return err
}

// TruncateWAL truncates a corrupt write-ahead log at its first unreadable record. The batches from that
// point on are lost, even if they were synced. The caller must keep other processes from opening the store.
func TruncateWAL(e *CorruptWALError) error {
	f, err := os.OpenFile(e.Path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Truncate(e.Valid), f.Sync(), f.Close()); err != nil {
		return err
	}
	dir := filepath.Dir(e.Path)
	// If the SYNCED file is unreadable, it is rewritten with no synced lengths.
	marks, _ := readSyncMarks(vfs.Default, dir)
	marks[walFile] = syncMark{}
	return writeSyncMarks(vfs.Default, dir, marks)
}

// verify checks the MANIFEST and the newest WAL for corruption. Pebble would mistake a corrupt
// record in these two files for a torn write. verify returns the lengths and checksums recorded in
// the SYNCED file, except those that will no longer be valid once Pebble opens dir.
func verify(fs vfs.FS, dir string, readOnly bool, log *slog.Logger) (syncMarks, error) {
	if _, err := fs.Stat(dir); errors.Is(err, os.ErrNotExist) {
		return syncMarks{}, nil
	}

	lock, err := pebble.LockDirectory(dir, fs)
	if err != nil {
		return syncMarks{}, err
	}
	defer lock.Close()

	desc, err := pebble.Peek(dir, fs)
	if err != nil {
		return syncMarks{}, err
	}

	marks, err := readSyncMarks(fs, dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, errInvalidSyncMarks) {
		return marks, err
	}
	if err != nil && desc.Exists {
		log.Warn("the record of synced file lengths is missing or invalid; "+
			"corruption of the latest writes cannot be distinguished from a torn write", "err", err)
	}

	if _, current, _ := parseRecordFile(fs.PathBase(desc.ManifestFilename)); current != marks[manifestFile].FileNumber {
		marks[manifestFile] = syncMark{} // a crash interrupted the switch to a new MANIFEST
	}
	if desc.Exists {
		valid, intact, err := verifyRecords(fs, desc.ManifestFilename, marks[manifestFile], log)
		if err == nil && !intact {
			err = kv.Corruptionf("%s is corrupt at offset %d, but at least %d bytes were synced",
				desc.ManifestFilename, valid, marks[manifestFile].Length)
		}
		if err != nil {
			return marks, err
		}
	}

	if err := verifyNewestWAL(fs, dir, marks[walFile], log); err != nil {
		return marks, err
	}
	if readOnly {
		return marks, nil
	}

	marks[walFile] = syncMark{} // Pebble may delete this WAL before it creates the next one
	return marks, writeSyncMarks(fs, dir, marks)
}

// verifyNewestWAL checks the newest WAL against the synced length and checksum in mark. Pebble
// itself detects corruption in older ones.
func verifyNewestWAL(fs vfs.FS, dir string, mark syncMark, log *slog.Logger) error {
	names, err := fs.List(dir)
	if err != nil {
		return err
	}

	for _, name := range names {
		if kind, number, ok := parseRecordFile(name); ok && kind == walFile && number > mark.FileNumber {
			mark = syncMark{FileNumber: number}
		}
	}
	if mark.FileNumber == 0 {
		return nil
	}

	path := fs.PathJoin(dir, fmt.Sprintf("%06d.log", mark.FileNumber))
	valid, intact, err := verifyRecords(fs, path, mark, log)
	damaged := err == nil && !intact
	if errors.Is(err, os.ErrNotExist) || damaged {
		return &CorruptWALError{Path: path, Valid: valid, Synced: max(mark.Length, valid)}
	}
	return err
}

// verifyRecords returns the total length of a file's readable records and whether all synced data
// is intact. If the file ends in unreadable data that was never synced, verifyRecords only logs
// that, and Pebble later discards the data.
func verifyRecords(fs vfs.FS, path string, mark syncMark, log *slog.Logger) (valid int64, intact bool, err error) {
	f, err := fs.Open(path)
	if err != nil {
		return 0, false, err
	}
	defer f.Close()
	sum := crc32.New(castagnoli())
	n, err := io.Copy(sum, io.NewSectionReader(f, 0, mark.Length))
	if err != nil {
		return 0, false, err
	}
	intact = n == mark.Length && sum.Sum32() == mark.CRC

	valid, err = scanRecords(record.NewReader, f, mark.FileNumber)
	switch {
	case errors.Is(err, record.ErrInvalidChunk), errors.Is(err, record.ErrZeroedChunk):
		return valid, false, nil // A later WAL record shows that the unreadable one was synced.
	case errors.Is(err, io.EOF):
		return valid, intact, nil
	case !errors.Is(err, record.ErrUnexpectedEOF):
		return valid, false, err
	}
	tail, err := nonzeroLength(io.NewSectionReader(f, valid, math.MaxInt64-valid))
	if intact && tail > 0 {
		log.Warn("truncating the unsynced tail of a log (a torn write, or old content of a recycled file)",
			"file", path, "offset", valid, "bytes", tail)
	}
	return valid, intact, err
}

// scanRecords returns the offset after the last complete record and the error that ended the
// scan. It is generic because the type of Pebble's file numbers is internal.
func scanRecords[N ~uint64](open func(io.Reader, N) *record.Reader, r io.Reader, number uint64) (end int64, err error) {
	for records := open(r, N(number)); ; end = records.Offset() {
		next, err := records.Next()
		if err == nil {
			_, err = io.Copy(io.Discard, next)
		}
		if err != nil {
			return end, err
		}
	}
}

// nonzeroLength returns the length of r without trailing zeros, which are preallocated space.
func nonzeroLength(r io.Reader) (length int64, err error) {
	buffered := bufio.NewReaderSize(r, 64<<10)
	for n := int64(1); ; n++ {
		switch b, err := buffered.ReadByte(); {
		case err == io.EOF:
			return length, nil
		case err != nil:
			return 0, err
		case b != 0:
			length = n
		}
	}
}
