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
	toRepair := map[uint32]bool{}
	for node, report := range reports { // any order: fills a set
		if mp.IsNonVotingStandby(node) { // It may not have learned of the end of a repair yet.
			continue
		}
		for _, id := range report.GetShardsToRepair() {
			toRepair[id] = true
		}
	}

	state := clustercheck.DecodeScrub(mp.Scrub)
	return health.Checks{
		Success:        state.GetSuccessTime(),
		RunningSince:   state.GetProgress().GetStartTime(),
		Step:           state.GetProgress().GetStep(),
		Now:            now.Unix(),
		Faults:         state.GetFaults(),
		Skipped:        state.GetSkipped(),
		ShardsToRepair: len(toRepair),
	}
}

func (h *healthPoller) needsRepair() bool {
	cluster := h.LastPoll()
	return cluster != nil && cluster.Checks.ShardsToRepair > 0
}
