// Package prefetch reads what a state machine needs to apply a log entry, in parallel and while the
// entry is still being synced and replicated. A shard applies entries on one goroutine, so each read
// from disk would otherwise delay all of its writes.
//
// A prefetch never affects a result. It reads from a view, like any other reader. Pages go to the page
// cache, which rejects a page if the shard has written a batch since that view. The job also
// keeps the rows that it read, and the state machine uses them under the same rule. Errors are ignored,
// because the state machine repeats a failed read.
//
// Working out what an entry needs also takes time, which is wasted if the data is cached. Each [Kind]
// of data therefore has a credit. Reads from the store add their duration to it, entries subtract the
// estimated cost of inspecting them, and the kind is prefetched only while its credit is positive.
package prefetch

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// A Kind is a class of rows that tend to be cached, or not, together.
type Kind int

// These are the kinds of rows.
const (
	Pages    Kind = iota
	Counters      // includes the usage of quotas
	IDs           // request IDs and string IDs
	numKinds
)

const (
	costPerByte   = 75 * time.Nanosecond // of a command; a like has about 40 bytes
	minReadCredit = 8 * time.Microsecond
	maxCredit     = 50 * time.Millisecond

	// A read that takes diskReadTime has probably waited for the disk. It earns diskWeight times its duration, because
	// such waits add up to a long pause of the shard if an entry has several, whereas a plan only takes CPU time.
	diskReadTime = 100 * time.Microsecond
	diskWeight   = 8

	stackBytes  = 10 << 10 // that a task needs; the runtime rounds it up to 16 KiB
	maxWorkers  = 16       // goroutines per entry
	maxRowBytes = 8 << 20  // of the rows that a job keeps
)

// A Prefetcher prefetches for one replica. Start is safe for concurrent use. Only the state machine
// may call the other methods.
type Prefetcher struct {
	views   *view.Publisher
	credit  [numKinds]atomic.Int64 // in nanoseconds
	current *Job                   // job of the entry that is being applied, or nil
}

type row struct {
	value []byte
	err   error // nil or kv.ErrNotFound
	took  time.Duration
}

// New returns a Prefetcher that reads from the views of a replica.
func New(views *view.Publisher) *Prefetcher { return &Prefetcher{views: views} }

func (p *Prefetcher) earn(kind Kind, took time.Duration) {
	if took >= diskReadTime {
		took *= diskWeight
	}
	if credit := &p.credit[kind]; credit.Load() < int64(maxCredit) {
		credit.Add(int64(min(max(took, minReadCredit), maxCredit)))
	}
}

// FinishEntry frees the rows that were prefetched for the entry that was just applied.
func (p *Prefetcher) FinishEntry() { p.current = nil }

// Reader returns the reader through which the state machine reads one kind of rows from store. Its
// Get method uses prefetched rows, and counts other reads in view.Publisher.ApplyReads.
func (p *Prefetcher) Reader(kind Kind, store kv.Reader) kv.Reader {
	return &applyReader{store, p, kind}
}

type applyReader struct {
	kv.Reader
	*Prefetcher
	kind Kind
}

func (r *applyReader) Get(dst, key []byte) ([]byte, error) {
	if job := r.current; job != nil && job.View.CacheVersion() == r.views.CacheVersion() {
		if row, ok := job.rows[string(key)]; ok {
			if r.kind == Pages && dst == nil {
				return row.value, row.err // Pages are immutable, so they need no copy.
			}
			r.earn(r.kind, row.took+minReadCredit) // This refunds the charge in jobReader.Get.
			return append(dst, row.value...), row.err
		}
	}
	r.views.ApplyReads.Add(1)
	start := time.Now()
	dst, err := r.Reader.Get(dst, key)
	r.earn(r.kind, time.Since(start))
	return dst, err
}

// A Job prefetches for one entry.
type Job struct {
	// View is the state from which the job reads. It may lack the entries just before this one.
	View *view.View

	p       *Prefetcher
	wanted  [numKinds]bool
	readers [numKinds]jobReader
	tasks   []func()
	taken   atomic.Int64 // number of tasks that were started
	done    sync.WaitGroup

	mu       sync.Mutex // guards the following fields until the tasks are done
	rows     map[string]row
	rowBytes int
}

