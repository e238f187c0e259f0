// Package pebbletest provides file systems that simulate crashes, power cuts and faulty disks in
// tests of stores that use package pebblekv.
package pebbletest

import (
	"math/rand/v2"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// CrashFS is an in-memory file system for crash tests. It tracks which data has been synced.
type CrashFS struct {
	mem *vfs.MemFS
	// reuse prevents PowerLoss and ReuseForWrite from running concurrently. MemFS.ReuseForWrite
	// acquires the same read lock twice, and deadlocks if PowerLoss starts copying the file system
	// between the two acquisitions.
	reuse sync.RWMutex
}

// crashable is the vfs.FS of a CrashFS.
type crashable struct {
	vfs.FS
	owner *CrashFS
}

// ReuseForWrite implements vfs.FS.
func (c crashable) ReuseForWrite(old, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	c.owner.reuse.RLock()
	defer c.owner.reuse.RUnlock()
	return c.FS.ReuseForWrite(old, name, category)
}

// NewCrashFS returns an empty file system.
func NewCrashFS() *CrashFS { return &CrashFS{mem: vfs.NewCrashableMem()} }

// LoadCrashFS returns a file system whose directory dir is an unsynced copy of the operating system's
// directory source. If source does not exist, dir is empty.
func LoadCrashFS(source, dir string) (*CrashFS, error) {
	c := NewCrashFS()
	if err := c.mem.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	return c, copyTree(vfs.Default, source, c.mem, dir)
}

// Save copies the directory dir to the operating system's directory target.
func (c *CrashFS) Save(dir, target string) error { return copyTree(c.mem, dir, vfs.Default, target) }

// FS returns c as a value for pebblekv.Options.FS.
func (c *CrashFS) FS() vfs.FS { return crashable{c.mem, c} }

// PowerLoss returns a copy of c as a power loss could leave it. The copy has all synced data. Each
// unsynced block and directory entry survives with a probability of keepPercent (0 to 100). c is
// not affected.
func (c *CrashFS) PowerLoss(seed uint64, keepPercent int) *CrashFS {
	c.reuse.Lock()
	defer c.reuse.Unlock()
	return &CrashFS{mem: c.mem.CrashClone(vfs.CrashCloneCfg{
		UnsyncedDataPercent: keepPercent,
		RNG:                 rand.New(rand.NewPCG(seed, 0)),
	})}
}
