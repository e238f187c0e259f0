package quorum

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/internal/backend"
	"github.com/lianadb/liana/server/peer"
)

// mandate describes an attempt to its coordinator.
type mandate struct {
	number uint32
	region string
	nodes  map[string]peer.Endpoint // the participants, including the coordinator
}

// errInProgress means that nodes are frozen or changing their epoch, so that Promote has nothing to do yet.
var errInProgress = errors.New("a promotion is in progress")

func rejectf(format string, args ...any) error {
	return fmt.Errorf("%w: %s", backend.ErrOperationRejected, fmt.Sprintf(format, args...))
}

// Promote implements backend.Promoter. Attach must be called first.
func (a *Agent) Promote(ctx context.Context, req *pb.PromoteRegionRequest) (*pb.PromoteRegionResponse, error) {
	mp := a.cfg.Map()
	region := mp.RegionOf(a.self)
	if err := a.checkRequest(mp, req); err != nil {
		return nil, err
	}

	res, err := a.promote(ctx, req, region)
	if errors.Is(err, errInProgress) {
		return &pb.PromoteRegionResponse{State: pb.PromoteRegionResponse_IN_PROGRESS, Region: region}, nil
	}
	return res, err
}

func (a *Agent) checkRequest(mp *catalog.Map, req *pb.PromoteRegionRequest) error {
	if self := mp.Node(a.self); self == nil || !self.Storage {
		return rejectf("this node is not a storage node; send the command to one that has survived")
	}
	if want, region := req.GetRegion(), mp.RegionOf(a.self); want != "" && want != region {
		return rejectf("this node is in region %q, not in %.64q; send the command to a node there", region, want)
	}
	for _, id := range req.GetLost() {
		if mp.Node(id) == nil {
			return rejectf("lost node %.64q is not in the cluster; `liana cluster status` lists the nodes", id)
		}
	}

	var failure error
	a.update(func(s *State) {
		if req.GetApply() {
			failure = s.failure
			s.failure = nil
		}
	})
	if failure != nil {
		return rejectf("the last attempt changed nothing, so you can repeat the command: %v", failure)
	}
	return nil
}

func (a *Agent) promote(
	ctx context.Context, req *pb.PromoteRegionRequest, region string,
) (*pb.PromoteRegionResponse, error) {
	// The overview comes first. A shard that has a leader in it has applied its log, so the reports include the
	// child of any split in that log, which needs a promotion of its own.
	overview, shardsToRepair := a.running.Overview(ctx)
	nodes := a.storageNodes()
	survivors, silent, err := a.survey(ctx, nodes)
	if err != nil {
		return nil, err
	}

	promotion := cluster.NewPromotion(cluster.NextEpochNumber(survivors), region, survivors)
	plan, planErr := promotion.Plan()
	if errors.Is(planErr, cluster.ErrQuorumIntact) {
		return a.describeIntact(overview, shardsToRepair, region, req.GetLost())
	}
	if err := a.checkLost(promotion, overview, silent, req.GetLost()); err != nil {
		return nil, err
	}
	if planErr != nil {
		return nil, rejectf("%v", planErr)
	}
	if !req.GetApply() {
		return describe(plan, pb.PromoteRegionResponse_PREVIEW), nil
	}

	maps.DeleteFunc(nodes, func(id string, _ peer.Endpoint) bool { return promotion.Survivor(id) == nil })
	if err := a.freezeAll(ctx, &mandate{promotion.Epoch.Number, region, nodes}); err != nil {
		return nil, err
	}
	return describe(plan, pb.PromoteRegionResponse_IN_PROGRESS), nil
}

// survey returns the reports of the running nodes, and the errors of the others by node ID.
func (a *Agent) survey(
	ctx context.Context, nodes map[string]peer.Endpoint,
) (survivors []cluster.Survivor, silent map[string]error, _ error) {
	surveyCtx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	responses, silent := a.collect(surveyCtx, nodes, func(*peerv1.GetReportResponse) bool { return true })
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}
	if err := silent[a.self]; err != nil {
		return nil, nil, err
	}

	own := a.cfg.Dir.Identity().Epoch
	for _, id := range slices.Sorted(maps.Keys(responses)) {
		res := responses[id]
		if res.GetFrozenFor() != 0 || len(res.GetReport()) == 0 {
			return nil, nil, errInProgress
		}

		var s cluster.Survivor
		if err := json.Unmarshal(res.GetReport(), &s); err != nil {
			return nil, nil, fmt.Errorf("report of node %s: %w", id, err)
		}

		switch {
		case s.Epoch == own:
			survivors = append(survivors, s)
		case s.Epoch.Conflicts(own):
			return nil, nil, rejectf("a separate recovery has put node %s in epoch %v; stop the nodes of one side",
				id, s.Epoch)
		case own.After(s.Epoch) && !a.tookPart(id): // The node is lost, and stops as soon as it meets this epoch.
		default:
			return nil, nil, errInProgress
		}
	}
	return survivors, silent, nil
}

