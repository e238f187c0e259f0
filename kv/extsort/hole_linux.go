package extsort

import (
	"os"
	"syscall"
)

// punchHole frees the disk space of a range of f. If the file system cannot do that, the space is
// freed when the file is closed.
func punchHole(f *os.File, offset, length int64) {
	const keepSize, punch = 1, 2 // FALLOC_FL_KEEP_SIZE and FALLOC_FL_PUNCH_HOLE
	_ = syscall.Fallocate(int(f.Fd()), keepSize|punch, offset, length)
}
