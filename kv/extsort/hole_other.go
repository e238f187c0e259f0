//go:build !linux

package extsort

import "os"

// punchHole does nothing, so the disk space is freed only when the file is closed.
func punchHole(*os.File, int64, int64) {}
