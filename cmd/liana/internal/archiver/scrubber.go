package archiver

import (
	"context"
	"time"

	"github.com/lianadb/liana/kv/backup"
)

const fullScrubInterval = time.Hour

// A scrubber looks for damage to a backup and the segments after it. Each check finds the files that are lost or
// have the wrong size, and verifies the checksums of new segments. A full scrub verifies all checksums.
type scrubber struct {
	lastFull time.Time
	verified map[string]int64 // the size of each segment when it was read, by ID
}

func (s *scrubber) check(ctx context.Context, repo *backup.Repository, m *backup.Manifest) error {
	if err := repo.CheckStored(ctx, m); err != nil {
		return err
	}
	if time.Since(s.lastFull) >= fullScrubInterval {
		for _, shard := range m.Shards {
			if err := repo.ReadEach(ctx, &shard, func(*backup.Block, []byte) error { return nil }); err != nil {
				return err
			}
		}
		s.lastFull = time.Now()
		s.verified = map[string]int64{}
	}
	return s.checkSegments(ctx, repo, m)
}

func (s *scrubber) checkSegments(ctx context.Context, repo *backup.Repository, m *backup.Manifest) error {
	chains, err := repo.Chains(ctx)
	if err != nil {
		return err
	}
	chain, err := repo.ChainAfter(ctx, chains, m)
	if err != nil {
		return err
	}

	sizes, err := repo.SegmentSizes(ctx)
	if err != nil {
		return err
	}

	var unread backup.Chain
	for _, info := range chain {
		if size, ok := s.verified[info.ID]; !ok || size != sizes[info.ID] {
			unread = append(unread, info)
		}
	}

	return repo.ReadSegments(ctx, unread, func(segment *backup.Segment) error {
		s.verified[segment.ID] = sizes[segment.ID]
		return nil
	})
}
