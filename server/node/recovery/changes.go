package recovery

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/node/internal/quorum"
	"github.com/lianadb/liana/server/peer"
	"github.com/lianadb/liana/server/sink"
)

const (
	// fetchTimeout limits a request to the promoted nodes.
	fetchTimeout = 10 * time.Second
	// scratchDir is the directory, within the data directory, of a temporary copy of the state store.
	scratchDir = "changes.tmp"
)

// WriteLostChanges prints the changes of this node that a later epoch lacks, as one sink.Event per line, and then
// one JobEvent for each vertex job that the epoch lacks. It asks the other nodes for their promotion. If some changes
// are not available, it prints the others and then returns an error.
//
// It changes no replica, and its requests do not state an epoch, so they cannot make a node stop.
func (d *Dir) WriteLostChanges(ctx context.Context) (err error) {
	replicas, err := d.loadReplicas()
	if err != nil {
		return err
	}
	certs, err := d.cfg.Cluster.TLS.Load(d.log)
	if err != nil {
		return err
	}

	endpoint := func(n *catalog.Node) peer.Endpoint {
		return peer.Endpoint{Node: n.ID, Addr: n.PeerAddr, Dial: d.cfg.Host.Dial, TLS: certs.ClientConfig}
	}
	plan, err := d.findPlan(ctx, endpoint)
	if err != nil {
		return err
	}

	end, err := d.findEpochEnd(plan)
	if err != nil {
		return err
	}

	// After a crash, the last changes are only in the Raft logs. They are applied to a copy of the state.
	path := filepath.Join(d.dir.Path(), scratchDir)
	if err := os.RemoveAll(path); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(path)) }()
	if err := d.stores.State.Checkpoint(path); err != nil {
		return err
	}

	opts := pebblekv.Options{Profile: pebblekv.State, Merger: graph.Merger()}
	scratch, err := pebblekv.Open(path, opts)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, scratch.Close()) }()

	names := &stringIDs{local: scratch, plan: plan, endpoint: endpoint, clients: map[string]*peer.Client{}}
	defer names.close()
	return d.writeShards(ctx, scratch, replicas, end, names)
}

