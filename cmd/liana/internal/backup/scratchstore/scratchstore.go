// Package scratchstore provides temporary stores for the rows of a backup.
//
// A store is as large as the data of a cluster, so the stores of killed processes would soon fill a disk. The
// owner of a store holds a lock in its directory, and Create removes the directories whose lock is free.
package scratchstore

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/pebblekv"
)

const (
	dirPattern = "liana-scratch-*"
	lockName   = "LOCK"
	// rowsName is created after the lock is taken, so a directory without it may be about to get an owner.
	rowsName = "rows"
)

// A Store is a key-value store that is deleted when it is closed.
type Store struct {
	kv.Store
	dir  string
	lock *datadir.Lock
}

// Create creates an empty store in a new subdirectory of parent. The store uses little memory unless
// forReplay is set. A replay writes random keys, so small memtables would multiply the work of compactions.
func Create(parent string, forReplay bool) (*Store, error) {
	removeAbandoned(parent)

	dir, err := os.MkdirTemp(parent, dirPattern)
	if err != nil {
		return nil, err
	}
	lock, err := datadir.Acquire(filepath.Join(dir, lockName))
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}

	opts := pebblekv.Options{Merger: graph.Merger(), CacheBytes: 16 << 20, MemTableBytes: 8 << 20}
	if forReplay {
		opts.MemTableBytes = 64 << 20
	}
	rows, err := pebblekv.Open(filepath.Join(dir, rowsName), opts)
	if err != nil {
		return nil, errors.Join(err, remove(dir, lock))
	}
	return &Store{Store: rows, dir: dir, lock: lock}, nil
}

// Close closes the store and deletes its files.
func (s *Store) Close() error {
	return errors.Join(s.Store.Close(), remove(s.dir, s.lock))
}

// remove releases the lock first, because NFS cannot remove a directory that has an open file.
func remove(dir string, lock *datadir.Lock) error {
	return errors.Join(os.RemoveAll(filepath.Join(dir, rowsName)), lock.Release(), os.RemoveAll(dir))
}

// removeAbandoned ignores errors, because a shared directory may hold the stores of other users.
func removeAbandoned(parent string) {
	stores, _ := fs.Glob(os.DirFS(parent), dirPattern+"/"+rowsName)
	for _, rows := range stores {
		dir := filepath.Join(parent, filepath.Dir(rows))
		if !isPrivate(dir) {
			continue
		}
		lock, err := datadir.Acquire(filepath.Join(dir, lockName))
		if err == nil {
			_ = remove(dir, lock)
		}
	}
}

// isPrivate reports whether only this user can change dir. Another user could otherwise plant a symbolic link.
func isPrivate(dir string) bool {
	info, err := os.Lstat(dir)
	if err != nil || !info.IsDir() || info.Mode().Perm() != 0o700 {
		return false
	}
	return int(info.Sys().(*syscall.Stat_t).Uid) == os.Getuid()
}
