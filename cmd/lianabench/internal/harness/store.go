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
	"strings"
	"sync/atomic"
	"syscall"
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
	// Age is the number of likes from Mix.Writes that follow the bulk load as ordinary writes.
	Age int
	Mix *workload.Mix
}

// StartLoaded starts the named system with the given data. A system that has a target.StoreKind gets
// a clone of a prepared data directory. If share is true, the clone shares the immutable files, and
// therefore their pages in the file cache, with other such clones.
func (h *Harness) StartLoaded(ctx context.Context, name string, d Dataset, share bool) (*System, error) {
	store, err := h.PrepareStore(ctx, name, d)
	if err != nil {
		return nil, err
	}

	if store == "" {
		s, err := h.Start(ctx, name)
		if err != nil {
			return nil, err
		}
		if _, err := h.Load(ctx, s, d); err != nil {
			return nil, err
		}
		return s, h.age(ctx, s, d)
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
		return nil, fmt.Errorf("%w; if another version of the server wrote %s, delete it", err, store)
	}
	measure.WaitIdle(s.PIDs(), loadIdleTimeout)
	return s, nil
}

// loadIdleTimeout limits the wait for the background work that follows a bulk load or a restart.
const loadIdleTimeout = 10 * time.Minute

// Load fills the empty system s, hides users, and waits for its background work. It returns the time until the
// data was durable and readable.
func (h *Harness) Load(ctx context.Context, s *System, d Dataset) (time.Duration, error) {
	var sent atomic.Int64
	defer h.Progress.Track("loading "+s.Name(), &sent, int64(d.Size))()

	likes := d.Likes
	start := time.Now()
	d.Likes = func(emit func(workload.Edge) error) error {
		var n int64
		defer func() { sent.Store(n) }()
		return likes(func(e workload.Edge) error {
			n++
			if n%1024 == 0 {
				sent.Store(n)
			}
			return emit(e)
		})
	}

	err := s.Server.(target.Loader).Load(ctx, d.Data)
	elapsed := time.Since(start)
	if err == nil {
		err = s.prepare(ctx)
	}
	if err == nil {
		err = h.HideUsers(ctx, s.Server)
	}
	if err != nil {
		return 0, fmt.Errorf("load %s: %w", s.Name(), err)
	}

	measure.WaitIdle(s.PIDs(), loadIdleTimeout)
	h.Progress.Logf("loaded %s in %.1f s", s.Name(), time.Since(start).Seconds())
	return elapsed, nil
}

// PrepareStore returns the data directory of a stopped node that holds d. It creates the directory
// unless this run or an earlier one has done so. It returns "" if the named system must be loaded directly.
func (h *Harness) PrepareStore(ctx context.Context, name string, d Dataset) (string, error) {
	kind := target.StoreKind(name)
	if h.Config.Liana.Addr != "" || kind == "" {
		return "", nil
	}

	base := fmt.Sprintf("%s-%s-shards-%d-age-%d-hidden-%d",
		kind, d.Name, h.Config.Liana.Shards, d.Age, h.Config.HiddenUsers)
	store, exists, err := h.findStore(base)
	if exists || err != nil {
		return store, err
	}

	// The loading node gets the default memory, because the limit that is measured would only slow it.
	defer func(mib int) { h.Config.Liana.MemoryMiB = mib }(h.Config.Liana.MemoryMiB)
	h.Config.Liana.MemoryMiB = max(h.Config.Liana.MemoryMiB, defaultMemoryMiB)
	s, err := h.buildStore(ctx, kind+"+prepared", d)
	if err != nil {
		return "", err
	}

	if err := s.Stop(); err != nil {
		return "", err
	}
	defer delete(h.systems, s.Name())
	return store, errors.Join(saveStore(filepath.Join(s.Dir, "data"), store), h.Stop(s))
}

// saveStore moves a directory to the path from findStore, unless another process has saved the same store meanwhile.
func saveStore(dir, store string) error {
	if err := os.Rename(dir, store); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// findStore returns the path of a saved store, and whether it exists. If not, it creates the parent directory.
func (h *Harness) findStore(name string) (path string, exists bool, err error) {
	path = filepath.Join(cmp.Or(h.Config.StoreDir, h.Dir), name)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return path, err == nil, err
	}
	return path, false, os.MkdirAll(filepath.Dir(path), 0o755)
}