// findPlan returns the plan of a recovery that has started a later epoch than this node's.
func (d *Dir) findPlan(ctx context.Context, endpoint func(*catalog.Node) peer.Endpoint) (*cluster.Recovery, error) {
	id := d.dir.Identity()
	nodes := map[string]peer.Endpoint{}
	for _, n := range d.lastMap.Nodes {
		if n.IsStorageMember() && n.ID != id.NodeID {
			nodes[n.ID] = endpoint(&n)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	promotion, err := quorum.FetchDecision(ctx, nodes, id.Epoch.Number, func(string, uint32) bool { return false })
	if err != nil {
		return nil, fmt.Errorf("no node has reported a promotion (%v); check that this machine reaches the peer "+
			"ports of the promoted nodes, and pass the node's --config if they use TLS", err)
	}
	return promotion.Plan()
}

// findEpochEnd returns the end of this node's epoch. The plan may be that of a later recovery.
func (d *Dir) findEpochEnd(plan *cluster.Recovery) (cluster.EpochEnd, error) {
	id := d.dir.Identity()
	from := plan.Survivors[0]
	for _, end := range plan.EpochEnds() {
		if from.ClusterID == id.ClusterID && end.Epoch == id.Epoch {
			return end, nil
		}
	}

	return cluster.EpochEnd{}, fmt.Errorf("the recovery has ended epoch %v of cluster %s, but this node is in "+
		"epoch %v of cluster %s, so their changes cannot be compared",
		from.Epoch, from.ClusterID, id.Epoch, id.ClusterID)
}

func (d *Dir) writeShards(
	ctx context.Context, scratch kv.Store, replicas []shard.StoredReplica, end cluster.EpochEnd, names *stringIDs,
) error {
	// All logs are replayed first, because a change can use a string ID of any shard.
	logs := map[uint32]*replica.StoredLog{}
	lastTimes := map[uint32]int64{}
	for _, r := range replicas {
		if r.Shard == catalog.CatalogShard || r.LastIndex == 0 {
			continue
		}

		log, err := replica.OpenStoredLog(scratch, r.Shard, func(apply func(kv.LogEntry) error) error {
			return d.stores.Shards.ReplayUnapplied(r.Shard, apply)
		})
		if err != nil {
			return err
		}
		defer log.Close()
		logs[r.Shard] = log
		lastTimes[r.Shard] = r.LastTime
		if cut, ok := end.Cuts[r.Shard]; ok {
			end.Cuts[r.Shard] = cut.ForReplica(r.Term)
		}
	}

	for _, id := range slices.Sorted(maps.Keys(end.Cuts)) {
		if logs[id] == nil {
			d.log.Warn("this node has no replica of a recovered shard; run the command on a node that has one",
				"shard", id)
		}
	}

	var gaps []error
	for _, id := range slices.Sorted(maps.Keys(logs)) {
		log := logs[id]
		lost, isLossy := cutOf(end, id, log)
		if !isLossy {
			continue
		}

		// After a crash, the position of the cut can be far too low. A change that the cluster has kept then proves
		// that the log reaches back far enough, unless the shard's clock has been reset since the cut.
		isComplete := log.Trimmed <= lost.After
		isKept := func(c graph.Change) bool { return c.CommitTime < lost.Since && lost.Since <= lastTimes[id] }

		err := log.ForEachBatch(ctx, lost.After, func(changes []graph.Change) error {
			isComplete = isComplete || slices.ContainsFunc(changes, isKept)
			for _, c := range changes {
				if c.Kind == graph.SlotsMoved && logs[c.Child] == nil {
					d.log.Warn("this node has no replica of a shard that was split off; run the command on a node "+
						"that has one", "shard", c.Child)
				}
			}
			return d.writeBatch(ctx, log, lost, changes, names)
		})
		if err != nil {
			return fmt.Errorf("shard %d: %w", id, err)
		}

		if !isComplete {
			gaps = append(gaps, fmt.Errorf("shard %d: the output is incomplete, because the cluster continued after "+
				"position %d, but this change log reaches back only to position %d", id, lost.After, log.Trimmed))
		}
	}

	if err := d.writeLostJobs(ctx, logs, end, names); err != nil {
		return err
	}

	if names.missing > 0 {
		gaps = append(gaps, fmt.Errorf("%d string IDs are on neither this node nor the promoted ones, and were "+
			"printed as %s followed by the internal ID", names.missing, unknownIDPrefix))
	}
	return errors.Join(gaps...)
}

// cutOf returns the cut of a shard. isLossy is false if the shard has kept its quorum.
func cutOf(end cluster.EpochEnd, id uint32, log *replica.StoredLog) (c cluster.Cut, isLossy bool) {
	if cut, ok := end.Cuts[id]; ok {
		return cut, true
	}
	if slices.Contains(end.Shards, id) || log.Origin == nil {
		return cluster.Cut{}, false
	}
	return cluster.Cut{After: log.Origin.Base}, true // The split itself was lost.
}

func (d *Dir) writeBatch(
	ctx context.Context, log *replica.StoredLog, lost cluster.Cut, changes []graph.Change, names *stringIDs,
) error {
	changes = slices.DeleteFunc(changes, func(c graph.Change) bool {
		return c.CommitTime < lost.Since || !new(watch.Filter).Matches(log.Schema, &c)
	})
	if err := names.annotate(ctx, log.Schema, changes); err != nil {
		return err
	}

	events, err := sink.Describe(log.Schema, changes)
	if err != nil {
		return err
	}

	return writeLines(d.out, events)
}

// writeLines prints each event as a line of JSON.
func writeLines[E any](w io.Writer, events []E) error {
	out := bufio.NewWriter(w)
	encoder := json.NewEncoder(out)
	for i := range events {
		if err := encoder.Encode(&events[i]); err != nil {
			return err
		}
	}
	return out.Flush()
}
