package memory

import (
	"os"
	"slices"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Collapsing a region that has a gap would make the process larger than the runtime believes.
func TestOnlyFullRegionsAreCollapsed(t *testing.T) {
	if os.Getpagesize() != pageBytes {
		t.Skip("huge pages are used only with pages of 4 KiB")
	}

	const regions = 4
	mapping, err := unix.Mmap(-1, 0, (regions+1)*hugePageBytes, unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Munmap(mapping) })
	_ = unix.Madvise(mapping, unix.MADV_NOHUGEPAGE) // This fails only if the kernel has no huge pages anyway.

	padding := -uintptr(unsafe.Pointer(&mapping[0])) % hugePageBytes
	heap := mapping[padding:][:regions*hugePageBytes]
	first := uintptr(unsafe.Pointer(&heap[0]))

	// Region 3 is never used, and region 1 returns its last page.
	for i := 0; i < 3*hugePageBytes; i += pageBytes {
		heap[i] = 1
	}
	gap := heap[2*hugePageBytes-pageBytes:][:pageBytes]
	if err := unix.Madvise(gap, unix.MADV_DONTNEED); err != nil {
		t.Fatal(err)
	}

	c := newCollapser(first + 2*hugePageBytes + 1)
	if c.first > first || c.first%hugePageBytes != 0 {
		t.Fatalf("the range starts at %#x, want an aligned address up to %#x", c.first, first)
	}

	// A pass ends with the mapping, or continues in a neighboring one.
	c.first, c.next = first, first
	wantPass := func(now time.Time, want ...uintptr) {
		t.Helper()
		var got []uintptr
		c.collapse = func(region uintptr) {
			if n := (region - first) / hugePageBytes; n < regions {
				got = append(got, n)
			}
		}

		for c.step(now); c.next != first; {
			c.step(now)
		}
		if !slices.Equal(got, want) {
			t.Errorf("collapsed the regions %v, want %v", got, want)
		}
	}

	start := time.Unix(1_000_000, 0)
	wantPass(start, 0, 2)
	wantPass(start.Add(time.Second))

	gap[0] = 1
	wantPass(start.Add(2*time.Second), 1)
	wantPass(start.Add(retryInterval), 0, 2)
}