// tookPart reports whether a node was a survivor in the promotion that started this epoch.
func (a *Agent) tookPart(node string) bool {
	p := a.currentPromotion()
	return p != nil && p.Survivor(node) != nil
}

// collect asks nodes for their reports until each has given a final response, or ctx ends. It returns those
// responses, and the errors of the remaining nodes.
func (a *Agent) collect(
	ctx context.Context, nodes map[string]peer.Endpoint, isFinal func(*peerv1.GetReportResponse) bool,
) (map[string]*peerv1.GetReportResponse, map[string]error) {
	responses := map[string]*peerv1.GetReportResponse{}
	errs := map[string]error{}

	var mu sync.Mutex
	var calls sync.WaitGroup
	for id, node := range nodes { // any order: the calls are concurrent
		calls.Go(func() {
			res, err := a.awaitReport(ctx, node, isFinal)

			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				errs[id] = err
			} else {
				responses[id] = res
			}
		})
	}

	calls.Wait()
	return responses, errs
}

func (a *Agent) awaitReport(
	ctx context.Context, node peer.Endpoint, isFinal func(*peerv1.GetReportResponse) bool,
) (res *peerv1.GetReportResponse, err error) {
	req := new(peerv1.GetReportRequest)
	for {
		if node.Node == a.self {
			res, err = a.GetReport(ctx, req)
		} else {
			res, err = peer.CallPromotion(ctx, node, peerv1.PromotionClient.GetReport, req)
		}
		if err == nil && isFinal(res) {
			return res, nil
		}

		if wait.Sleep(ctx, pollInterval) != nil {
			if err != nil {
				return nil, err
			}
			return nil, fmt.Errorf("node %s has not stopped its replicas", node.Node)
		}
	}
}

// checkLost returns an error unless the operator has declared exactly the silent nodes to be lost.
func (a *Agent) checkLost(
	p *cluster.Promotion, overview *pb.GetClusterResponse, silent map[string]error, declared []string,
) error {
	for _, id := range declared {
		if p.Survivor(id) != nil {
			return rejectf("node %s responds, so it is not lost; stop it, or omit it from --lost", id)
		}
	}

	var isRestarting bool
	a.update(func(s *State) { isRestarting = time.Since(s.appliedAt) < attemptTimeout })

	var missing []string
	for _, id := range slices.Sorted(maps.Keys(silent)) {
		isReachable := slices.ContainsFunc(overview.GetNodes(), func(n *pb.ClusterNode) bool {
			return n.GetId() == id && n.GetReachable()
		})

		switch {
		case isReachable:
			return rejectf("node %s is running, but gave no report; repair its link to this node, or stop it: %v",
				id, silent[id])
		case slices.Contains(declared, id) || a.isPresumedLost(id):
		case isRestarting && a.tookPart(id):
			return errInProgress
		default:
			missing = append(missing, id)
		}
	}

	if len(missing) > 0 {
		return rejectf("some storage nodes do not respond; start them, or give up their data with --lost %s",
			strings.Join(missing, ","))
	}
	return nil
}

// isPresumedLost reports whether a node is in the region that a promotion of this node's region gives up. That is
// the primary region, or the previous one in the middle of a switch.
func (a *Agent) isPresumedLost(node string) bool {
	mp := a.cfg.Map()
	region := mp.RegionOf(node)
	switch {
	case mp.Node(node).State == catalog.Leaving:
		return true
	case region == mp.RegionOf(a.self):
		return false
	case region == mp.PrimaryRegion:
		return true
	case a.tookPart(node): // It may have a voter only because its log was the newest one.
		return false
	}

	return slices.ContainsFunc(mp.Groups(), func(s *catalog.Shard) bool {
		votesThere := func(n catalog.Node) bool { return n.Region == region && s.HasVoter(n.ID) }
		return slices.ContainsFunc(mp.Nodes, votesThere)
	})
}

