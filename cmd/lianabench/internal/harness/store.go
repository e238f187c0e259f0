package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
)

// Dataset is initial data that is large enough for a bulk load.
type Dataset struct {
	target.Data
	Name string // differs between data sets with different contents
	Size int    // number of likes
}

// StartLoaded starts the named system with the given data. A system with one Liana storage node gets
// a clone of a prepared data directory. If share is true, the clone shares the immutable files, and
// therefore their pages in the file cache, with other such clones.
func (h *Harness) StartLoaded(ctx context.Context, name string, d Dataset, share bool) (*System, error) {
	kind, _, _ := strings.Cut(name, "+")
	single := []string{"liana", "liana-unary", "liana-gateway", "liana-cached"}
	if h.Config.Liana.Addr != "" || !slices.Contains(single, kind) {
		s, err := h.Start(ctx, name)
		if err != nil {
			return nil, err
		}
		_, err = h.Load(ctx, s, d)
		return s, err
	}
	store, err := h.preparedStore(ctx, d)
	if err != nil {
		return nil, err
	}
	dir, err := h.NewDir(name)
	if err != nil {
		return nil, err
	}
	h.Progress.Logf("cloning %s for %s", store, name)
	if err := clone(store, filepath.Join(dir, "data"), share); err != nil {
		return nil, fmt.Errorf("clone the prepared store (--store-dir and --work-dir need one file system): %w", err)
	}
	s, err := h.startIn(ctx, name, dir)
	if err != nil {
		return nil, fmt.Errorf("%w; if another version of lianad wrote %s, delete it", err, store)
	}
	measure.WaitIdle(s.PIDs(), loadIdleTimeout)
	return s, nil
}

// loadIdleTimeout limits the wait for the background work that follows a bulk load or a restart.
const loadIdleTimeout = 10 * time.Minute

// Load fills the empty system s, and waits for its background work. It returns the time until the
// data was durable and readable.
func (h *Harness) Load(ctx context.Context, s *System, d Dataset) (time.Duration, error) {
	var sent atomic.Int64
	defer h.Progress.Track("loading "+s.Name(), &sent, int64(d.Size))()
	likes, start := d.Likes, time.Now()
	d.Likes = func(emit func(workload.Edge) error) error {
		return likes(func(e workload.Edge) error {
			sent.Add(1)
			return emit(e)
		})
	}
	err := s.Server.(target.Loader).Load(ctx, d.Data)
	elapsed := time.Since(start)
	if err == nil {
		err = s.prepare(ctx)
	}
	if err != nil {
		return 0, fmt.Errorf("load %s: %w", s.Name(), err)
	}
	measure.WaitIdle(s.PIDs(), loadIdleTimeout)
	h.Progress.Logf("loaded %s in %.1f s", s.Name(), time.Since(start).Seconds())
	return elapsed, nil
}

// preparedStore returns the data directory of a stopped node that holds d. It creates the directory
// unless this run or an earlier one has done so.
func (h *Harness) preparedStore(ctx context.Context, d Dataset) (string, error) {
	store := filepath.Join(cmp.Or(h.Config.StoreDir, h.Dir), fmt.Sprintf("%s-shards-%d", d.Name, h.Config.Liana.Shards))
	if _, err := os.Stat(store); !errors.Is(err, fs.ErrNotExist) {
		return store, err
	}
	if err := os.MkdirAll(filepath.Dir(store), 0o755); err != nil {
		return "", err
	}
	// The loading node gets the default memory, because the limit that is measured would only slow it.
	defer func(mib int) { h.Config.Liana.MemoryMiB = mib }(h.Config.Liana.MemoryMiB)
	h.Config.Liana.MemoryMiB = max(h.Config.Liana.MemoryMiB, defaultMemoryMiB)
	s, err := h.Start(ctx, "liana+prepared")
	if err != nil {
		return "", err
	}
	_, err = h.Load(ctx, s, d)
	if err := errors.Join(err, s.Stop()); err != nil {
		return "", err
	}
	defer delete(h.systems, s.Name())
	return store, errors.Join(os.Rename(filepath.Join(s.Dir, "data"), store), h.Stop(s))
}

// clone copies a directory tree. If link is true, it creates hard links to SSTables instead, which
// is safe because Pebble never changes them.
func clone(from, to string, link bool) error {
	return filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		dst := to + strings.TrimPrefix(path, from)
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return os.Mkdir(dst, 0o700)
		case link && filepath.Ext(path) == ".sst":
			return os.Link(path, dst)
		}
		in, err := os.Open(path)
		if err != nil {
			return err
		}
		out, err := os.Create(dst)
		if err == nil {
			_, err = io.Copy(out, in)
			err = errors.Join(err, out.Sync(), out.Close())
		}
		return errors.Join(err, in.Close())
	})
}

// keepCold drops the files under dir from the file cache now, and once per second until stop is
// called.
func keepCold(dir string) (stop func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	err := evict(dir)
	go func() {
		for err == nil && wait.Sleep(ctx, time.Second) == nil {
			err = evict(dir)
		}
		done <- err
	}()
	return func() error {
		cancel()
		return <-done
	}
}

func evict(dir string) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var f *os.File
			if f, err = os.Open(path); err == nil {
				err = errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // A compaction has deleted the file.
			return nil
		}
		return err
	})
}
