package extsort

import (
	"syscall"
	"testing"
)

func TestConsumeFreesDiskSpaceAsItReads(t *testing.T) {
	const n = 6000
	s := New(t.TempDir(), 4<<20)
	for i := range uint64(n) {
		if err := s.Add(Record{Key: Key{i * 7 % n}, Data: make([]byte, MaxData)}); err != nil {
			t.Fatal(err)
		}
	}
	var read uint64
	var stat syscall.Stat_t
	err := s.Consume(func(r *Record) error {
		if r.Key[0] != read {
			t.Fatalf("record %d has the key %v", read, r.Key)
		}
		read++
		return syscall.Fstat(int(s.file.f.Fd()), &stat)
	})
	if err != nil || read != n {
		t.Fatalf("got %d of %d records and error %v", read, n, err)
	}
	if used := stat.Blocks * 512; used > stat.Size/2 {
		t.Errorf("at the last record, the file still takes %d of %d bytes", used, stat.Size)
	}
}
