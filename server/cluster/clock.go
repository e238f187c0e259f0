package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/wait"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

const (
	clockWarningInterval = 10 * time.Minute
	resetClockInterval   = 200 * time.Millisecond
)

func encodeReading(r clock.Reading) *peerv1.ClockReading {
	return &peerv1.ClockReading{Time: r.Time, Wall: r.Wall, Vote: r.Vote, Confirmed: r.Confirmed}
}

// ReadingOf returns the clock reading in another node's response.
func ReadingOf(response interface{ GetClock() *peerv1.ClockReading }) clock.Reading {
	r := response.GetClock()
	return clock.Reading{Time: r.GetTime(), Wall: r.GetWall(), Vote: r.GetVote(), Confirmed: r.GetConfirmed()}
}

// timekeepers returns the IDs of the storage nodes whose clocks matter. Those of a standby region do only while
// they have voters, which may need to confirm the time on their own during a switch.
func timekeepers(mp *catalog.Map) (ids []string) {
	for _, n := range mp.Nodes {
		if n.IsStorageMember() && !mp.IsNonVotingStandby(n.ID) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// minClockVoters is the smallest number of clocks that can outvote a wrong one.
const minClockVoters = 3

// clockVoters returns the IDs of the storage nodes of which a majority determines the cluster time. A node that
// has no voter of any shard is omitted while it does not respond, so that dead read replicas cannot prevent a
// majority. It stays if fewer than minClockVoters would be left.
func clockVoters(mp *catalog.Map, samples map[string]clock.Sample) (ids []string) {
	var absent []string
	for _, id := range timekeepers(mp) {
		if _, responded := samples[id]; responded || mp.HasVoter(id) {
			ids = append(ids, id)
		} else {
			absent = append(absent, id)
		}
	}

	missing := max(0, minClockVoters-len(ids))
	return append(ids, absent[:min(missing, len(absent))]...)
}

// clockSync adjusts this node's cluster time after each poll, and logs the problems of its wall clock.
type clockSync struct {
	self     string
	clock    *clock.Clock
	log      *slog.Logger
	warnedAt time.Time // zero while the clock is healthy
}

func (c *clockSync) observe(mp *catalog.Map, samples map[string]clock.Sample) {
	others := slices.DeleteFunc(clockVoters(mp, samples), func(id string) bool { return id == c.self })
	votes := map[string]clock.Sample{}
	for _, id := range others {
		if sample, ok := samples[id]; ok {
			votes[id] = sample
		}
	}
	if mp.IsNonVotingStandby(c.self) {
		c.clock.Follow(votes, len(others), samples)
	} else {
		c.clock.Observe(votes, len(others))
	}

	problem := c.clock.Problem()
	offset := c.clock.Reading().Offset().Round(time.Millisecond)
	switch {
	case problem == "" && !c.warnedAt.IsZero():
		c.log.Info("this node's clock agrees with the cluster again", "offset", offset)
		c.warnedAt = time.Time{}
	case problem != "" && time.Since(c.warnedAt) > clockWarningInterval:
		c.log.Warn("this node's clock disagrees with the cluster", "offset", offset, "problem", problem)
		c.warnedAt = time.Now()
	}
}

// ResetClock implements backend.Cluster.
func (a *admin) ResetClock(ctx context.Context, callerTime time.Time) (*pb.ResetClockResponse, error) {
	mp := a.nodes.Map()
	reports, samples := a.nodes.pollWithClocks(ctx, mp)
	if err := checkWallClocks(mp, samples, callerTime); err != nil {
		return nil, rejectOperation(err)
	}
	if err := checkNoneStopped(mp, reports); err != nil {
		return nil, err
	}
	if shard, ok := leaderlessShard(mp, reports); ok {
		return nil, rejectOperation(fmt.Errorf("shard %d has no leader; restore its quorum first", shard))
	}

	// This comes first, because no node remembers the wrong time once the logs have been set back.
	err := a.schemas.EditSchema(ctx, func(current *graph.Schema) (*graph.Schema, error) {
		return current.WithoutExpiredPeriods(latestTime(reports), callerTime.UnixMicro()), nil
	})
	if err != nil {
		return nil, err
	}

	res := &pb.ResetClockResponse{}
	for {
		for _, node := range timekeepers(mp) {
			if reports[node] == nil {
				continue
			}
			// The next poll shows whether a failed call must be repeated.
			rewound, _ := a.nodes.resetClock(ctx, node)
			res.RewoundShards = append(res.RewoundShards, rewound.GetShards()...)
		}

		mp = a.nodes.Map()
		reports = a.nodes.Poll(ctx, mp)
		pending := checkClockIsReset(mp, reports)
		if pending == nil {
			break
		}

		if err := wait.Sleep(ctx, resetClockInterval); err != nil {
			return nil, fmt.Errorf("%v; run the command again: %w", pending, err)
		}
	}

	slices.Sort(res.RewoundShards)
	res.RewoundShards = slices.Compact(res.RewoundShards)
	for _, node := range timekeepers(mp) {
		res.Time = max(res.Time, ReadingOf(reports[node]).Time)
	}
	return res, a.rewindBackupTimes(ctx, time.UnixMicro(res.Time).Unix())
}

// latestTime returns the latest cluster time or log time in the reports, in Unix microseconds.
func latestTime(reports nodeReports) (latest int64) {
	for _, report := range reports {
		for _, r := range report.GetReplicas() {
			latest = max(latest, ReadingOf(report).Time+r.GetLogAheadMicros())
		}
	}
	return latest
}

// rewindBackupTimes replaces recorded times that are after now, which is in Unix seconds. They would keep the
// alerts for a missing backup or archive from firing.
func (a *admin) rewindBackupTimes(ctx context.Context, now int64) error {
	if a.LastBackup() > now {
		if err := a.catalog.editForOperator(ctx, catalog.AnyVersion, &catalogv1.RecordBackup{Time: now}); err != nil {
			return err
		}
	}
	if _, end := a.ArchiveRange(); end > now {
		return a.RecordArchive(ctx, 0, now, "a range that ends in the future, before the clock was reset")
	}
	return nil
}

// checkWallClocks returns an error unless the wall clocks of the storage nodes are fit to replace the cluster
// time. It compares them with the caller's clock too, because accepting a wrong jump would expire data.
func checkWallClocks(mp *catalog.Map, samples map[string]clock.Sample, callerTime time.Time) error {
	voters := clockVoters(mp, samples)
	responded := slices.DeleteFunc(slices.Clone(voters), func(node string) bool {
		_, ok := samples[node]
		return !ok
	})
	if 2*len(responded) <= len(voters) {
		return fmt.Errorf("only %d of %d storage nodes responded; start a majority first", len(responded), len(voters))
	}

	for _, node := range responded {
		if offset := time.UnixMicro(samples[node].Wall).Sub(callerTime); offset.Abs() > clock.MaxCorrection {
			return fmt.Errorf("the clock of node %s is %s yours, and the limit is %v; correct the wrong clock first",
				node, clock.Describe(offset), clock.MaxCorrection)
		}

		for _, other := range responded {
			if lead := samples[node].WallLead(samples[other]); lead > clock.MaxOffset {
				return fmt.Errorf("the clock of node %s is %s that of node %s, and the limit is %v; "+
					"correct the wrong clock first", node, clock.Describe(lead), other, clock.MaxOffset)
			}
		}
	}
	return nil
}

func leaderlessShard(mp *catalog.Map, reports nodeReports) (id uint32, found bool) {
	groups := raftGroups(reports)
	for _, s := range mp.Shards {
		if groups[s.ID].leader == "" {
			return s.ID, true
		}
	}
	return 0, false
}

// checkClockIsReset returns nil if the cluster time and the log of every shard agree with the wall clocks.
func checkClockIsReset(mp *catalog.Map, reports nodeReports) error {
	if shard, ok := leaderlessShard(mp, reports); ok {
		return fmt.Errorf("shard %d has no leader", shard)
	}
	for _, node := range timekeepers(mp) {
		if ReadingOf(reports[node]).IsOff() {
			return fmt.Errorf("node %s has not adopted the new time", node)
		}
		for _, r := range reports[node].GetReplicas() {
			if r.GetLogAheadMicros() > 0 && r.GetShard() != catalogShard {
				return fmt.Errorf("the log of shard %d is still ahead", r.GetShard())
			}
		}
	}
	return nil
}

func (c *nodeClients) resetClock(ctx context.Context, node string) (*peerv1.ResetClockResponse, error) {
	if node == c.self {
		return c.replicas.resetClock(ctx, c.reporter.clock)
	}
	client, err := c.pool.Client(node)
	if err != nil {
		return nil, err
	}
	return client.ResetClock(ctx)
}

func (s *service) ResetClock(ctx context.Context, _ *peerv1.ResetClockRequest) (*peerv1.ResetClockResponse, error) {
	return s.replicas.resetClock(ctx, s.reporter.clock)
}

// resetClock makes this node vote for its wall clock, and rewinds the logs that it leads if they are ahead.
// The cluster time follows once a majority votes for it, so rewinding can take a second call.
func (r *localReplicas) resetClock(ctx context.Context, c *clock.Clock) (*peerv1.ResetClockResponse, error) {
	c.AcceptJump()
	res := &peerv1.ResetClockResponse{}
	if c.Reading().IsOff() {
		return res, nil
	}

	ids, err := r.node.Replicas()
	if err != nil {
		return nil, err
	}

	var errs []error
	for _, id := range ids {
		group, err := r.group(id)
		if err != nil || group.LogAhead() == 0 {
			continue
		}

		err = group.RewindClock(ctx)
		errs = append(errs, err)
		if err == nil && id != catalogShard {
			res.Shards = append(res.Shards, id)
		}
	}
	return res, errors.Join(errs...)
}
