package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/kv/catalog"
)

// clusterWarnings describes unreachable nodes and stuck shards for `liana cluster status`.
func (l *reconciler) clusterWarnings(mp *catalog.Map, status catalog.ClusterStatus, now time.Time) []string {
	var out []string
	var notReplaced []string // past the deadline, but too many to replace
	for i := range mp.Nodes {
		n := &mp.Nodes[i]
		downtime := l.unreachableFor(n.ID, now).Round(time.Second)
		switch {
		case n.State == catalog.Removed || !status.Unreachable[n.ID] || !hasReplicas(mp, n.ID):
		case n.IsDraining():
			out = append(out, fmt.Sprintf("node %s is unreachable and %s: its replicas are being rebuilt on other nodes", n.ID, n.State))
		case status.Dead[n.ID]:
			out = append(out, fmt.Sprintf("node %s is considered dead: its replicas are being rebuilt on other nodes", n.ID))
		case downtime > l.m.cfg.DeadAfter:
			notReplaced = append(notReplaced, n.ID)
		default:
			out = append(out, fmt.Sprintf("node %s has been unreachable for %v: its replicas will be rebuilt on other nodes after %v",
				n.ID, downtime, l.m.cfg.DeadAfter))
		}
	}
	if len(notReplaced) > 0 {
		out = append(out, fmt.Sprintf("%d nodes are unreachable, which exceeds cluster.max_dead_nodes (%d), so none will be replaced; "+
			"restart them, or remove lost nodes with `liana cluster remove-node`: %s", len(notReplaced), maxDead(mp, l.m.cfg.MaxDead), notReplaced[0]+andMore(notReplaced[1:])))
	}
	for _, s := range catalog.MakePlan(mp, status).Stuck {
		out = append(out, s.Message)
	}
	return out
}

func andMore(ids []string) string {
	const most = 5
	text := ""
	for _, id := range ids[:min(most, len(ids))] {
		text += ", " + id
	}
	if more := len(ids) - most; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// tell keeps the remarks for who asks, and logs those that are new.
func (l *reconciler) tell(warnings []string) {
	l.mu.Lock()
	old := l.told
	l.told = warnings
	l.mu.Unlock()
	for _, r := range warnings {
		if !slices.Contains(old, r) {
			l.m.cfg.Log.Debug("cluster", "remark", r)
		}
	}
}

func (l *reconciler) remarked() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.told
}
