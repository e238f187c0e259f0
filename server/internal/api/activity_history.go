package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	"github.com/lianadb/liana/server/internal/activity"
	"github.com/lianadb/liana/server/internal/backend"
)

// stringIDTimeout limits the lookup of string IDs for the history. If the dictionary's shard is
// unavailable, the history records a vertex without its ID.
const stringIDTimeout = 500 * time.Millisecond

// flushBestEffort fills in the string IDs that can be looked up quickly.
func (enc *encoder) flushBestEffort(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, stringIDTimeout)
	defer cancel()
	_ = enc.flush(ctx)
}

// RecordHotVertices adds the hottest vertices since the previous call to the history. It looks up
// their string IDs immediately, so that they can still be named during a later outage.
func (s *Services) RecordHotVertices(ctx context.Context, now time.Time) {
	a, err := s.localActivity.attached()
	if err != nil {
		return
	}

	enc := a.ids.encoder(a.ids.codec(), activity.HotPerMinute)
	loads := slices.DeleteFunc(a.local.TakeHotKeys(), func(l graph.HotKeyLoad) bool {
		if l.Key != "" {
			return false
		}
		if !enc.HasVertexType(l.Vertex.Type) {
			return true
		}
		return enc.StringIDs(l.Vertex.Type) && l.Vertex.IsPlaceholder()
	})
	slices.SortFunc(loads, func(a, b graph.HotKeyLoad) int { return cmp.Compare(b.Reads+b.Writes, a.Reads+a.Writes) })

	var hot []*toolsv1.HotVertex
	for _, l := range loads[:min(len(loads), activity.HotPerMinute)] {
		v := &toolsv1.HotVertex{
			Key:    strings.ToValidUTF8(l.Key, "\uFFFD"),
			Slot:   uint32(l.Slot),
			Reads:  activity.Saturate(l.Reads),
			Writes: activity.Saturate(l.Writes),
		}
		if l.Key == "" {
			v.Vertex = enc.vertex(l.Vertex)
		}
		hot = append(hot, v)
	}

	enc.flushBestEffort(ctx)
	a.recorder.RecordHotVertices(now, hot)
}

// ListFinishedJobs returns the jobs that finished on this node or that other nodes have reported.
func (la *localActivity) ListFinishedJobs(
	ctx context.Context, _ *toolsv1.ListFinishedJobsRequest,
) (*toolsv1.ListFinishedJobsResponse, error) {
	a, err := la.attached()
	if err != nil {
		return nil, err
	}

	var jobs []*toolsv1.FinishedJob
	enc := a.ids.encoder(a.ids.codec(), 0)
	for _, j := range a.local.TakeFinishedJobs() {
		job := &toolsv1.FinishedJob{
			Id:          fmt.Sprintf("%s/%d/%d/%d/%s", j.Kind, j.Vertex.Type, j.Vertex.ID, j.StartTime, j.Description),
			Kind:        string(j.Kind),
			Description: j.Description,
			Shards:      []uint32{j.Shard},
			StartTime:   j.StartTime,
			EndTime:     j.EndTime,
			Edges:       j.Edges,
			Caller:      j.Caller,
		}
		if j.Description == "" {
			if !enc.HasVertexType(j.Vertex.Type) {
				continue // The type was dropped.
			}
			job.Vertex = enc.vertex(j.Vertex)
		}
		if def, ok := enc.EdgeTypeByID(j.Cleared.Type); ok && j.Kind == graph.JobClearEdges {
			job.Description = "outgoing " + def.Name
			if j.Cleared.Dir == graph.In {
				job.Description = "incoming " + def.Name
			}
		}
		jobs = append(jobs, job)
	}

	// The jobs are taken only once, so a client that disconnects must not interrupt the lookup.
	enc.flushBestEffort(context.WithoutCancel(ctx))
	return &toolsv1.ListFinishedJobsResponse{Jobs: la.mergeJobs(jobs)}, nil
}

// CopyPeerActivity copies what the other nodes have recorded since the previous call.
func (s *Services) CopyPeerActivity(ctx context.Context) {
	local := &s.localActivity
	now := time.Now()
	a, err := local.attached()
	if err != nil {
		return
	}

	local.copyMu.Lock()
	defer local.copyMu.Unlock()

	local.peers.Expire(now)
	_, _ = local.ListFinishedJobs(ctx, nil) // This collects the local jobs. It fails only before Attach.

	type request struct {
		node    string
		client  toolsv1.ActivityClient
		minutes int
	}
	requests := map[string]request{}
	copied := map[string]time.Time{}
	for id, client := range a.otherNodes() { // any order: fills maps
		copied[id] = local.copied[id]
		// The two additional minutes cover the partial minutes at both ends of the period.
		requests[id] = request{id, client, min(int(now.Sub(copied[id])/time.Minute)+2, activity.MaxMinutes)}
	}

	backend.FanOut(ctx, requests, func(ctx context.Context, r request) (struct{}, error) {
		return struct{}{}, local.copyFrom(ctx, r.node, r.client, r.minutes)
	}, func(node string, _ struct{}) { copied[node] = now })
	local.copied = copied
}

func (la *localActivity) copyFrom(ctx context.Context, node string, client toolsv1.ActivityClient, minutes int) error {
	report, reportErr := client.GetActivity(ctx, &toolsv1.GetActivityRequest{Minutes: uint32(min(minutes, maxMinutes))})
	for _, n := range report.GetNodes() {
		la.peers.UpdateActivity(time.Now(), node, n)
	}
	jobs, jobsErr := client.ListFinishedJobs(ctx, &toolsv1.ListFinishedJobsRequest{})
	la.mergeJobs(jobs.GetJobs())
	hot, hotErr := client.ListHotVertices(ctx, &toolsv1.ListHotVerticesRequest{Minutes: uint32(minutes)})
	if hotErr == nil {
		la.peers.UpdateHotVertices(time.Now(), node, hot.GetHotVertices())
	}
	return errors.Join(reportErr, jobsErr, hotErr)
}
