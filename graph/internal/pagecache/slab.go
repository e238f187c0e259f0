package pagecache

// A slab gives values an index, so that a record without pointers can refer to them. The zero value is empty.
type slab[T any] struct {
	values []T
	free   []uint32 // unused indexes
}

// add stores a value, and returns its index.
func (s *slab[T]) add(value T) uint32 {
	n := len(s.free)
	if n == 0 {
		s.values = append(s.values, value)
		return uint32(len(s.values) - 1)
	}

	i := s.free[n-1]
	s.free = s.free[:n-1]
	s.values[i] = value
	return i
}

// remove frees an index, and returns its value.
func (s *slab[T]) remove(i uint32) (value T) {
	value, s.values[i] = s.values[i], value
	s.free = append(s.free, i)
	return value
}
