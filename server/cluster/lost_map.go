package cluster

import (
	"fmt"
	"hash/crc32"
	"time"

	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

// lostMapTimeout is much longer than a deposed leader takes to step down.
const lostMapTimeout = 10 * time.Second

const lostMapAdvice = "probably through a disk snapshot; " +
	"start this gateway again, with an empty data directory if it has one"

// mapChecksum covers the parts of a map that a node receives only when they change.
func mapChecksum(mp *catalog.Map) uint32 {
	return crc32.Update(crc32.ChecksumIEEE(mp.Schema), crc32.IEEETable, mp.Keys)
}

// lostMapDetector notices that a gateway has a cluster map that the catalog has lost. Such a gateway would ignore the
// next versions of the map, so it would accept revoked keys and write with a schema that no longer exists.
type lostMapDetector struct {
	version uint64    // a version that the catalog's leader lacks, or 0
	since   time.Time // of the first poll that has shown that
}

// observe returns an error once the catalog's leader has lacked a version for lostMapTimeout, or has another map with
// that version. mp is this node's map from before it has requested the reports.
func (d *lostMapDetector) observe(mp *catalog.Map, reports nodeReports, now time.Time) error {
	leader := catalogLeaderReport(reports)
	version := mp.Version
	current := leader.GetMapVersion()

	switch {
	case current == version && leader.GetMapChecksum() != mapChecksum(mp):
		return fmt.Errorf("the cluster map has gone back and reached version %d again, %s", version, lostMapAdvice)
	case current == 0 || current >= version:
		*d = lostMapDetector{}
	case current >= d.version:
		*d = lostMapDetector{version: version, since: now}
	case now.Sub(d.since) >= lostMapTimeout:
		return fmt.Errorf("the cluster map has gone back from version %d to %d, %s", version, current, lostMapAdvice)
	}
	return nil
}

// catalogLeaderReport returns the report of the catalog's leader, or nil. It ignores a leader with unapplied entries,
// because its followers may be ahead of it.
func catalogLeaderReport(reports nodeReports) (leader *peerv1.GetReplicasResponse) {
	for _, report := range reports {
		for _, r := range report.GetReplicas() {
			leads := r.GetShard() == catalogShard && r.GetLeader() && !r.GetFailed()
			if leads && r.GetApplied() >= r.GetLastIndex() && report.GetMapVersion() > leader.GetMapVersion() {
				leader = report
			}
		}
	}
	return leader
}
