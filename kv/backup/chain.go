package backup

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/kv"
)

// A Chain is a sequence of segments, each of which continues the previous one.
type Chain []SegmentInfo

// End returns the commit time up to which the chain is complete, or 0 if there is none.
func (c Chain) End() int64 {
	for _, s := range slices.Backward(c) {
		if !s.More {
			return s.Time
		}
	}
	return 0
}

// Until returns the shortest prefix of c that is complete up to t, or nil if there is none.
func (c Chain) Until(t int64) Chain {
	if i := slices.IndexFunc(c, func(s SegmentInfo) bool { return !s.More && s.Time >= t }); i >= 0 {
		return c[:i+1]
	}
	return nil
}

// Last returns the last segment of c, which must not be empty.
func (c Chain) Last() SegmentInfo { return c[len(c)-1] }

// listSegments calls visit for each segment, and for the temporary files of unfinished ones.
func (r *Repository) listSegments(ctx context.Context, visit func(name string, size int64, s SegmentInfo)) error {
	return r.storage.List(ctx, ChangesDir, true, func(name string, info FileInfo) error {
		if s, ok := parseSegmentName(partialName.ReplaceAllString(name, "$1")); ok {
			visit(name, info.Size, s)
		}
		return nil
	})
}

// SegmentSizes returns the size in bytes of each segment's file, by segment ID.
func (r *Repository) SegmentSizes(ctx context.Context) (map[string]int64, error) {
	sizes := map[string]int64{}
	err := r.listSegments(ctx, func(name string, size int64, s SegmentInfo) {
		if name == s.name() {
			sizes[s.ID] = size
		}
	})
	return sizes, err
}

// Chains returns the longest chains of the change archive by cluster ID. The chain with the latest
// segment of the latest epoch comes first. Chains that have forked share their first segments.
func (r *Repository) Chains(ctx context.Context) (map[string][]Chain, error) {
	segments := map[string]SegmentInfo{}
	continued := map[string]bool{}
	err := r.listSegments(ctx, func(name string, _ int64, s SegmentInfo) {
		if name == s.name() {
			segments[s.ID], continued[s.Parent] = s, true
		}
	})

	chains := map[string][]Chain{}
	for id, s := range segments { // any order: sorted below
		if continued[id] {
			continue
		}

		chain := Chain{s}
		// The limit on the length stops a cycle, which only renamed files can form.
		for p, ok := segments[s.Parent]; ok && len(chain) < len(segments); p, ok = segments[p.Parent] {
			chain = append(chain, p)
		}
		slices.Reverse(chain)
		chains[s.ClusterID] = append(chains[s.ClusterID], chain)
	}

	for _, all := range chains { // any order: the clusters are independent
		slices.SortFunc(all, func(a, b Chain) int {
			return cmp.Or(
				cmp.Compare(b.Last().Epoch.Number, a.Last().Epoch.Number),
				cmp.Compare(b.Last().Time, a.Last().Time),
				cmp.Compare(a.Last().ID, b.Last().ID),
			)
		})
	}

	return chains, err
}

// after returns the part of c that has the changes after a backup, or nil if c starts too late or is of
// another epoch. After an error, the result starts with the unreadable segment.
func (r *Repository) after(ctx context.Context, c Chain, m *Manifest) (Chain, error) {
	if c.Last().Epoch != m.Epoch {
		return nil, nil
	}

	t := m.Time()
	i := slices.IndexFunc(c, func(s SegmentInfo) bool { return s.Time >= t })
	if i < 0 {
		i = len(c) - 1
	}

	for ; i >= 0; i-- { // An earlier segment can have later changes of a shard whose clock is ahead.
		s, err := r.ReadSegment(ctx, c[i])
		if err != nil {
			return c[i:], err
		}
		if m.Follows(s.Start) {
			return c[i:], nil
		}
	}

	return nil, nil
}

// ChainAfter returns the segments that roll a backup forward the furthest, or nil if there are none.
// Every time from m.Time to the chain's End can be restored. chains is the result of Chains.
// It returns ErrTwoHistories instead of choosing between chains that contradict each other.
func (r *Repository) ChainAfter(ctx context.Context, chains map[string][]Chain, m *Manifest) (best Chain, err error) {
	later, err := r.laterChains(ctx, chains, m)
	if err != nil {
		return nil, err
	}

	for _, c := range later {
		if c.End() < m.Time() || c.End() <= best.End() {
			continue
		}
		if rest, readErr := r.after(ctx, c, m); readErr != nil {
			err = readErr
		} else if rest != nil && !r.endsBefore(ctx, rest, m) {
			best = rest
		}
	}
	if best != nil {
		return best, nil // A damaged chain does not prevent the use of another one.
	}
	return nil, err
}

// endsBefore reports whether c lacks changes that the backup has, although its times are later. The clock was
// then set back after c ended. An unreadable segment is left for the reader of the chain to report.
func (r *Repository) endsBefore(ctx context.Context, c Chain, m *Manifest) bool {
	reaches, err := r.Reaches(ctx, c, m)
	return err == nil && !reaches
}

// pruneSegments removes the segments that are older than all retained backups of their cluster, unless
// one of them needs the segment. It keeps each cluster's latest segment, at which the archiver continues.
func (r *Repository) pruneSegments(
	ctx context.Context, retained map[string][]*Manifest, removeClusters []string, p *PruneResult,
) error {
	chains, err := r.Chains(ctx)
	if err != nil {
		return err
	}

	keepFrom := map[string]int64{}     // commit times by cluster ID
	for cluster, all := range chains { // any order: the clusters are independent
		keepFrom[cluster] = all[0].Last().Time
		if slices.Contains(removeClusters, cluster) {
			keepFrom[cluster] = math.MaxInt64
		}

		for _, m := range retained[cluster] {
			keepFrom[cluster] = min(keepFrom[cluster], m.Time())
			for i, c := range all {
				if i > 0 && c.End() < m.Time() { // No archiver will extend this chain.
					continue
				}

				rest, err := r.after(ctx, c, m)
				if err != nil && !errors.Is(err, kv.ErrCorruption) { // Nothing before a corrupt segment is of use.
					return err
				}
				if rest != nil {
					keepFrom[cluster] = min(keepFrom[cluster], rest[0].Time)
				}
			}
		}
	}

	var removals errgroup.Group
	removals.SetLimit(concurrency)
	err = r.listSegments(ctx, func(name string, size int64, s SegmentInfo) {
		if s.Time < keepFrom[s.ClusterID] {
			p.Segments++
			p.Bytes += size
			removals.Go(func() error { return r.storage.Remove(ctx, name) })
		}
	})
	return errors.Join(err, removals.Wait())
}
