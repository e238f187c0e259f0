package quorum

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/wait"
	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/node/internal/storage"
	"github.com/lianadb/liana/server/peer"
)

const (
	// attemptTimeout limits how long a node stays frozen without a decision.
	attemptTimeout = 30 * time.Second
	// catchUpTimeout limits how long a superseded node looks for the decision that it may have missed.
	catchUpTimeout = 10 * time.Second
	// callTimeout is how long a node may take to respond before it counts as missing.
	callTimeout  = 3 * time.Second
	pollInterval = 100 * time.Millisecond
)

// State is what a node remembers while it restarts its components. The zero value is ready to use.
type State struct {
	mu wait.Mutex // held while the epoch state is saved

	frozenFor attempt  // zero unless the node is frozen, or about to be
	report    []byte   // of the frozen node; nil until its replicas have stopped
	leading   *mandate // the undecided attempt that this node coordinates
	failure   error    // why this node has given up its last attempt, until Promote has returned that

	decision  *cluster.Promotion // the last one that the node has saved
	appliedAt time.Time
}

type attempt struct {
	number      uint32
	coordinator string
}

// Config connects an Agent to its node.
type Config struct {
	State *State
	Dir   *datadir.Dir
	// Map returns the node's last known cluster map.
	Map      func() *catalog.Map
	Endpoint func(node string) peer.Endpoint
	// Restart makes the node close its components, and then call Resolve on a new Agent. It must not block.
	Restart func()
	Log     *slog.Logger
}

// Running holds what an Agent can use only after the node has opened its replicas. See Agent.Attach.
type Running struct {
	Stores *storage.Stores
	// Overview polls all nodes of the epoch, on indirect paths too.
	Overview func(context.Context) (_ *pb.GetClusterResponse, shardsToRepair int)
}

// Agent takes part in promotions on behalf of one node. Call Resolve before the node opens its replicas, and
// Attach afterward. It implements peerv1.PromotionServer and backend.Promoter.
type Agent struct {
	peerv1.UnimplementedPromotionServer
	cfg     Config
	self    string
	state   *State
	running *Running // guarded by state.mu; nil before Attach
}

// NewAgent returns an Agent. It reads the node's last decision from the data directory.
func NewAgent(cfg Config) (*Agent, error) {
	decision, err := loadPromotion(cfg.Dir)
	if err != nil {
		return nil, err
	}

	a := &Agent{cfg: cfg, self: cfg.Dir.Identity().NodeID, state: cfg.State}
	a.update(func(s *State) { s.decision = decision })
	return a, nil
}

// loadPromotion returns the last decision that the node has saved, or nil.
func loadPromotion(dir *datadir.Dir) (*cluster.Promotion, error) {
	encoded, err := dir.LoadPromotion()
	if err != nil || encoded == nil {
		return nil, err
	}

	promotion, err := cluster.DecodePromotion(encoded)
	if err != nil {
		return nil, fmt.Errorf("data directory %s: %w", dir.Path(), err)
	}
	return promotion, nil
}

// update calls f with the lock held.
func (a *Agent) update(f func(*State)) {
	a.state.mu.Lock()
	defer a.state.mu.Unlock()
	f(a.state)
}

// Attach lets the agent report on the running replicas.
func (a *Agent) Attach(r Running) { a.update(func(*State) { a.running = &r }) }

func (a *Agent) currentPromotion() (p *cluster.Promotion) {
	a.update(func(s *State) {
		if s.decision != nil && s.decision.Epoch == a.cfg.Dir.Identity().Epoch {
			p = s.decision
		}
	})
	return p
}

// Supersede saves that the node has met a later epoch, because it would otherwise serve again if it restarted
// during another partition. It returns the reason why the node must not run.
func (a *Agent) Supersede(later epoch.Epoch) (err error) {
	a.update(func(*State) {
		state := a.cfg.Dir.Identity().EpochState
		state.SupersededBy = later
		err = errors.Join(state.Check(), a.cfg.Dir.SaveEpochState(state))
	})
	return err
}

// HasWork reports whether Resolve must be called.
func (a *Agent) HasWork() (hasWork bool) {
	id := a.cfg.Dir.Identity()
	a.update(func(s *State) { hasWork = s.frozenFor != attempt{} || isUnapplied(s.decision, id.EpochState) })

	mayHaveMissedDecision := !id.SupersededBy.IsZero() && id.Reserved > id.Epoch.Number
	return hasWork || mayHaveMissedDecision
}

