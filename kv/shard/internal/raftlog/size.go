package raftlog

import "sort"

// sizeStep is the granularity of size estimates, in bytes.
const sizeStep = 256 << 10

// sizeEstimate tracks the approximate size of a log by recording an offset every sizeStep bytes.
type sizeEstimate struct {
	end   int64 // bytes ever added
	start int64 // bytes truncated from the front
	marks []sizeMark
}

// sizeMark records the byte offset at which an entry ends.
type sizeMark struct {
	index uint64
	end   int64
}

// add records that entries up to index were appended, and returns the change in the log's size.
func (s *sizeEstimate) add(index uint64, bytes int64) int64 {
	s.end += bytes
	last := s.start
	if n := len(s.marks); n > 0 {
		last = s.marks[n-1].end
	}
	if s.end-last >= sizeStep {
		s.mark(index)
	}
	return bytes
}

func (s *sizeEstimate) mark(index uint64) { s.marks = append(s.marks, sizeMark{index, s.end}) }

// dropTo removes the entries up to index and returns the change in size.
func (s *sizeEstimate) dropTo(index uint64) int64 {
	before := s.start
	n := 0
	for n < len(s.marks) && s.marks[n].index <= index {
		s.start = s.marks[n].end
		n++
	}
	s.marks = s.marks[n:]
	return before - s.start
}

// dropMarks forgets the byte offsets of the entries after index, which Raft is replacing. The size
// estimate still includes those entries until the next truncation, but the error is small.
func (s *sizeEstimate) dropMarks(index uint64) {
	for n := len(s.marks); n > 0 && s.marks[n-1].index > index; n-- {
		s.marks = s.marks[:n-1]
	}
}

func (s *sizeEstimate) dropAll() int64 {
	change := s.start - s.end
	*s = sizeEstimate{}
	return change
}

// tailStart returns the index from which the entries up to end take about the given number of bytes. It returns 0
// if all entries up to end take no more.
func (s *sizeEstimate) tailStart(end uint64, bytes int64) uint64 {
	marks := s.marks
	offset := s.end
	switch next := sort.Search(len(marks), func(i int) bool { return marks[i].index > end }); {
	case next == 0:
		return 0
	case next < len(marks):
		offset = marks[next-1].end
	}
	if offset-s.start <= bytes {
		return 0
	}

	i := sort.Search(len(marks)-1, func(i int) bool { return offset-marks[i].end <= bytes })
	return marks[i].index + 1
}
