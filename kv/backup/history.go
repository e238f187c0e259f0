package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/timeline"
)

var (
	// ErrDiverged means that a cluster must add nothing to a repository, which would otherwise hold two histories.
	ErrDiverged = errors.New("the cluster has lost changes that the backup location has, probably through a disk " +
		"snapshot; either run `liana restore` on a new cluster to get them back, " +
		"or give them up, back up to a new location, and repeat recent erasures and revocations of API keys")
	// ErrTwoHistories means that copies of one cluster have written different changes to a repository.
	ErrTwoHistories = errors.New("the location has two histories of one cluster, as after a start from a disk snapshot")
)

// Timeline returns the timeline of p.Position.
func (p LogPosition) Timeline() timeline.ID { return p.History.At(p.Position) }

// anyOverlap reports whether f holds for a pair of positions that share a slot.
func anyOverlap(a, b []LogPosition, f func(a, b LogPosition) bool) bool {
	for _, p := range a {
		for _, q := range b {
			if p.FirstSlot <= q.LastSlot && q.FirstSlot <= p.LastSlot && f(p, q) {
				return true
			}
		}
	}
	return false
}

// A Tip is the last state that a backup or a chain has recorded.
type Tip struct {
	name      string // of the file
	clusterID string
	epoch     epoch.Epoch
	positions []LogPosition
}

func (m *Manifest) tip() Tip { return Tip{m.Name, m.ClusterID, m.Epoch, m.Positions()} }

// conflicts reports whether two tips of the same epoch have different changes at the same position.
func (t Tip) conflicts(other Tip) bool {
	if t.clusterID != other.clusterID || t.epoch != other.epoch {
		return false
	}
	return anyOverlap(t.positions, other.positions, func(a, b LogPosition) bool {
		shared := min(a.Position, b.Position)
		return a.History.At(shared).Conflicts(b.History.At(shared))
	})
}

// chainTip returns the end of the last readable segment of c, or the zero value if there is none.
func (r *Repository) chainTip(ctx context.Context, c Chain) (Tip, error) {
	for _, info := range slices.Backward(c) {
		s, err := r.ReadSegment(ctx, info)
		switch {
		case IsDamage(err):
		case errors.Is(err, ErrFormat): // No restore of this version can use the chain.
			return Tip{}, nil
		case err != nil:
			return Tip{}, err
		default:
			return Tip{info.name(), s.ClusterID, s.Epoch, s.End}, nil
		}
	}
	return Tip{}, nil
}

// Tips holds the tips of several backups and chains.
type Tips []Tip

// Tips returns the tips of all readable backups and chains.
func (r *Repository) Tips(ctx context.Context) (Tips, error) {
	backups, err := r.readableBackups(ctx)
	if err != nil {
		return nil, err
	}

	var tips Tips
	for _, m := range backups {
		tips = append(tips, m.tip())
	}

	chains, err := r.Chains(ctx)
	if err != nil {
		return nil, err
	}
	for _, cluster := range slices.Sorted(maps.Keys(chains)) {
		for _, c := range chains[cluster] {
			tip, err := r.chainTip(ctx, c)
			if err != nil {
				return nil, err
			}
			tips = append(tips, tip)
		}
	}
	return tips, nil
}

// CheckCluster returns ErrDiverged if a cluster lacks changes that a tip of its epoch has. The histories in current
// must have been read after the tips.
func (tips Tips) CheckCluster(clusterID string, e epoch.Epoch, current []LogPosition) error {
	isLost := func(stored, current LogPosition) bool {
		return stored.Timeline().Conflicts(current.History.At(stored.Position))
	}

	for _, t := range tips {
		if t.clusterID == clusterID && t.epoch == e && anyOverlap(t.positions, current, isLost) {
			return ErrDiverged
		}
	}
	return nil
}

// CheckOneHistory returns ErrTwoHistories if two tips contradict each other.
func (tips Tips) CheckOneHistory() error {
	for i, t := range tips {
		if j := slices.IndexFunc(tips[:i], t.conflicts); j >= 0 {
			return fmt.Errorf("%w: %s contradicts %s", ErrTwoHistories, t.name, tips[j].name)
		}
	}
	return nil
}

// laterChains returns the chains of a backup's epoch and history that do not end before it. It returns
// ErrTwoHistories if they continue the backup in different ways.
func (r *Repository) laterChains(ctx context.Context, chains map[string][]Chain, m *Manifest) ([]Chain, error) {
	var later []Chain
	var tips Tips
	for _, c := range chains[m.ClusterID] {
		if c.Last().Epoch != m.Epoch || max(c.End(), c.Last().Time) < m.Time() {
			continue
		}

		tip, err := r.chainTip(ctx, c)
		if err != nil {
			return nil, err
		}
		if !tip.conflicts(m.tip()) {
			later = append(later, c)
			tips = append(tips, tip)
		}
	}

	if err := tips.CheckOneHistory(); err != nil {
		return nil, err
	}
	return later, nil
}
