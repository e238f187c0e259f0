package cluster

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lianadb/liana/kv/catalog"
)

// clusterWarnings describes unreachable nodes and stuck shards for `liana cluster status`.
func (l *reconciler) clusterWarnings(mp *catalog.Map, status catalog.ClusterStatus, now time.Time) []string {
	var out []string
	var notReplaced []string // dead nodes that are not replaced because there are too many
	for i := range mp.Nodes {
		n := &mp.Nodes[i]
		downtime := l.unreachableFor(n.ID, now).Round(time.Second)
		switch {
		case n.State == catalog.Removed || !status.Unreachable[n.ID] || !hasReplicas(mp, n.ID):
		case n.IsDraining():
			out = append(out, fmt.Sprintf("node %s is unreachable and %s: its replicas are being rebuilt on other nodes", n.ID, n.State))
		case status.Dead[n.ID]:
			out = append(out, fmt.Sprintf("node %s is considered dead: its replicas are being rebuilt on other nodes", n.ID))
		case downtime > l.deadAfter:
			notReplaced = append(notReplaced, n.ID)
		default:
			out = append(out, fmt.Sprintf("node %s has been unreachable for %v: its replicas will be rebuilt on other nodes after %v",
				n.ID, downtime, l.deadAfter))
		}
	}
	if len(notReplaced) > 0 {
		out = append(out, fmt.Sprintf("%d nodes are unreachable, which exceeds cluster.max_dead_nodes (%d), so none will be replaced; "+
			"restart them, or remove lost nodes with `liana cluster remove-node`: %s",
			len(notReplaced), maxDead(mp, l.maxDead), abbreviate(notReplaced)))
	}
	for _, s := range catalog.MakePlan(mp, status).Stuck {
		out = append(out, s.Message)
	}
	return out
}

// abbreviate formats the first few IDs, followed by the number omitted.
func abbreviate(ids []string) string {
	const limit = 6
	if len(ids) <= limit {
		return strings.Join(ids, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(ids[:limit], ", "), len(ids)-limit)
}

// warningList holds the reconciler's latest warnings so that the node can include them in its
// status report.
type warningList struct {
	log  *slog.Logger
	mu   sync.Mutex
	list []string
}

func (w *warningList) set(warnings []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, text := range warnings {
		if !slices.Contains(w.list, text) {
			w.log.Debug("new cluster warning", "warning", text)
		}
	}
	w.list = warnings
}

func (w *warningList) get() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.list
}
