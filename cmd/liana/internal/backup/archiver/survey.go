package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
)

// A survey describes what the location holds for the cluster. Tasks may read its manifests, which never change.
type survey struct {
	chain   int                // of the archiver
	backups []*backup.Manifest // sorted by name
	corrupt []string           // the names of the corrupt manifests, whose cluster is unknown
	// covered lists the backups from which an unbroken chain leads to the archiver's last segment. It is sorted
	// by commit time, because the names depend on the clocks of clients.
	covered []*backup.Manifest
	base    *backup.Manifest // the last verified backup in covered, or nil
	// start and end are the commit times that delimit the latest recoverable range, or 0.
	start, end int64
}

// newest returns the last covered backup, or nil.
func (v *survey) newest() *backup.Manifest {
	if len(v.covered) == 0 {
		return nil
	}
	return v.covered[len(v.covered)-1]
}

func (s *Service) isVerified(m *backup.Manifest) bool {
	if ok, known := s.restorable[m.Name]; known {
		return ok
	}
	return m.Verified
}

func (s *Service) isRejected(m *backup.Manifest) bool {
	ok, known := s.restorable[m.Name]
	return known && !ok
}

// takeSurvey lists all backups and segments.
func (s *Service) takeSurvey(ctx context.Context) (v survey, err error) {
	repo := s.cfg.Repo
	last := s.round.last
	v.chain = s.round.chain

	// No task may run for a superseded cluster. In particular, it must not prune the backups of the recovered one.
	if err := repo.CheckEpoch(ctx, last.ClusterID, last.Epoch); err != nil {
		return v, err
	}

	v.backups, err = LoadBackups(ctx, repo, last.ClusterID, func(name string, err error) {
		if errors.Is(err, kv.ErrCorruption) {
			v.corrupt = append(v.corrupt, name)
		}
	})
	if err != nil {
		return v, err
	}

	chains, err := repo.Chains(ctx)
	if err != nil {
		return v, err
	}
	origin, err := chainOrigin(ctx, repo, chains[last.ClusterID], last.SegmentInfo)
	if err != nil {
		return v, err
	}

	v.covered = slices.DeleteFunc(slices.Clone(v.backups), func(m *backup.Manifest) bool {
		return m.Epoch != last.Epoch || !m.Follows(origin)
	})
	slices.SortStableFunc(v.covered, func(a, b *backup.Manifest) int { return cmp.Compare(a.Time(), b.Time()) })

	for _, m := range v.covered {
		if s.isVerified(m) {
			v.base = m
			v.start = cmp.Or(v.start, m.Time())
		}
	}
	if v.base != nil {
		return v, nil
	}

	// The range ends before a gap. Times after the last segment are from before a clock reset.
	for _, m := range slices.Backward(v.backups) {
		if !s.isVerified(m) || m.Time() > last.Time {
			continue
		}

		chain, _ := repo.ChainAfter(ctx, chains, m) // An unreadable chain adds nothing to the range.
		v.start = m.Time()
		v.end = max(m.Time(), min(chain.End(), last.Time))
		break
	}

	return v, nil
}

// findLoss describes a loss that v shows and the previous survey did not. It returns "" if there is none.
func (s *Service) findLoss(ctx context.Context, v survey) (string, error) {
	previous := s.survey
	for _, name := range v.corrupt {
		// An older one may have been there for long, and a newer backup has already replaced it.
		if v.base != nil && name > v.base.Name && !slices.Contains(previous.corrupt, name) {
			return fmt.Sprintf("the manifest of backup %s is corrupt", name), nil
		}
	}
	if v.chain != previous.chain { // A gap explains why fewer backups are covered.
		return "", nil
	}

	var lost string
	for _, old := range previous.covered {
		if !slices.ContainsFunc(v.covered, func(m *backup.Manifest) bool { return m.Name == old.Name }) {
			lost = max(lost, old.Name)
		}
	}
	if lost == "" {
		return "", nil
	}

	// A prune removes the oldest manifests first, and then their changes. It may have run during the survey, so
	// only a new listing tells whether it explains the difference.
	names, err := s.cfg.Repo.Names(ctx)
	if err != nil {
		return "", err
	}
	for _, m := range previous.backups {
		isSpared := !m.IsFromService() && m.Time() <= s.retentionStart()
		if m.Name <= lost && slices.Contains(names, m.Name) && !isSpared {
			return fmt.Sprintf("the manifest of backup %s or a change after it is lost", lost), nil
		}
	}
	return "", nil
}

// LoadBackups returns the readable backups of a cluster, oldest first. It calls onUnreadable, if non-nil, for each
// backup that is damaged or has an unknown format.
func LoadBackups(
	ctx context.Context, repo *backup.Repository, cluster string, onUnreadable func(name string, err error),
) ([]*backup.Manifest, error) {
	names, err := repo.Names(ctx)
	if err != nil {
		return nil, err
	}

	var backups []*backup.Manifest
	for _, name := range names {
		m, err := repo.Load(ctx, name)
		switch {
		case backup.IsDamage(err), errors.Is(err, backup.ErrFormat):
			if onUnreadable != nil {
				onUnreadable(name, err)
			}
		case err != nil:
			return nil, err
		case m.ClusterID == cluster:
			backups = append(backups, m)
		}
	}

	return backups, nil
}

// chainOrigin returns the positions at which the chain that leads to last starts.
func chainOrigin(
	ctx context.Context, repo *backup.Repository, chains []backup.Chain, last backup.SegmentInfo,
) ([]backup.LogPosition, error) {
	for _, chain := range chains {
		for _, info := range chain[:slices.Index(chain, last)+1] {
			first, err := repo.ReadSegment(ctx, info)
			if err == nil {
				return first.Start, nil
			}
			if !backup.IsDamage(err) {
				return nil, err
			}
		}
	}
	return nil, fmt.Errorf("the new segment %s is missing or corrupt", last.ID)
}

// changesSince returns the number of change log records between a backup and the given positions. After a
// split, it counts the earlier records of the parent for both shards.
func changesSince(m *backup.Manifest, positions []backup.LogPosition) (n uint64) {
	for _, p := range positions {
		for _, s := range m.Shards {
			if s.FirstSlot <= p.FirstSlot && p.FirstSlot <= s.LastSlot {
				n += p.Position - min(p.Position, s.Position)
			}
		}
	}
	return n
}