// buildStore starts a system and gives it the data d. An aged store starts as a clone of the unaged one.
func (h *Harness) buildStore(ctx context.Context, name string, d Dataset) (*System, error) {
	if d.Age == 0 {
		s, err := h.Start(ctx, name)
		if err == nil {
			_, err = h.Load(ctx, s, d)
		}
		return s, err
	}
	unaged := d
	unaged.Age = 0
	s, err := h.StartLoaded(ctx, name, unaged, true)
	if err != nil {
		return nil, err
	}
	return s, h.age(ctx, s, d)
}

// age implements Dataset.Age. A bulk load leaves a perfectly compacted store, which no store in use is.
func (h *Harness) age(ctx context.Context, s *System, d Dataset) error {
	if d.Age == 0 {
		return nil
	}
	_, elapsed, err := h.Fill(ctx, s, d.Age, h.withEventLog(ctx, s, d.Mix.Writes(d.Age, ageSalt)))
	if err != nil {
		return err
	}
	measure.WaitIdle(s.PIDs(), loadIdleTimeout)
	h.Progress.Logf("aged %s in %.1f s", s.Name(), elapsed.Seconds())
	return nil
}

// AwaitFilters waits until the Liana nodes of s have built their edge filters. A node builds some of
// them in the background each time that it stores new likes. AwaitFilters therefore writes bursts of
// likes until two in a row leave almost no background work. It omits the likes for which the optional
// function skip returns true.
func (h *Harness) AwaitFilters(ctx context.Context, s *System, m *workload.Mix, skip func(workload.Edge) bool) error {
	const maxBursts = 16
	if len(target.StorageNodes(s.Server)) == 0 {
		return nil
	}

	likes := min(50_000, m.Users)
	quiet := 0
	for burst := range uint64(maxBursts) {
		_, _, err := h.Fill(ctx, s, likes, func(emit func(workload.Edge) error) error {
			return m.Writes(likes, filterSalt+burst)(func(e workload.Edge) error {
				if skip != nil && skip(e) {
					return nil
				}
				return emit(e)
			})
		})
		if err != nil {
			return err
		}

		start := time.Now()
		measure.WaitIdle(s.PIDs(), loadIdleTimeout)
		busy := time.Since(start)
		h.Progress.Logf("%s · edge filters: busy for %.1f s after burst %d", s.Name(), busy.Seconds(), burst+1)

		quiet++
		if busy > time.Second {
			quiet = 0
		}
		if quiet == 2 {
			return nil
		}
	}
	h.Notef("%s was still busy after %d bursts of likes, so its edge filters may be incomplete.", s.Name(), maxBursts)
	return nil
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
			return errors.Join(os.Mkdir(dst, 0o700), copyOwner(entry, dst))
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
			err = errors.Join(err, out.Sync(), out.Close(), copyOwner(entry, dst))
		}
		return errors.Join(err, in.Close())
	})
}

// A deletion of at least largeDeletion bytes is followed by a pause of deletionPause.
const (
	largeDeletion = 64 << 20
	deletionPause = 2 * time.Second
)

// removeData deletes a directory. A file system frees and discards the blocks later, which stalls the syncs of
// every process. After a large deletion, removeData therefore syncs and waits, so that no measurement of this run
// or the next one includes the stall.
func removeData(dir string) error {
	size, err := target.DirBytes(dir)
	if err := errors.Join(err, os.RemoveAll(dir)); err != nil {
		return err
	}

	if size >= largeDeletion {
		unix.Sync()
		time.Sleep(deletionPause)
	}
	return nil
}

// copyOwner gives a copy the owner of its original, because root runs PostgreSQL under another account.
func copyOwner(original fs.DirEntry, path string) error {
	info, err := original.Info()
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return nil
	}

	stat := info.Sys().(*syscall.Stat_t)
	return os.Chown(path, int(stat.Uid), int(stat.Gid))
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
	return eachFile(dir, func(f *os.File) error { return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) })
}

// CacheFiles reads the system's files into the file cache.
func (s *System) CacheFiles() error {
	return eachFile(s.Dir, func(f *os.File) error {
		_, err := io.Copy(io.Discard, f)
		return err
	})
}

func eachFile(dir string, do func(*os.File) error) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var f *os.File
			if f, err = os.Open(path); err == nil {
				err = errors.Join(do(f), f.Close())
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // A compaction has deleted the file.
			return nil
		}
		return err
	})
}
