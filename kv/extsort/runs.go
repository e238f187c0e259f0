package extsort

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
)

// A record in a run starts with a byte of flags. Bits 0 to 2 are set for the key words that differ
// from the previous record, and only those words are stored. Integers are little-endian.
//
//	flags [1] | changed key words [8 each] | value [8], if flagged | length [2] and data, if flagged
const (
	flagValue = 1 << 3
	flagData  = 1 << 4

	maxRecordBytes = 1 + 4*8 + 2 + MaxData
	maxIOBytes     = 128 << 10
	holeBytes      = 512 << 10 // least amount of disk space that Consume frees at once
)

var errCorrupt = errors.New("the temporary sort file is corrupt")

// runFile is a temporary file of sorted runs. It is created when the first run is appended.
type runFile struct {
	dir  string
	f    *os.File
	runs []run
}

// run describes one sorted sequence of records in the file. It starts where the previous run ends.
type run struct {
	end      int64
	checksum uint32
}

func (rf *runFile) close() {
	if rf.f != nil {
		_ = rf.f.Close() // The content is no longer needed.
		rf.f = nil
		rf.runs = nil
	}
}

func (rf *runFile) appendRun(b *buffer) (err error) {
	if rf.f == nil {
		if rf.f, err = os.CreateTemp(rf.dir, "liana-sort-"); err == nil {
			err = os.Remove(rf.f.Name())
		}
		if err != nil {
			return fmt.Errorf("creating a temporary sort file: %w", err)
		}
	}

	sum := crc32.NewIEEE()
	w := bufio.NewWriterSize(io.MultiWriter(rf.f, sum), maxIOBytes)
	var previous Key
	_ = b.each(func(r *Record) error { // Flush returns the same error.
		_, err := w.Write(appendRecord(w.AvailableBuffer(), r, &previous))
		return err
	})
	if err := w.Flush(); err != nil {
		return fmt.Errorf("writing a temporary sort file: %w", err)
	}

	end, err := rf.f.Seek(0, io.SeekCurrent)
	rf.runs = append(rf.runs, run{end, sum.Sum32()})
	return err
}

// appendRecord encodes r into the empty slice b and updates the previous key.
func appendRecord(b []byte, r *Record, previous *Key) []byte {
	b = append(b, 0)
	for i := range r.Key {
		if word := r.Key[i]; word != previous[i] {
			b[0] |= 1 << i
			b = binary.LittleEndian.AppendUint64(b, word)
			previous[i] = word
		}
	}
	if r.Value != 0 {
		b[0] |= flagValue
		b = binary.LittleEndian.AppendUint64(b, r.Value)
	}
	if len(r.Data) > 0 {
		b[0] |= flagData
		b = append(binary.LittleEndian.AppendUint16(b, uint16(len(r.Data))), r.Data...)
	}
	return b
}

// runReader iterates over the records of one run.
type runReader struct {
	record Record
	done   bool

	f        *os.File
	run      run
	offset   int64
	consume  bool
	freed    int64 // offset up to which the disk space has been freed
	checksum uint32
	buf      []byte
	pos, end int
}

func (r *runReader) fill() error {
	kept := copy(r.buf, r.buf[r.pos:r.end])
	r.pos = 0
	r.end = int(min(int64(len(r.buf)), int64(kept)+r.run.end-r.offset))
	n, err := r.f.ReadAt(r.buf[kept:r.end], r.offset)
	if err != nil {
		return fmt.Errorf("reading a temporary sort file: %w", err)
	}

	r.offset += int64(n)
	if r.consume && r.offset-r.freed >= holeBytes {
		end := r.offset &^ (4096 - 1) // Only whole blocks can be freed.
		punchHole(r.f, r.freed, end-r.freed)
		r.freed = end
	}

	r.checksum = crc32.Update(r.checksum, crc32.IEEETable, r.buf[kept:r.end])
	if r.offset == r.run.end && r.checksum != r.run.checksum {
		return errCorrupt
	}
	return nil
}

func (r *runReader) next() error {
	if r.end-r.pos < maxRecordBytes && r.offset < r.run.end {
		if err := r.fill(); err != nil {
			return err
		}
	}
	if r.done = r.pos >= r.end; r.done {
		return nil
	}

	flags := r.buf[r.pos]
	b := r.buf[r.pos+1:]
	for i := range r.record.Key {
		if flags&(1<<i) != 0 {
			r.record.Key[i], b = binary.LittleEndian.Uint64(b), b[8:]
		}
	}

	r.record.Value = 0
	r.record.Data = nil
	if flags&flagValue != 0 {
		r.record.Value = binary.LittleEndian.Uint64(b)
		b = b[8:]
	}
	if flags&flagData != 0 {
		n := binary.LittleEndian.Uint16(b)
		if n > MaxData {
			return errCorrupt
		}
		r.record.Data = b[2 : 2+n]
		b = b[2+n:]
	}

	r.pos = len(r.buf) - len(b)
	return nil
}

// merge calls fn with the records of all runs in order. The runs share bufferBytes for reading.
func (rf *runFile) merge(bufferBytes int, consume bool, fn func(*Record) error) error {
	n := len(rf.runs)
	readers := make([]runReader, n)
	tree := newLoserTree(n)
	size := min(max(bufferBytes/n, 3*maxRecordBytes), maxIOBytes)

	var offset int64
	for i, run := range rf.runs {
		r := &readers[i]
		*r = runReader{f: rf.f, run: run, offset: offset, consume: consume, freed: offset, buf: make([]byte, size)}
		if err := r.next(); err != nil {
			return err
		}
		tree.set(i, r)
		offset = run.end
	}

	for i := tree.build(1); !readers[i].done; i = tree.replay(i) {
		r := &readers[i]
		if err := fn(&r.record); err != nil {
			return err
		}
		if err := r.next(); err != nil {
			return err
		}
		tree.set(i, r)
	}

	return nil
}
