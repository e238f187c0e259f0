package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"github.com/lianadb/liana/kv"
)

// wrapError adds the directory path and a suggested remedy to err.
func wrapError(path string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("data directory %s: %w%s", path, err, remedy(err))
}

func remedy(err error) string {
	switch {
	case errors.Is(err, kv.ErrLocked):
		return "; stop that process, or choose another directory"
	case errors.Is(err, ErrFormat):
		return "; nothing was changed: use the version of Liana that wrote it (if that is a development build " +
			"from before release 0.1, `liana export` and `liana import` can copy its visible edges and counters)"
	case errors.Is(err, ErrNotDataDir):
		return "; choose a new or empty directory"
	case errors.Is(err, ErrNotExist):
		return "; specify a directory created by `lianad start`"
	case errors.Is(err, ErrShardCount):
		return "; omit the shards setting to use the existing number"
	case errors.Is(err, kv.ErrCorruption):
		return "; restore the " + identityFile + " file from a copy, because the data cannot be opened without it"
	case errors.Is(err, syscall.ENOTDIR):
		return "; the path is a file, choose a directory"
	case errors.Is(err, fs.ErrPermission):
		return "; grant this user read and write permission"
	}
	return ""
}