// isUnapplied reports whether a node has yet to finish applying p, which may be nil.
func isUnapplied(p *cluster.Promotion, state datadir.EpochState) bool {
	if p == nil {
		return false
	}
	if p.Epoch == state.Epoch {
		return state.Recovering
	}
	return p.Epoch.After(state.Epoch)
}

// Resolve brings an attempt to its end, and applies the decision if there is one. No replica in stores may be
// running. If the node is left out of a later epoch, Resolve returns nil, and the epoch state tells so.
func (a *Agent) Resolve(ctx context.Context, stores *storage.Stores) error {
	defer a.update(func(s *State) {
		s.frozenFor = attempt{}
		s.report = nil
		s.leading = nil
	})

	var decision *cluster.Promotion
	a.update(func(s *State) { decision = s.decision })
	if !isUnapplied(decision, a.cfg.Dir.Identity().EpochState) {
		var err error
		if decision, err = a.obtainDecision(ctx, stores); err != nil {
			return err
		}
	}
	if decision == nil {
		return ctx.Err()
	}

	plan, err := decision.Plan()
	if err != nil {
		return err
	}
	if err := Apply(a.cfg.Dir, stores, plan); err != nil {
		return fmt.Errorf("apply the promotion to epoch %v: %w", plan.Epoch, err)
	}

	a.update(func(s *State) { s.appliedAt = time.Now() })
	a.cfg.Log.Warn("applied a promotion", "epoch", plan.Epoch.String(), "region", plan.Region, "lost", plan.LostNodes)
	return nil
}

// obtainDecision makes or fetches a decision, and saves it. It returns nil if the node has none to apply.
func (a *Agent) obtainDecision(ctx context.Context, stores *storage.Stores) (*cluster.Promotion, error) {
	local, err := Report(a.cfg.Dir, stores, a.cfg.Map())
	if err != nil {
		a.giveUp(fmt.Errorf("node %s: %w", a.self, err))
		return nil, nil
	}
	encoded, err := json.Marshal(local)
	if err != nil {
		return nil, err
	}

	var frozenFor attempt
	var leading *mandate
	a.update(func(s *State) {
		s.report = encoded
		frozenFor = s.frozenFor
		leading = s.leading
	})

	var decision *cluster.Promotion
	switch {
	case frozenFor.coordinator != a.self:
		decision, err = a.awaitDecision(ctx, frozenFor)
	case leading == nil:
		err = errors.New("another node could not be frozen")
	default:
		decision, err = a.decide(ctx, leading)
	}
	if err != nil {
		a.giveUp(err)
		return nil, nil
	}

	if reported := decision.Survivor(a.self); reported == nil || !CanCatchUp(*reported, local) {
		return nil, a.Supersede(decision.Epoch)
	}
	if err := a.cfg.Dir.SavePromotion(decision.Encode()); err != nil {
		return nil, err
	}

	a.update(func(s *State) { s.decision = decision })
	return decision, nil
}

// giveUp logs why the node has no decision. A coordinator keeps the reason for the operator.
func (a *Agent) giveUp(reason error) {
	a.cfg.Log.Warn("a promotion has ended without a decision on this node", "reason", reason)
	a.update(func(s *State) {
		if s.leading != nil {
			s.failure = reason
		}
	})
}

