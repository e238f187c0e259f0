package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/lianadb/liana/kv"
)

// IsDamage reports whether err means that a file is corrupt or lost, so that a retry cannot help.
func IsDamage(err error) bool {
	return errors.Is(err, kv.ErrCorruption) || errors.Is(err, fs.ErrNotExist)
}

// CheckContents returns an error unless storage holds a repository. In the modes Create and Append, it may also
// be empty. The location is the path or URL to show in errors.
//
// Any manifest, block or segment identifies a repository. No particular file or directory is required, because
// each of them can be lost. A lock is not enough, because other programs use the same name.
func CheckContents(ctx context.Context, storage Storage, location string, mode Mode) error {
	// The usual places come first, because the location may also hold files of its owner.
	for _, dir := range []string{"", ChangesDir, BlocksDir} {
		name, err := findFile(ctx, storage, dir, dir != "", isOwnFile)
		if err != nil || name != "" {
			return err
		}
	}
	if mode < Create {
		return fmt.Errorf("%s is not a backup location: it has no backups, blocks or archived changes", location)
	}

	unrelated, err := findFile(ctx, storage, "", true, func(name string) bool {
		return !isOwnFile(name) && !isLockName(name) // Another writer may have started meanwhile.
	})
	if err != nil {
		return err
	}
	if unrelated != "" {
		return fmt.Errorf("%s contains unrelated files, such as %q; use an empty location or one that has backups",
			location, unrelated)
	}
	return nil
}

// findFile returns the name of a file in dir that matches, or "" if there is none.
func findFile(
	ctx context.Context, storage Storage, dir string, recursive bool, matches func(name string) bool,
) (found string, err error) {
	err = storage.List(ctx, dir, recursive, func(name string, _ FileInfo) error {
		if !matches(name) {
			return nil
		}
		found = name
		return fs.SkipAll
	})
	if found != "" {
		return found, nil
	}
	return "", err
}

// isOwnFile reports whether name is that of a file of a repository other than a lock, or of a temporary file
// for one.
func isOwnFile(name string) bool {
	name = partialName.ReplaceAllString(name, "$1")
	_, isBlock := parseBlockName(name)
	_, isSegment := parseSegmentName(name)
	return isBlock || isSegment || isManifestName(name) || keysName.MatchString(name)
}

func isLockName(name string) bool {
	return name == LockName || strings.HasPrefix(name, LockName+".")
}
