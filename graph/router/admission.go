package router

import (
	"context"
	"runtime"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/graph/query"
)

const (
	// maxSmallWrite is the largest number of items, such as edge mutations, for which a write counts
	// as small. Small writes have their own admission queue.
	maxSmallWrite = 16
	// These are the burst sizes of the two admission queues. A write is not rejected on arrival while
	// its queue holds fewer items than the burst size. A bulk load with 16 callers and 1,000 edges
	// per call stays below batchWriteBurst.
	smallWriteBurst = 1 << 10
	batchWriteBurst = 16 << 10

	// openListCost is the cost of opening one list, as an equivalent number of edges read.
	openListCost = 16
	// readLease and emitLease limit how long a query holds the query semaphore to read lists and to send
	// one message of results. A query that takes longer is most likely waiting for another node or for
	// its client.
	readLease = time.Second
	emitLease = 25 * time.Millisecond
)

// routerAdmission is the admission control for the requests that enter the cluster at one node.
type routerAdmission struct {
	small, batch *admission.Limiter
	queries      *admission.Slots
}

func newRouterAdmission() routerAdmission {
	return routerAdmission{
		small:   admission.NewLimiter(smallWriteBurst),
		batch:   admission.NewLimiter(batchWriteBurst),
		queries: admission.NewSlots(max(1, runtime.GOMAXPROCS(0)/2)),
	}
}

// admit waits until a call with the given number of items may be routed, or rejects it. single says that each
// item is a request of its own. Reads get a nil permit without waiting.
func (r *Router) admit(ctx context.Context, kind requestKind, items int, single bool) (*admission.Permit, error) {
	if kind != kindWrite {
		return nil, nil
	}
	if r.cfg.Writable != nil {
		if err := r.cfg.Writable(); err != nil {
			return nil, err
		}
	}
	return r.admission.limiter(items, single).Acquire(ctx, items)
}

func (a *routerAdmission) limiter(items int, single bool) *admission.Limiter {
	if single || items <= maxSmallWrite {
		return a.small
	}
	return a.batch
}

// AdmissionStats returns the state of admission control for small writes and for batches.
func (r *Router) AdmissionStats() (small, batch admission.Stats) {
	return r.admission.small.Stats(), r.admission.batch.Stats()
}

// throttledLister wraps the Lister of one traversal or set query, to limit how many expensive
// queries run at once. After the query's cost exceeds query.CheapEdges, each read first acquires the
// query semaphore. The semaphore is held until the next read, so that processing the results is
// throttled too. The query must call yield when it ends.
type throttledLister struct {
	query.Lister
	slots   *admission.Slots
	cost    int    // cost of the query so far, in edges read
	release func() // releases the query semaphore; nil if it is not held
}

func (a *routerAdmission) throttle(l query.Lister) *throttledLister {
	return &throttledLister{Lister: l, slots: a.queries}
}

// yield releases the query semaphore if this query holds it.
func (t *throttledLister) yield() {
	if t.release != nil {
		t.release()
		t.release = nil
	}
}

// startStep adds cost to the query. If the query is expensive, startStep then waits until it may run again.
func (t *throttledLister) startStep(ctx context.Context, cost int, lease time.Duration) (err error) {
	t.yield()
	t.cost += cost
	if t.cost > query.CheapEdges {
		t.release, err = t.slots.Acquire(ctx, lease)
	}
	return err
}

func (t *throttledLister) ReadLists(
	ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
) (*graph.Token, error) {
	if err := t.startStep(ctx, len(reads)*openListCost, readLease); err != nil {
		return nil, err
	}
	token, err := t.Lister.ReadLists(ctx, ro, reads, runs)
	for i := range runs {
		t.cost += len(runs[i].Neighbors)
	}
	return token, err
}

func (t *throttledLister) FindNeighbors(
	ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, neighbors []uint64, found []graph.FoundNeighbors,
) (*graph.Token, error) {
	if err := t.startStep(ctx, len(lists)*(openListCost+len(neighbors)), readLease); err != nil {
		return nil, err
	}
	return t.Lister.FindNeighbors(ctx, ro, lists, neighbors, found)
}
