package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/wait"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

const (
	joinAttemptTimeout = 5 * time.Second
	minJoinRetryDelay  = 100 * time.Millisecond
	maxJoinRetryDelay  = time.Second
	joinLogInterval    = 10 * time.Second
	followInterval     = 250 * time.Millisecond
	rejoinInterval     = 2 * time.Second
)

// membership describes the cluster that has accepted a join request.
type membership struct {
	Map   *catalog.Map
	Epoch epoch.Epoch
}

// joinRequest returns a request to register this node. clusterID is empty if the node is new.
func (d *discovery) joinRequest(nodeID, clusterID string) *peerv1.JoinRequest {
	self := d.self
	self.ID = nodeID
	return &peerv1.JoinRequest{ClusterId: clusterID, Version: d.version, Node: self.Proto()}
}

// register repeats an idempotent join request until a seed accepts or rejects it. The error wraps
// datadir.ErrJoinRejected only if it is certain that no attempt registered the node. It calls onWait after each
// round in which no seed has done either.
//
// There is no timeout. If nodes exited while they wait for each other, a supervisor's restart delay
// could keep them from ever running at the same time.
func (d *discovery) register(ctx context.Context, req *peerv1.JoinRequest, onWait func()) (*membership, error) {
	ambiguous := false
	for nextLog, delay := time.Now(), minJoinRetryDelay; ; delay = min(delay*3/2, maxJoinRetryDelay) {
		var reasons []string
		for _, seed := range d.seeds {
			m, node, err := d.registerVia(ctx, seed, req)
			is := func(target error) bool { return errors.Is(err, target) }

			switch {
			case node != nil:
				err = fmt.Errorf("node %s has not joined a cluster", seed)
			case err == nil:
				return m, nil
			case ctx.Err() != nil:
				return nil, ctx.Err()
			case is(kv.ErrOutcomeUnknown) || is(graph.ErrConnectionLost) || is(context.DeadlineExceeded):
				ambiguous = true
			case is(graph.ErrUnreachable) || is(kv.ErrNotLeader) || is(kv.ErrStopped):
			case ambiguous:
				return nil, err
			default:
				return nil, fmt.Errorf("%w: %w", datadir.ErrJoinRejected, err)
			}

			reasons = append(reasons, err.Error())
		}

		onWait()
		if len(reasons) > 0 && !time.Now().Before(nextLog) {
			d.log.Warn("waiting to join a cluster", "reason", strings.Join(reasons, "; "))
			nextLog = time.Now().Add(joinLogInterval)
		}

		if wait.Sleep(ctx, delay) != nil {
			return nil, ctx.Err()
		}
	}
}

// registerVia sends one join request. It returns the membership, or a description of the seed if
// that node is itself waiting for a cluster.
func (d *discovery) registerVia(
	ctx context.Context, seed string, req *peerv1.JoinRequest,
) (*membership, *peerv1.WaitingNode, error) {
	ctx, cancel := context.WithTimeout(ctx, joinAttemptTimeout)
	defer cancel()

	client, err := d.pool.DialClient(seed)
	if err != nil {
		return nil, nil, err
	}
	defer client.Close()

	if req.GetClusterId() == "" {
		waiting, err := d.checkClock(ctx, client)
		if err != nil {
			return nil, nil, err
		}
		if waiting != nil {
			return nil, waiting, nil
		}
	}

	resp, err := client.Join(ctx, req)
	if err != nil {
		return nil, resp.GetWaiting(), err
	}
	if waiting := resp.GetWaiting(); waiting != nil {
		return nil, waiting, nil
	}

	m, err := catalog.DecodeMap(resp.GetMap())
	if err != nil {
		return nil, nil, err
	}
	if want := req.GetClusterId(); want != "" && want != m.ClusterID {
		return nil, nil, fmt.Errorf("%w: %s is a member of cluster %s, but this node joined cluster %s",
			catalog.ErrWrongCluster, seed, m.ClusterID, want)
	}

	e, err := epoch.Parse(resp.GetEpoch())
	if err != nil {
		return nil, nil, err
	}
	return &membership{Map: m, Epoch: e}, nil, nil
}

// rejoinWhileNotReady lets a gateway recover if none of the nodes in its cluster map can be reached
// any more. It gets a current map from the seeds. If they now belong to a new cluster, the node
// fails, so that a supervisor restarts it.
func (n *instance) rejoinWhileNotReady() {
	d := n.discovery
	req := d.joinRequest(d.self.ID, n.dir.Identity().ClusterID)
	for attempt := 0; len(d.seeds) > 0 && wait.Sleep(n.lifetime, rejoinInterval) == nil; attempt++ {
		if n.server.Readiness() == nil {
			continue
		}
		joined, _, err := d.registerVia(n.lifetime, d.seeds[attempt%len(d.seeds)], req)
		if joined != nil {
			err = d.maps.Apply(joined.Map.Since(0))
		}
		if errors.Is(err, catalog.ErrWrongCluster) {
			n.cancel(err)
		} else if err != nil {
			d.log.Debug("failed to rejoin the cluster", "error", err)
		}
	}
}