// Start calls plan for each command of an entry and then runs the tasks that plan added, all on other
// goroutines. It returns nil if no kind is worth prefetching. Otherwise the state machine calls the result
// before it applies the entry, to wait for the tasks.
func (p *Prefetcher) Start(commands [][]byte, plan func(job *Job, command []byte)) (wait func()) {
	var cost int64
	for _, c := range commands {
		cost += int64(len(c)) * int64(costPerByte)
	}

	var wanted [numKinds]bool
	for kind := range wanted {
		wanted[kind] = p.credit[kind].Load() > 0 && cost > 0
		if wanted[kind] {
			p.credit[kind].Add(-cost) // Without a debt, one fast read would pay for inspecting a whole entry.
		}
	}
	if wanted == [numKinds]bool{} {
		return nil
	}

	job := &Job{p: p, wanted: wanted, rows: map[string]row{}}
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		growStack()

		var err error
		if job.View, err = p.views.Acquire(); err != nil {
			return
		}
		defer job.View.Release()

		for kind := range numKinds {
			job.readers[kind] = jobReader{job.View.Snapshot, job, kind}
		}
		for _, c := range commands {
			plan(job, c)
		}

		job.done.Add(len(job.tasks))
		job.work(1)
		job.done.Wait()
	}()

	return func() {
		<-finished
		if job.View != nil {
			p.current = job
		}
	}
}

// work runs tasks until none is left. Each worker starts the next, so workers are added only as fast
// as they get a core. There are many if reads wait for the disk, and few if they need only the CPU.
func (j *Job) work(workers int) {
	for i := int(j.taken.Add(1)); i <= len(j.tasks); i = int(j.taken.Add(1)) {
		if workers < maxWorkers && i < len(j.tasks) {
			go j.startWorker(workers + 1)
			workers = maxWorkers
		}
		j.tasks[i-1]()
		j.done.Done()
	}
}

func (j *Job) startWorker(workers int) {
	if int(j.taken.Load()) < len(j.tasks) {
		growStack()
		j.work(workers)
	}
}

// growStack gives a new goroutine the stack that a read from the store needs. The runtime would otherwise double it
// in the middle of that read, which costs far more, because it must then adjust dozens of frames.
//
//go:noinline
func growStack() {
	var frame [stackBytes]byte
	use(frame[:])
}

//go:noinline
func use([]byte) {}

// Wants reports whether a kind of rows is being prefetched.
func (j *Job) Wants(kind Kind) bool { return j.wanted[kind] }

// Add adds a task. Only the plan function may call it.
func (j *Job) Add(task func()) { j.tasks = append(j.tasks, task) }

// Reader returns the reader through which tasks read one kind of rows.
func (j *Job) Reader(kind Kind) kv.Reader { return &j.readers[kind] }

type jobReader struct {
	kv.Reader
	job  *Job
	kind Kind
}

func (r *jobReader) Get(dst, key []byte) ([]byte, error) {
	job := r.job
	job.mu.Lock()
	found, ok := job.rows[string(key)]
	job.mu.Unlock()

	if !ok {
		start := time.Now()
		found.value, found.err = r.Reader.Get(nil, key)
		found.took = time.Since(start)
		if r.kind == Pages {
			job.p.earn(Pages, found.took)
		} else {
			// The state machine may have its own copy of such a row. The read pays off only if it is used.
			job.p.credit[r.kind].Add(-int64(min(found.took, minReadCredit)))
		}
		job.keep(key, found)
	}

	if dst == nil {
		return found.value, found.err // Tasks do not modify values.
	}
	return append(dst, found.value...), found.err
}

func (j *Job) keep(key []byte, r row) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if r.err != nil && !errors.Is(r.err, kv.ErrNotFound) {
		return
	}
	if j.rowBytes < maxRowBytes {
		j.rows[string(key)] = r
		j.rowBytes += len(key) + len(r.value)
	}
}
