package migrate

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
)

// edgeRecord is the form in which edges are sorted and compared.
type edgeRecord struct {
	edgeID
	// time is in microseconds, or 0 if it is unknown.
	time int64
	// properties is a hash of the properties, or 0 if they are not compared.
	properties uint64
	// order is the input sequence number. It breaks ties between duplicates.
	order uint64
}

// edgeID identifies an edge. typeIndex is an index into verifier.types.
type edgeID struct {
	typeIndex int
	src, dst  string // see cli.CanonicalID
}

func (a edgeID) compare(b edgeID) int {
	return cmp.Or(cmp.Compare(a.typeIndex, b.typeIndex), compareIDs(a.src, b.src), compareIDs(a.dst, b.dst))
}

// compareIDs orders shorter IDs first, which is the numeric order for integer IDs.
func compareIDs(a, b string) int {
	if len(a) != len(b) {
		return len(a) - len(b)
	}
	return strings.Compare(a, b)
}

func compareRecords(a, b edgeRecord) int {
	return cmp.Or(a.edgeID.compare(b.edgeID), cmp.Compare(a.order, b.order))
}

const (
	// recordHeaderBytes is the size of a record's header in a temporary sort file. The fields and
	// their sizes are time [8], properties [8], order [8], typeIndex [4], len(src) [2] and len(dst)
	// [2]. The two IDs follow.
	recordHeaderBytes = 32
	// runBytes limits the total encoded size of the records that are sorted in memory at once.
	runBytes = 24 << 20
)

func (f edgeRecord) appendTo(b []byte) []byte {
	le := binary.LittleEndian
	b = le.AppendUint64(b, uint64(f.time))
	b = le.AppendUint64(b, f.properties)
	b = le.AppendUint64(b, f.order)
	b = le.AppendUint32(b, uint32(f.typeIndex))
	b = le.AppendUint16(b, uint16(len(f.src)))
	b = le.AppendUint16(b, uint16(len(f.dst)))
	return append(append(b, f.src...), f.dst...)
}

// edgeSorter is an external merge sort. It writes sorted runs to files in dir.
type edgeSorter struct {
	dir     string
	records []edgeRecord
	bytes   int // encoded size of records
	files   []*os.File
	count   uint64
}

func (s *edgeSorter) add(f edgeRecord) error {
	f.order = s.count
	s.count++
	s.records = append(s.records, f)
	if s.bytes += recordHeaderBytes + len(f.src) + len(f.dst); s.bytes < runBytes {
		return nil
	}
	return s.spill()
}

// spill writes the buffered records to a file as a sorted run.
func (s *edgeSorter) spill() error {
	slices.SortFunc(s.records, compareRecords)
	file, err := os.CreateTemp(s.dir, "run")
	if err != nil {
		return fmt.Errorf("sorting edges: %w", err)
	}
	s.files = append(s.files, file)
	w := bufio.NewWriterSize(file, 1<<16)
	for _, f := range s.records {
		if _, err := w.Write(f.appendTo(w.AvailableBuffer())); err != nil {
			return fmt.Errorf("sorting edges: %w", err)
		}
	}
	s.records, s.bytes = s.records[:0], 0
	if err := w.Flush(); err != nil {
		return fmt.Errorf("sorting edges: %w", err)
	}
	return nil
}

// close closes and removes the temporary files that hold the sorted runs.
func (s *edgeSorter) close() {
	for _, file := range s.files {
		_ = file.Close()
		_ = os.Remove(file.Name())
	}
}

// runMerger merges sorted runs and returns one record per edge.
type runMerger struct {
	runs []sortedRun
	// keepLast selects the last duplicate of an edge instead of the first.
	keepLast bool
}

type sortedRun struct {
	r    *bufio.Reader
	next edgeRecord
}

// sorted returns the records in order. No more records may be added.
func (s *edgeSorter) sorted(last bool) (*runMerger, error) {
	if err := s.spill(); err != nil {
		return nil, err
	}
	s.records = nil
	m := &runMerger{keepLast: last}
	for _, file := range s.files {
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return nil, fmt.Errorf("sorting edges: %w", err)
		}
		run := sortedRun{r: bufio.NewReaderSize(file, 1<<15)}
		if err := run.read(); err == nil {
			m.runs = append(m.runs, run)
		} else if err != io.EOF {
			return nil, err
		}
	}
	return m, nil
}

func (r *sortedRun) read() error {
	var buf [recordHeaderBytes]byte
	if _, err := io.ReadFull(r.r, buf[:]); err == io.EOF {
		return err
	} else if err != nil {
		return fmt.Errorf("sorting edges: %w", err)
	}
	le := binary.LittleEndian
	srcLen, dstLen := int(le.Uint16(buf[28:])), int(le.Uint16(buf[30:]))
	ids := make([]byte, srcLen+dstLen)
	if _, err := io.ReadFull(r.r, ids); err != nil {
		return fmt.Errorf("sorting edges: incomplete record in a temporary file: %v", err) // A wrapped io.EOF would end the merge.
	}
	r.next = edgeRecord{edgeID{int(le.Uint32(buf[24:])), string(ids[:srcLen]), string(ids[srcLen:])},
		int64(le.Uint64(buf[0:])), le.Uint64(buf[8:]), le.Uint64(buf[16:])}
	return nil
}

// next returns the record of the next edge, or io.EOF.
func (m *runMerger) next() (edgeRecord, error) {
	out, err := m.pop()
	for err == nil && len(m.runs) > 0 && m.minRun().next.edgeID == out.edgeID {
		var duplicate edgeRecord
		if duplicate, err = m.pop(); m.keepLast {
			out = duplicate
		}
	}
	return out, err
}

func (m *runMerger) minRun() *sortedRun {
	smallest := &m.runs[0]
	for i := range m.runs[1:] {
		if run := &m.runs[i+1]; compareRecords(run.next, smallest.next) < 0 {
			smallest = run
		}
	}
	return smallest
}

func (m *runMerger) pop() (edgeRecord, error) {
	if len(m.runs) == 0 {
		return edgeRecord{}, io.EOF
	}
	run := m.minRun()
	out := run.next
	err := run.read()
	if err == io.EOF {
		*run = m.runs[len(m.runs)-1]
		m.runs = m.runs[:len(m.runs)-1]
		err = nil
	}
	return out, err
}
