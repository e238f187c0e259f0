package router

import (
	"context"
	"runtime"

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

	// cheapQueryCost is how many edges a query may read before it must acquire the query semaphore.
	cheapQueryCost = 4096
	// openListCost is the cost of opening one list, as an equivalent number of edges read.
	openListCost = 16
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

// admit waits until a call with the given number of items may be routed, or rejects it. Reads get a
// nil permit without waiting.
func (r *Router) admit(ctx context.Context, kind requestKind, items int) (*admission.Permit, error) {
	if kind != kindWrite {
		return nil, nil
	}
	if r.cfg.Writable != nil {
		if err := r.cfg.Writable(); err != nil {
			return nil, err
		}
	}
	return r.admission.limiter(items).Acquire(ctx, items)
}

func (a *routerAdmission) limiter(items int) *admission.Limiter {
	if items <= maxSmallWrite {
		return a.small
	}
	return a.batch
}

// Shed returns admission.ErrOverloaded if admission control would immediately reject a write with the given
// number of items. It does not block. A nil result does not guarantee that the write will be admitted.
func (r *Router) Shed(ctx context.Context, items int) error {
	return r.admission.limiter(items).Shed(ctx)
}

// AdmissionStats returns the state of admission control for small writes and for batches.
func (r *Router) AdmissionStats() (small, batch admission.Stats) {
	return r.admission.small.Stats(), r.admission.batch.Stats()
}

// throttledLister wraps the Lister of one traversal or set query, to limit how many expensive
// queries run at once. After the query's cost exceeds cheapQueryCost, each read first acquires the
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

func (t *throttledLister) startRound(ctx context.Context, cost int) (err error) {
	t.yield()
	if t.cost += cost; t.cost > cheapQueryCost {
		t.release, err = t.slots.Acquire(ctx)
	}
	return err
}

func (t *throttledLister) ReadLists(
	ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
) (string, error) {
	if err := t.startRound(ctx, len(reads)*openListCost); err != nil {
		return "", err
	}
	token, err := t.Lister.ReadLists(ctx, ro, reads, runs)
	for i := range runs {
		t.cost += len(runs[i].Peers)
	}
	return token, err
}

func (t *throttledLister) FindPeers(
	ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, peers []uint64, found []graph.FoundPeers,
) (string, error) {
	if err := t.startRound(ctx, len(lists)*(openListCost+len(peers))); err != nil {
		return "", err
	}
	return t.Lister.FindPeers(ctx, ro, lists, peers, found)
}
