//go:build race || msan || asan

package rawio

import "syscall"

// The ordinary calls tell the sanitizers which memory the kernel has written, and that a read follows the write of its
// data. Without that, the race detector would report races between a client and a server in one process.

func read(fd int, b []byte) (int, error) { return syscall.Read(fd, b) }

func write(fd int, b []byte) (int, error) { return syscall.Write(fd, b) }