// describeIntact returns the response for a cluster that needs no promotion, perhaps because it has had one.
func (a *Agent) describeIntact(
	overview *pb.GetClusterResponse, shardsToRepair int, region string, lost []string,
) (*pb.PromoteRegionResponse, error) {
	for _, s := range overview.GetShards() {
		if s.GetStopped() != "" {
			return nil, rejectf("a promotion cannot help: %s", s.GetStopped())
		}
	}

	if region != overview.GetPrimaryRegion() {
		return nil, rejectf("the primary region %s is reachable, and every shard has a quorum; "+
			"run `liana cluster switch %s`, which loses no write", overview.GetPrimaryRegion(), region)
	}

	// An earlier promotion does not answer a request to give up one of its survivors, or a node that joined later.
	promotion := a.currentPromotion()
	if promotion == nil || slices.ContainsFunc(lost, func(id string) bool { return !isGivenUp(promotion, id) }) {
		return nil, rejectf("every shard has a quorum, so there is nothing to recover; " +
			"remove lost nodes with `liana cluster remove-node`")
	}
	if slices.ContainsFunc(overview.GetShards(), func(s *pb.ClusterShard) bool { return s.GetLeader() == "" }) {
		return nil, errInProgress
	}

	plan, err := promotion.Plan()
	if err != nil {
		return nil, err
	}

	res := describe(plan, pb.PromoteRegionResponse_DONE)
	res.Region = region
	res.Epoch = plan.Epoch.String()
	res.ShardsToRepair = uint32(shardsToRepair)
	return res, nil
}

// isGivenUp reports whether a node was in the cluster before a promotion, and did not survive it.
func isGivenUp(p *cluster.Promotion, node string) bool {
	plan, err := p.Plan()
	return err == nil && plan.Newest.Node(node) != nil && p.Survivor(node) == nil
}

func describe(plan *cluster.Recovery, state pb.PromoteRegionResponse_State) *pb.PromoteRegionResponse {
	res := &pb.PromoteRegionResponse{
		State:      state,
		Region:     plan.Region,
		MapVersion: plan.Newest.Version,
		LostNodes:  plan.LostNodes,
	}
	for _, s := range plan.Shards {
		res.Shards = append(res.Shards, &pb.PromotedShard{
			Id:             s.ID,
			Catalog:        s.ID == catalog.CatalogShard,
			Node:           s.Node,
			LastChangeTime: s.Newest.Applied.Now, // Later entries may have replaced committed ones.
			Copies:         uint32(1 + len(s.Learners)),
		})
	}
	return res
}

// freezeAll begins an attempt. If it fails, the nodes that it has frozen notice that when they poll this one.
func (a *Agent) freezeAll(ctx context.Context, m *mandate) (err error) {
	a.update(func(s *State) {
		if s.leading != nil || s.frozenFor != (attempt{}) {
			err = errInProgress
			return
		}
		s.leading = m
	})
	if err != nil {
		return err
	}

	req := &peerv1.FreezeRequest{Epoch: a.cfg.Dir.Identity().Epoch.String(), Number: m.number, Coordinator: a.self}
	for _, id := range slices.Sorted(maps.Keys(m.nodes)) {
		accepted, err := a.freeze(ctx, m.nodes[id], req)
		if !accepted {
			a.update(func(s *State) { s.leading = nil })
			if err != nil {
				return rejectf("nothing was changed, so you can repeat the command: %v", err)
			}
			return errInProgress
		}

		if id == a.self {
			defer a.cfg.Restart() // A restart would cancel this call.
		}
	}
	return nil
}

func (a *Agent) freeze(ctx context.Context, node peer.Endpoint, req *peerv1.FreezeRequest) (bool, error) {
	if node.Node == a.self {
		return a.reserve(req)
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	res, err := peer.CallPromotion(ctx, node, peerv1.PromotionClient.Freeze, req)
	return res.GetAccepted(), err
}

// decide collects the reports of the frozen nodes, and returns a promotion that has a plan.
func (a *Agent) decide(ctx context.Context, m *mandate) (*cluster.Promotion, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()

	responses, errs := a.collect(ctx, m.nodes, func(res *peerv1.GetReportResponse) bool {
		return res.GetFrozenFor() != m.number || len(res.GetReport()) > 0
	})

	var survivors []cluster.Survivor
	for _, id := range slices.Sorted(maps.Keys(m.nodes)) {
		if err := errs[id]; err != nil {
			return nil, err
		}
		if responses[id].GetFrozenFor() != m.number {
			return nil, fmt.Errorf("node %s has left the attempt; its log tells why", id)
		}

		var s cluster.Survivor
		if err := json.Unmarshal(responses[id].GetReport(), &s); err != nil {
			return nil, fmt.Errorf("report of node %s: %w", id, err)
		}
		survivors = append(survivors, s)
	}

	promotion := cluster.NewPromotion(m.number, m.region, survivors)
	if _, err := promotion.Plan(); err != nil {
		return nil, err
	}
	return promotion, nil
}
