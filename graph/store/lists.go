package store

import (
	"context"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// looks is how many look-ups a read makes between two looks at its context.
const looks = 512

// ReadLists fills runs, one for each of reads. The answer is bounded by MaxRunEdges: reads
// past that are not done, and are asked for anew.
func (g *Store) ReadLists(ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun) (string, error) {
	if err := graph.ValidateListReads(reads); err != nil {
		return "", err
	}
	r, err := g.newReading(ro, "")
	if err != nil {
		return "", err
	}
	defer r.close()
	s, left := g.Schema(), graph.MaxRunEdges
	for i := range reads {
		if left == 0 {
			break
		}
		if err := ctx.Err(); err != nil {
			return "", err
		}
		l, err := s.Resolve(reads[i].List)
		if err != nil {
			return "", err
		}
		list, err := r.list(ctx, l)
		if err != nil {
			return "", err
		}
		if err := readRun(ctx, &runs[i], list, &reads[i], left); err != nil {
			return "", r.faultOf(err, l)
		}
		left -= len(runs[i].Peers)
	}
	return r.end()
}

// readRun fills the run with at most most edges of a list.
func readRun(ctx context.Context, run *graph.ListRun, list *edgelist.List, q *graph.ListRead, most int) error {
	run.Done = true
	if q.Window.Since == q.Window.Until {
		return nil // no time lies in it
	}
	most = min(most, q.Limit)
	n := min(uint64(most), list.Count())
	run.Peers, run.Times = make([]uint64, 0, n), make([]int64, 0, n)
	eq := edgelist.Query{Descending: q.Order == graph.NewestFirst || q.Order == graph.IDDescending, From: q.From, OmitProps: true}
	if q.Order < graph.IDAscending {
		eq.Order = edgelist.ByTime
	}
	if !q.Window.IsAll() {
		eq.Since, eq.Until = q.Window.Since, q.Window.Until
	}
	it := list.Iter(eq)
	for it.Next() {
		if len(run.Peers) == most {
			run.More = true
			break
		}
		if len(run.Peers)%looks == looks-1 && ctx.Err() != nil {
			return ctx.Err()
		}
		e := it.Edge()
		run.Peers, run.Times = append(run.Peers, e.Peer), append(run.Times, e.Time)
	}
	return it.Err()
}

// FindPeers looks for peers, which ascend, in each of lists, and fills found.
func (g *Store) FindPeers(ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, peers []uint64, found []graph.FoundPeers) (string, error) {
	if err := graph.ValidateLookups(lists, peers); err != nil {
		return "", err
	}
	return g.eachList(ctx, ro, lists, func(i int, list *edgelist.List) error { return findPeers(ctx, &found[i], list, peers) })
}

func findPeers(ctx context.Context, f *graph.FoundPeers, list *edgelist.List, peers []uint64) error {
	if list.Count() == 0 {
		return ctx.Err()
	}
	finder := list.Finder()
	for i, peer := range peers {
		if i%looks == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		t, ok, err := finder.Time(peer)
		if err != nil {
			return err
		}
		if ok {
			f.Indexes, f.Times = append(f.Indexes, uint32(i)), append(f.Times, t)
		}
	}
	return nil
}
