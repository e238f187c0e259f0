package replica

import (
	"errors"
	"slices"
	"testing"
)

func TestEntriesMergeOpenAndFailedReplicas(t *testing.T) {
	s := NewSet(Config{CacheBytes: 1 << 20, WriteBufferBytes: 1 << 20})
	corrupt := errors.New("corrupt")
	two, nine := &Replica{ID: 2}, &Replica{ID: 9}
	s.put(9, nine)
	s.put(2, two)
	for _, id := range []uint32{4095, 9, 0, 5} {
		s.setFailure(id, corrupt)
	}
	s.setFailure(0, nil)

	want := []entry{{2, two, nil}, {5, nil, corrupt}, {9, nine, nil}, {4095, nil, corrupt}}
	if got := s.entries(); !slices.Equal(got, want) {
		t.Errorf("got entries %v, want %v", got, want)
	}
	if err := s.CheckServing(); err == nil || err.Error() != "shard 5: corrupt" {
		t.Errorf("CheckServing = %v, want the failure of shard 5", err)
	}
}
