package datadir

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/lianadb/liana/kv"
)

// Lock is a file lock (flock), which the kernel releases when the process exits. The
// holder writes its process ID to the file for use in error messages.
type Lock struct {
	file *os.File
}

// Acquire takes an exclusive lock on the file at path, creating the file if necessary. It
// returns kv.ErrLocked without waiting if the lock is unavailable.
func Acquire(path string) (*Lock, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}

	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		defer f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, fmt.Errorf("%w%s", kv.ErrLocked, describeHolder(f))
		}
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}

	// Ignore write errors. The process ID is only informational, and a full disk must not prevent startup.
	l := &Lock{file: f}
	_ = l.setContent(strconv.Itoa(os.Getpid()) + "\n")
	return l, nil
}

func (l *Lock) setContent(text string) error {
	if err := l.file.Truncate(0); err != nil {
		return err
	}
	_, err := l.file.WriteAt([]byte(text), 0)
	return err
}

// Release releases the lock. It keeps the file, because deleting it would let two processes lock
// different files with the same name.
func (l *Lock) Release() error {
	_ = l.setContent("") // The process ID is only informational.
	// Unlock explicitly. Close releases a flock only when all copies of the descriptor are closed, and
	// a child process holds a copy between fork and exec.
	return errors.Join(syscall.Flock(int(l.file.Fd()), syscall.LOCK_UN), l.file.Close())
}

// describeHolder returns " (process 123)" if f contains the ID of a running process, and ""
// otherwise.
func describeHolder(f *os.File) string {
	b, err := io.ReadAll(io.LimitReader(f, 32))
	if err != nil {
		return ""
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil || pid <= 0 {
		return ""
	}
	if err := syscall.Kill(pid, 0); err != nil && !errors.Is(err, syscall.EPERM) {
		return ""
	}
	return fmt.Sprintf(" (process %d)", pid)
}
