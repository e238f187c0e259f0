package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// WriteFileAtomic calls fill to write a temporary file, syncs it and renames it to name. Readers
// never see a partial file, and an existing file is kept if fill fails. It follows a symbolic link to an
// existing file, and refuses to replace anything but a regular file.
func WriteFileAtomic(name string, mode os.FileMode, fill func(w io.Writer) error) (err error) {
	if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("writing %s: it is not a regular file, and would be replaced; choose another path", name)
	}
	if target, err := filepath.EvalSymlinks(name); err == nil {
		name = target
	}

	f, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+".*.tmp")
	if err != nil {
		return fmt.Errorf("writing %s: %w", name, err)
	}
	defer func() {
		if err != nil {
			_ = f.Close()
			_ = os.Remove(f.Name())
		}
	}()

	if err := fill(f); err != nil {
		return err
	}
	if err := errors.Join(f.Chmod(mode), f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("writing %s: %w", name, err)
	}

	if err := os.Rename(f.Name(), name); err != nil {
		return fmt.Errorf("writing %s: %w", name, err)
	}

	// The new name survives a power loss only after the directory is synced.
	dir, err := os.Open(filepath.Dir(name))
	if err == nil {
		err = errors.Join(dir.Sync(), dir.Close())
	}
	if err != nil {
		return fmt.Errorf("writing %s: %w", name, err)
	}
	return nil
}

// ReplaceFile is like WriteFileAtomic, but takes the contents of the file.
func ReplaceFile(name string, data []byte, mode os.FileMode) error {
	return WriteFileAtomic(name, mode, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}
