package commands

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"
)

// fact is one edge as one side has it.
type fact struct {
	edgeID
	// In microseconds; 0: the side does not know it.
	time int64
	// A hash of the properties; 0 where they are not compared.
	properties uint64
	// The order in which the side told it.
	order uint64
}

// edgeID names an edge; kind is the place of its type among those compared.
type edgeID struct{ kind, src, dst uint64 }

func (a edgeID) compare(b edgeID) int {
	return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.src, b.src), cmp.Compare(a.dst, b.dst))
}

func compareFacts(a, b fact) int {
	return cmp.Or(a.edgeID.compare(b.edgeID), cmp.Compare(a.order, b.order))
}

const (
	factBytes = 48
	// runFacts is how many facts are sorted in memory at once: 24 MB.
	runFacts = 500_000
)

// factSorter sorts any number of facts in bounded memory: sorted runs go to files in a
// directory of their own and are merged when they are read.
type factSorter struct {
	dir   string
	facts []fact
	files []*os.File
	count uint64
}

func (s *factSorter) add(f fact) error {
	f.order = s.count
	s.count++
	s.facts = append(s.facts, f)
	if len(s.facts) < runFacts {
		return nil
	}
	return s.spill()
}

// spill writes what is in memory as a sorted run.
func (s *factSorter) spill() error {
	slices.SortFunc(s.facts, compareFacts)
	file, err := os.CreateTemp(s.dir, "run")
	if err != nil {
		return fmt.Errorf("sorting edges: %w", err)
	}
	s.files = append(s.files, file)
	w := bufio.NewWriterSize(file, 1<<16)
	var buf [factBytes]byte
	for _, f := range s.facts {
		for i, n := range []uint64{f.kind, f.src, f.dst, uint64(f.time), f.properties, f.order} {
			binary.LittleEndian.PutUint64(buf[8*i:], n)
		}
		if _, err := w.Write(buf[:]); err != nil {
			return fmt.Errorf("sorting edges: %w", err)
		}
	}
	s.facts = s.facts[:0]
	if err := w.Flush(); err != nil {
		return fmt.Errorf("sorting edges: %w", err)
	}
	return nil
}

// close removes the files.
func (s *factSorter) close() {
	for _, file := range s.files {
		_ = file.Close() // nobody needs it any more
		_ = os.Remove(file.Name())
	}
}

// factMerger reads all facts of a sorter in their order, one an edge.
type factMerger struct {
	runs []factRun
	// Of several facts of one edge the last one counts, not the first.
	last bool
}

type factRun struct {
	r    *bufio.Reader
	next fact
}

// sorted ends the adding and returns the facts in order.
func (s *factSorter) sorted(last bool) (*factMerger, error) {
	if err := s.spill(); err != nil {
		return nil, err
	}
	s.facts = nil
	m := &factMerger{last: last}
	for _, file := range s.files {
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return nil, fmt.Errorf("sorting edges: %w", err)
		}
		run := factRun{r: bufio.NewReaderSize(file, 1<<15)}
		if err := run.read(); err == nil {
			m.runs = append(m.runs, run)
		} else if err != io.EOF {
			return nil, err
		}
	}
	return m, nil
}

func (r *factRun) read() error {
	var buf [factBytes]byte
	if _, err := io.ReadFull(r.r, buf[:]); err == io.EOF {
		return err
	} else if err != nil {
		return fmt.Errorf("sorting edges: %w", err)
	}
	n := func(i int) uint64 { return binary.LittleEndian.Uint64(buf[8*i:]) }
	r.next = fact{edgeID{n(0), n(1), n(2)}, int64(n(3)), n(4), n(5)}
	return nil
}

// next returns the fact of the next edge, or io.EOF.
func (m *factMerger) next() (fact, error) {
	out, err := m.pop()
	for err == nil && len(m.runs) > 0 && m.least().next.edgeID == out.edgeID {
		var again fact
		if again, err = m.pop(); m.last {
			out = again
		}
	}
	return out, err
}

func (m *factMerger) least() *factRun {
	least := &m.runs[0]
	for i := range m.runs[1:] {
		if run := &m.runs[i+1]; compareFacts(run.next, least.next) < 0 {
			least = run
		}
	}
	return least
}

func (m *factMerger) pop() (fact, error) {
	if len(m.runs) == 0 {
		return fact{}, io.EOF
	}
	run := m.least()
	out := run.next
	err := run.read()
	if err == io.EOF {
		*run = m.runs[len(m.runs)-1]
		m.runs = m.runs[:len(m.runs)-1]
		err = nil
	}
	return out, err
}
