package migrate

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"
)

// edgeRecord is one edge as one side has it.
type edgeRecord struct {
	edgeID
	// In microseconds; 0: the side does not know it.
	time int64
	// A hash of the properties; 0 where they are not compared.
	properties uint64
	// The order in which the side told it.
	order uint64
}

// edgeID names an edge; kind is the place of its type among those compared.
type edgeID struct{ typeIndex, src, dst uint64 }

func (a edgeID) compare(b edgeID) int {
	return cmp.Or(cmp.Compare(a.typeIndex, b.typeIndex), cmp.Compare(a.src, b.src), cmp.Compare(a.dst, b.dst))
}

func compareRecords(a, b edgeRecord) int {
	return cmp.Or(a.edgeID.compare(b.edgeID), cmp.Compare(a.order, b.order))
}

const (
	edgeRecordBytes = 48
	// recordsPerRun is how many facts are sorted in memory at once: 24 MB.
	recordsPerRun = 500_000
)

// edgeSorter sorts any number of facts in bounded memory: sorted runs go to files in a
// directory of their own and are merged when they are read.
type edgeSorter struct {
	dir     string
	records []edgeRecord
	files   []*os.File
	count   uint64
}

func (s *edgeSorter) add(f edgeRecord) error {
	f.order = s.count
	s.count++
	s.records = append(s.records, f)
	if len(s.records) < recordsPerRun {
		return nil
	}
	return s.spill()
}

// spill writes what is in memory as a sorted run.
func (s *edgeSorter) spill() error {
	slices.SortFunc(s.records, compareRecords)
	file, err := os.CreateTemp(s.dir, "run")
	if err != nil {
		return fmt.Errorf("sorting edges: %w", err)
	}
	s.files = append(s.files, file)
	w := bufio.NewWriterSize(file, 1<<16)
	var buf [edgeRecordBytes]byte
	for _, f := range s.records {
		for i, n := range []uint64{f.typeIndex, f.src, f.dst, uint64(f.time), f.properties, f.order} {
			binary.LittleEndian.PutUint64(buf[8*i:], n)
		}
		if _, err := w.Write(buf[:]); err != nil {
			return fmt.Errorf("sorting edges: %w", err)
		}
	}
	s.records = s.records[:0]
	if err := w.Flush(); err != nil {
		return fmt.Errorf("sorting edges: %w", err)
	}
	return nil
}

// close removes the files.
func (s *edgeSorter) close() {
	for _, file := range s.files {
		_ = file.Close() // nobody needs it any more
		_ = os.Remove(file.Name())
	}
}

// runMerger reads all facts of a sorter in their order, one an edge.
type runMerger struct {
	runs []sortedRun
	// Of several facts of one edge the last one counts, not the first.
	keepLast bool
}

type sortedRun struct {
	r    *bufio.Reader
	next edgeRecord
}

// sorted ends the adding and returns the facts in order.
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
	var buf [edgeRecordBytes]byte
	if _, err := io.ReadFull(r.r, buf[:]); err == io.EOF {
		return err
	} else if err != nil {
		return fmt.Errorf("sorting edges: %w", err)
	}
	n := func(i int) uint64 { return binary.LittleEndian.Uint64(buf[8*i:]) }
	r.next = edgeRecord{edgeID{n(0), n(1), n(2)}, int64(n(3)), n(4), n(5)}
	return nil
}

// next returns the fact of the next edge, or io.EOF.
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
