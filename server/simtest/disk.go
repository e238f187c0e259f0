package simtest

import (
	"errors"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
)

// disk is a process's private copy of a data directory. The Pebble stores, which are the subdirectories,
// are in memory. The node opens its other files directly, so they are in a temporary directory.
type disk struct {
	dataDir, workDir string // empty for a node without a data directory
	stores           *pebbletest.CrashFS
	hook             atomic.Pointer[func(path string)]
}

func loadDisk(dataDir, tempDir string) (*disk, error) {
	if dataDir == "" {
		return &disk{stores: pebbletest.NewCrashFS()}, nil
	}

	workDir, err := os.MkdirTemp(tempDir, "process-")
	if err != nil {
		return nil, err
	}
	stores, err := pebbletest.LoadCrashFS(dataDir, workDir)
	if err != nil {
		return nil, err
	}

	files, err := readFiles(dataDir)
	if err != nil {
		return nil, err
	}
	for name := range files {
		if err := stores.FS().Remove(filepath.Join(workDir, name)); err != nil {
			return nil, err
		}
	}

	synced := stores.PowerLoss(0, 100)
	return &disk{dataDir: dataDir, workDir: workDir, stores: synced}, writeFiles(workDir, files)
}

func (d *disk) fs() pebblekv.FS {
	return pebbletest.WithHook(d.stores.FS(), func(path string) error {
		if hook := d.hook.Load(); hook != nil {
			(*hook)(path)
		}
		return nil
	})
}

// save replaces the data directory with the disk's current contents. The node may still be writing, so
// save tries again until the other files have not changed while the stores were copied.
func (d *disk) save(keepPercent int) error {
	if d.dataDir == "" {
		return nil
	}
	for {
		before, err := readFiles(d.workDir)
		if err != nil {
			return err
		}
		stores := d.stores.PowerLoss(rand.Uint64(), keepPercent)
		after, err := readFiles(d.workDir)
		if err != nil {
			return err
		}
		if maps.Equal(before, after) {
			return errors.Join(os.RemoveAll(d.dataDir), stores.Save(d.workDir, d.dataDir), writeFiles(d.dataDir, after))
		}
	}
}

func (d *disk) release() error { return os.RemoveAll(d.workDir) }

// readFiles returns the contents of the regular files in dir, which need not exist.
func readFiles(dir string) (map[string]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	files := map[string]string{}
	for _, e := range entries {
		if e.IsDir() {
			continue
		}

		b, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if errors.Is(err, fs.ErrNotExist) { // The file has just been renamed.
			return readFiles(dir)
		}
		if err != nil {
			return nil, err
		}
		files[e.Name()] = string(b)
	}

	return files, nil
}

func writeFiles(dir string, files map[string]string) error {
	for name, contents := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(contents), 0o600); err != nil {
			return err
		}
	}
	return nil
}
