package cluster

import (
	"fmt"
	"time"
)

// lostMapTimeout is much longer than a deposed leader takes to step down.
const lostMapTimeout = 10 * time.Second

// lostMapDetector notices that a gateway has a cluster map that the catalog has lost. Such a gateway would ignore the
// next versions of the map, so it would accept revoked keys and write with a schema that no longer exists.
type lostMapDetector struct {
	version uint64    // a version that the catalog's leader lacks, or 0
	since   time.Time // of the first poll that has shown that
}

// observe returns an error once the catalog's leader has lacked a version for lostMapTimeout. version is that of
// this node's map before it has requested the reports.
func (d *lostMapDetector) observe(version uint64, reports nodeReports, now time.Time) error {
	current, known := catalogVersion(reports)
	switch {
	case !known || current >= version:
		*d = lostMapDetector{}
	case current >= d.version:
		*d = lostMapDetector{version: version, since: now}
	case now.Sub(d.since) >= lostMapTimeout:
		return fmt.Errorf("the cluster map has gone back from version %d to %d, probably through a disk snapshot; "+
			"start this gateway again, with an empty data directory if it has one", version, current)
	}
	return nil
}

// catalogVersion returns the map version of the catalog's leader. That is unknown while the leader has unapplied
// entries, because its followers may be ahead of it.
func catalogVersion(reports nodeReports) (version uint64, known bool) {
	for _, report := range reports {
		for _, r := range report.GetReplicas() {
			if r.GetShard() == catalogShard && r.GetLeader() && !r.GetFailed() && r.GetApplied() >= r.GetLastIndex() {
				version = max(version, report.GetMapVersion())
			}
		}
	}
	return version, version > 0
}