// awaitDecision polls the other storage nodes until one has the decision for a later epoch. frozenFor is zero if
// the node has only met that epoch.
func (a *Agent) awaitDecision(ctx context.Context, frozenFor attempt) (*cluster.Promotion, error) {
	timeout := attemptTimeout
	if frozenFor == (attempt{}) {
		timeout = catchUpTimeout
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no node had a decision within %v", timeout))
	defer cancel()

	// A frozen node skips the decision of an earlier attempt, which the present one is about to supersede.
	after := max(a.cfg.Dir.Identity().Epoch.Number+1, frozenFor.number) - 1
	others := a.storageNodes()
	delete(others, a.self)

	return FetchDecision(ctx, others, after, func(node string, coordinating uint32) bool {
		return node == frozenFor.coordinator && coordinating != frozenFor.number
	})
}

// storageNodes returns the storage nodes that may have replicas, by node ID.
func (a *Agent) storageNodes() map[string]peer.Endpoint {
	mp := a.cfg.Map()
	nodes := map[string]peer.Endpoint{}
	for _, n := range mp.Nodes {
		isGone := n.State == catalog.Leaving && !mp.HasReplica(n.ID)
		if n.IsStorageMember() && !isGone {
			nodes[n.ID] = a.cfg.Endpoint(n.ID)
		}
	}
	return nodes
}

// FetchDecision polls nodes until one has a promotion whose epoch number exceeds after. It stops early if isOver
// returns true for a node that has none. The second argument of isOver is the attempt that the node coordinates.
func FetchDecision(
	ctx context.Context, nodes map[string]peer.Endpoint, after uint32, isOver func(string, uint32) bool,
) (*cluster.Promotion, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	found := make(chan []byte, len(nodes))
	var polls sync.WaitGroup
	for _, node := range nodes { // any order: the polls are concurrent
		polls.Go(func() {
			for ; ctx.Err() == nil; _ = wait.Sleep(ctx, pollInterval) {
				call, cancelCall := context.WithTimeout(ctx, callTimeout)
				res, err := peer.CallPromotion(call, node, peerv1.PromotionClient.GetDecision,
					&peerv1.GetDecisionRequest{After: after})
				cancelCall()

				switch {
				case err != nil:
				case len(res.GetPromotion()) > 0:
					found <- res.GetPromotion()
					cancel(nil)
				case isOver(node.Node, res.GetCoordinating()):
					cancel(fmt.Errorf("node %s has given up the attempt", node.Node))
				}
			}
		})
	}
	<-ctx.Done()
	polls.Wait()

	if len(found) == 0 {
		return nil, context.Cause(ctx)
	}
	return cluster.DecodePromotion(<-found)
}

// GetDecision implements peerv1.PromotionServer.
func (a *Agent) GetDecision(_ context.Context, req *peerv1.GetDecisionRequest) (*peerv1.GetDecisionResponse, error) {
	res := new(peerv1.GetDecisionResponse)
	a.update(func(s *State) {
		if s.decision != nil && s.decision.Epoch.Number > req.GetAfter() {
			res.Promotion = s.decision.Encode()
		}
		if s.leading != nil {
			res.Coordinating = s.leading.number
		}
	})
	return res, nil
}

// GetReport implements peerv1.PromotionServer.
func (a *Agent) GetReport(context.Context, *peerv1.GetReportRequest) (*peerv1.GetReportResponse, error) {
	var running *Running
	res := new(peerv1.GetReportResponse)
	a.update(func(s *State) {
		running = a.running
		if res.FrozenFor = s.frozenFor.number; res.FrozenFor != 0 {
			res.Report = s.report
		}
	})
	if running == nil || res.FrozenFor != 0 {
		return res, nil
	}

	report, err := Report(a.cfg.Dir, running.Stores, a.cfg.Map())
	if err != nil {
		return nil, err
	}
	res.Report, err = json.Marshal(report)
	return res, err
}

// Freeze implements peerv1.PromotionServer.
func (a *Agent) Freeze(_ context.Context, req *peerv1.FreezeRequest) (*peerv1.FreezeResponse, error) {
	accepted, err := a.reserve(req)
	if err != nil {
		return nil, err
	}

	if accepted {
		a.cfg.Restart()
	}
	return &peerv1.FreezeResponse{Accepted: accepted}, nil
}

// reserve commits the node to an attempt, unless it is busy, or the number is used or implausible. The node must
// then restart.
func (a *Agent) reserve(req *peerv1.FreezeRequest) (accepted bool, err error) {
	a.update(func(s *State) {
		state := a.cfg.Dir.Identity().EpochState
		isBusy := a.running == nil || s.frozenFor != attempt{} || state.Check() != nil
		if isBusy || req.GetEpoch() != state.Epoch.String() || !epoch.CanFollow(state.LastNumber(), req.GetNumber()) {
			return
		}

		state.Reserved = req.GetNumber()
		if err = a.cfg.Dir.SaveEpochState(state); err != nil {
			return
		}

		s.frozenFor = attempt{req.GetNumber(), req.GetCoordinator()}
		accepted = true
		a.cfg.Log.Warn("stopping the replicas for a promotion", "coordinator", req.GetCoordinator())
	})
	return accepted, err
}
