package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/backup/archiver"
	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/kv/backup"
)

const (
	// segmentLead is by how much the changes in a segment may be later than its time, in microseconds.
	segmentLead = int64(time.Minute / time.Microsecond)
	// maxListedDeletions limits the vertices that an error names.
	maxListedDeletions = 20
)

// deletionsToRepeat returns the deletions of vertices that the restore of p must repeat. It fails if the location knows
// of any that followed an earlier moment than the latest, and no flag has decided about them. They may be requests for
// erasure, or the very mistake that the restore is meant to reverse.
func (f *restoreFlags) deletionsToRepeat(
	ctx context.Context, env *cli.Env, repo *backup.Repository, p RestorePoint,
) ([]restore.Deletion, error) {
	if f.restoreErased {
		return nil, nil
	}
	if p.isLatest { // Its last segment can have the first changes after it.
		return findDeletions(ctx, env, repo, []backup.Chain{p.chain}, p.time, p.lacks)
	}

	chains, err := repo.ChainsFrom(ctx, p.ClusterID)
	if err != nil {
		return nil, err
	}
	deletions, err := findDeletions(ctx, env, repo, chains, p.time, p.lacks)
	if err != nil {
		return nil, err
	}
	if len(deletions) == 0 || f.keepErased {
		return deletions, nil
	}

	return nil, fmt.Errorf("the restore would bring back vertices that were deleted after %s, so nothing was changed; "+
		"add --keep-erased to delete them again, or --restore-erased to bring them back. The archive has %s:%s",
		cli.FormatTime(p.time), cli.Plural(len(deletions), "such deletion"), listDeletions(ctx, repo, p, deletions))
}

// findDeletions returns the last deletion of each vertex that isWanted accepts, oldest first. It reads the segments of
// the chains that can have changes after the time since.
func findDeletions(
	ctx context.Context, env *cli.Env, repo *backup.Repository, chains []backup.Chain, since int64,
	isWanted func(*backup.Segment, *restore.Change) bool,
) ([]restore.Deletion, error) {
	var segments []backup.SegmentInfo
	seen := map[string]bool{} // Chains that have forked share segments.
	for _, s := range slices.Concat(chains...) {
		if !seen[s.ID] && s.Time >= since-segmentLead {
			segments = append(segments, s)
		}
		seen[s.ID] = true
	}

	byVertex := map[graph.Vertex]restore.Deletion{}
	damaged, err := repo.ReadIntactSegments(ctx, segments, func(s *backup.Segment) error {
		if err := archiver.CheckLevel("the change archive", s.FeatureLevel); err != nil {
			return err
		}

		return restore.ForEachChange(s.Rows, func(c *restore.Change) error {
			d, ok := c.Deletion()
			if ok && isWanted(s, c) && d.Time > byVertex[d.Vertex].Time {
				byVertex[d.Vertex] = d
			}
			return nil
		})
	})
	if err != nil {
		return nil, fmt.Errorf("looking for later deletions of vertices: %w", err)
	}
	if damaged > 0 {
		env.Logf("warning: the deletions of vertices in %s of the archive are unknown",
			cli.Plural(damaged, "damaged segment"))
	}

	byTime := func(a, b restore.Deletion) int { return cmp.Compare(a.Time, b.Time) }
	return slices.SortedFunc(maps.Values(byVertex), byTime), nil
}

// lacks reports whether the deletion c followed p.
func (p RestorePoint) lacks(_ *backup.Segment, c *restore.Change) bool {
	// A request can join a job that had started by then, and that the restore continues anyway.
	return min(c.CommitTime, c.Job.StartTime) > p.timeOf(c.Slot)
}

// timeOf returns the commit time up to which p has the changes of a slot.
func (p RestorePoint) timeOf(slot graph.Slot) int64 {
	if p.chain != nil {
		return p.time
	}

	for _, s := range p.Shards {
		if graph.Slot(s.FirstSlot) <= slot && slot <= graph.Slot(s.LastSlot) {
			return s.Time
		}
	}
	return p.time
}

// listDeletions formats the first deletions, each on a new line. It omits them if the backup is unreadable.
func listDeletions(ctx context.Context, repo *backup.Repository, p RestorePoint, deletions []restore.Deletion) string {
	rows, err := archiver.OpenLookup(ctx, repo, p.Manifest)
	if err != nil {
		return fmt.Sprintf("\n  their names are unknown: %v", err)
	}

	var list strings.Builder
	for _, d := range deletions[:min(len(deletions), maxListedDeletions)] {
		name := rows.Schema.DescribeVertex(d.Vertex)
		if text, _ := rows.StringID(ctx, d.Vertex); text != "" { // After an error, the line has the internal ID.
			name = rows.Schema.VertexTypeName(d.Vertex.Type) + ":" + cli.Escape(text)
		}
		fmt.Fprintf(&list, "\n  %s at %s by %s", name, cli.FormatTime(d.Time), cli.Escape(d.Caller))
	}
	if more := len(deletions) - maxListedDeletions; more > 0 {
		fmt.Fprintf(&list, "\n  and %d more", more)
	}
	return list.String()
}

// repeatDeletions deletes vertices from the unpacked data, so that they never reach the cluster. now is the moment of
// that data.
func (a *UnpackedBackup) repeatDeletions(
	ctx context.Context, env *cli.Env, now int64, deletions []restore.Deletion,
) error {
	if len(deletions) == 0 {
		return nil
	}

	env.Logf("repeating %s of vertices", cli.Plural(len(deletions), "later deletion"))
	if err := a.Erase(ctx, now, deletions); err != nil {
		return err
	}
	return a.Verify(ctx)
}
