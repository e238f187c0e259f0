package cluster

import (
	"context"
	"time"

	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster/internal/clustercheck"
	"github.com/lianadb/liana/server/health"
)

// scrubCatalog implements clustercheck.Catalog.
type scrubCatalog struct{ client *catalogClient }

func (c scrubCatalog) IsLeader() bool { return c.client.replica.isLeader() }

func (c scrubCatalog) LoadScrub() []byte { return c.client.maps.Map().Scrub }

func (c scrubCatalog) SaveScrub(ctx context.Context, encoded []byte) error {
	return c.client.edit(ctx, catalog.AnyVersion, &catalogv1.RecordScrub{Scrub: encoded})
}

// checkHealth describes the consistency checks of the cluster. now is the cluster time.
func checkHealth(mp *catalog.Map, reports nodeReports, now time.Time) health.Checks {
	unverified := map[uint32]bool{}
	for node, report := range reports { // any order: fills a set
		if mp.IsNonVotingStandby(node) { // It may not have learned of a clean check yet.
			continue
		}
		for _, id := range report.GetUnverifiedShards() {
			unverified[id] = true
		}
	}

	state := clustercheck.DecodeScrub(mp.Scrub)
	return health.Checks{
		Success:          state.GetSuccessTime(),
		RunningSince:     state.GetProgress().GetStartTime(),
		Now:              now.Unix(),
		Faults:           state.GetFaults(),
		Skipped:          state.GetSkipped(),
		UnverifiedShards: len(unverified),
	}
}

func (h *healthPoller) hasUnverifiedShards() bool {
	cluster := h.LastPoll()
	return cluster != nil && cluster.Checks.UnverifiedShards > 0
}
