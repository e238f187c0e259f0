package archiver

import (
	"context"
	"time"

	"github.com/lianadb/liana/kv/backup"
)

const (
	fullScrubInterval = time.Hour
	// The oldest backup is checked less often, because the whole archive follows it.
	historyScrubInterval     = time.Hour
	fullHistoryScrubInterval = 24 * time.Hour
)

// A scrubber looks for damage to a backup and the segments after it. Each check finds the files that are lost or
// have the wrong size, and verifies the checksums of new segments. A full scrub verifies all checksums.
type scrubber struct {
	fullInterval time.Duration

	lastFull   time.Time
	lastBackup string           // the name of the last backup whose blocks were all read
	verified   map[string]int64 // the size of each segment when it was read, by ID
}

func (s *scrubber) check(ctx context.Context, repo *backup.Repository, m *backup.Manifest) error {
	if err := repo.CheckStored(ctx, m); err != nil {
		return err
	}

	full := time.Since(s.lastFull) >= s.fullInterval
	if full || m.Name != s.lastBackup {
		for _, shard := range m.Shards {
			if err := repo.ReadEach(ctx, &shard, func(*backup.Block, []byte) error { return nil }); err != nil {
				return err
			}
		}
		s.lastBackup = m.Name
	}
	if full {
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
