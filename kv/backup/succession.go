package backup

import (
	"context"
	"errors"
	"maps"
	"slices"
)

// NewestBackups returns the newest intact backup of each cluster, starting with the newest.
func (r *Repository) NewestBackups(ctx context.Context) (newest []*Manifest, _ error) {
	backups, err := r.readableBackups(ctx)
	seen := map[string]bool{}
	for _, m := range slices.Backward(backups) {
		if !seen[m.ClusterID] {
			seen[m.ClusterID] = true
			newest = append(newest, m)
		}
	}
	return newest, err
}

// ChainsFrom returns the chains of a cluster, and of the clusters that were restored from it directly or indirectly.
func (r *Repository) ChainsFrom(ctx context.Context, cluster string) (found []Chain, _ error) {
	backups, err := r.NewestBackups(ctx)
	if err != nil {
		return nil, err
	}
	chains, err := r.Chains(ctx)
	if err != nil {
		return nil, err
	}

	origins := Succession{}
	for _, m := range backups {
		origins[m.ClusterID] = m.RestoredFrom
	}
	for _, id := range append(origins.Successors(cluster), cluster) {
		found = append(found, chains[id]...)
	}
	return found, nil
}

// readableBackups returns the backups whose manifests this version can read, starting with the oldest.
func (r *Repository) readableBackups(ctx context.Context) (backups []*Manifest, _ error) {
	names, err := r.Names(ctx)
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		m, err := r.Load(ctx, name)
		if IsDamage(err) || errors.Is(err, ErrFormat) {
			continue // It cannot be restored.
		}
		if err != nil {
			return nil, err
		}
		backups = append(backups, m)
	}
	return backups, nil
}

// Succeeds reports whether the cluster of m was restored from the given one after that had stored its last data, at
// the commit time end. Clusters that ran at the same time have different writes, so neither succeeds the other.
func (m *Manifest) Succeeds(cluster string, end int64) bool {
	return m.RestoredFrom == cluster && m.RestoredAt > end
}

// Succession maps the ID of a cluster to that of the cluster that it succeeds. See [Manifest.Succeeds].
type Succession map[string]string

// Succession returns the succession of the clusters that have backups.
func (r *Repository) Succession(ctx context.Context) (Succession, error) {
	backups, err := r.NewestBackups(ctx)
	if err != nil {
		return nil, err
	}
	chains, err := r.Chains(ctx)
	if err != nil {
		return nil, err
	}

	s := Succession{}
	for _, m := range backups {
		end := m.Time()
		for _, c := range chains[m.ClusterID] {
			end = max(end, c.End())
		}

		for _, next := range backups {
			if next.Succeeds(m.ClusterID, end) {
				s[next.ClusterID] = m.ClusterID
			}
		}
	}
	return s, nil
}

// Predecessors returns the clusters that a cluster succeeds directly or indirectly, starting with the latest.
func (s Succession) Predecessors(cluster string) (ids []string) {
	// The limit keeps malformed manifests from causing an endless loop.
	for id := s[cluster]; id != "" && len(ids) < len(s); id = s[id] {
		ids = append(ids, id)
	}
	return ids
}

// Successors returns the sorted IDs of the clusters that succeed a cluster directly or indirectly.
func (s Succession) Successors(cluster string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(id string) bool {
		return !slices.Contains(s.Predecessors(id), cluster)
	})
}
