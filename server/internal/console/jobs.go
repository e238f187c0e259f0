package console

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// jobsPage shows the running and the recently finished background jobs.
type jobsPage struct {
	Running  []runningJob
	Finished []finishedJob
	IsCut    bool // more vertex jobs may be running
	// These errors say why the corresponding list is incomplete.
	RunningError, FinishedError string
	Unreachable                 []string
}

// target names a vertex or other object in a table. Link may be empty.
type target struct{ Name, Link string }

// jobBulkLoad is not among the kinds of package graph, because a client runs it.
const jobBulkLoad graph.JobKind = "bulk load"

// maxListedJobs is the most vertex jobs that ListJobs returns.
const maxListedJobs = 10_000

type runningJob struct {
	Kind      graph.JobKind
	Target    target
	Done, Max float64 // Max is 0 if the job has no measure of progress
	Progress  string
	StartTime int64
	Caller    string
}

type finishedJob struct {
	*toolsv1.FinishedJob
	Target target
}

// ShardList formats the shards on which the job has finished.
func (j finishedJob) ShardList() string {
	const maxListed = 8
	if n := len(j.GetShards()); n > maxListed {
		return plural(n, "shard")
	}
	var ids []string
	for _, id := range j.GetShards() {
		ids = append(ids, strconv.FormatUint(uint64(id), 10))
	}
	if len(ids) == 1 {
		return "shard " + ids[0]
	}
	return "shards " + strings.Join(ids, ", ")
}

// Duration returns the job's running time in seconds, or 0 if it is not recorded.
func (j finishedJob) Duration() float64 {
	if j.GetStartTime() == 0 {
		return 0
	}
	return (time.Duration(j.GetEndTime()-j.GetStartTime()) * time.Microsecond).Seconds()
}

// vertexTarget names a vertex whose string ID may be missing.
func vertexTarget(v *pb.Vertex) target {
	if v.GetId() == "" {
		return target{Name: v.GetType() + " with unknown ID"}
	}
	return target{formatVertex(v), exploreLink(v)}
}

// loadJobs shows as much as it can. Listing the running jobs needs a leader for every shard, but
// listing the finished ones does not.
func (c *Console) loadJobs(ctx context.Context, _ *http.Request) (any, error) {
	waitRunning := start(ctx, c.graph.ListJobs, &pb.ListJobsRequest{})
	waitCluster := start(ctx, c.cluster.GetCluster, &pb.GetClusterRequest{})
	finished, finishedErr := c.activity.ListFinishedJobs(ctx, &toolsv1.ListFinishedJobsRequest{})
	running, runningErr := waitRunning()
	cluster, clusterErr := waitCluster()
	if finishedErr != nil && runningErr != nil && clusterErr != nil {
		return nil, clusterErr
	}

	if runningErr == nil {
		runningErr = clusterErr // The running jobs include those of the shards.
	}

	names := nameNodes(cluster)
	p := jobsPage{
		Running:       append(dataJobs(running), shardJobs(cluster, names)...),
		RunningError:  errorText(runningErr),
		FinishedError: errorText(finishedErr),
		IsCut:         len(running.GetVertices()) >= maxListedJobs,
		Unreachable:   names.ofAll(finished.GetUnreachableNodes()),
	}

	for _, j := range finished.GetJobs() {
		row := finishedJob{j, target{Name: names.In(j.GetDescription())}}
		if j.GetVertex() != nil {
			row.Target = vertexTarget(j.GetVertex())
		} else if slices.ContainsFunc(p.Running, func(r runningJob) bool {
			return string(r.Kind) == j.GetKind() && r.Target == row.Target
		}) {
			continue // The job has finished on only some of the shards.
		}
		p.Finished = append(p.Finished, row)
	}

	return p, nil
}

func dataJobs(jobs *pb.ListJobsResponse) (out []runningJob) {
	kinds := map[pb.VertexState]graph.JobKind{
		pb.VertexState_VERTEX_DELETING: graph.JobDeleteVertex,
		pb.VertexState_VERTEX_HIDING:   graph.JobHideVertex,
		pb.VertexState_VERTEX_UNHIDING: graph.JobUnhideVertex,
	}

	for _, j := range jobs.GetVertices() {
		kind := kinds[j.GetState()]
		if j.GetClearing() {
			kind = graph.JobClearEdges
		}
		out = append(out, runningJob{
			Kind:      kind,
			Target:    vertexTarget(j.GetVertex()),
			Done:      float64(j.GetDone()),
			Max:       float64(j.GetTotal()),
			Progress:  formatCount(j.GetDone()) + " of " + formatCount(j.GetTotal()) + " edges",
			StartTime: j.GetStartTime(),
			Caller:    j.GetCaller(),
		})
	}

	for _, name := range jobs.GetLoadingTypes() {
		out = append(out, runningJob{
			Kind:     jobBulkLoad,
			Target:   target{Name: "edge type " + name},
			Progress: "its counts are incomplete",
		})
	}

	add := func(kind graph.JobKind, name string, done float64) {
		out = append(out, runningJob{
			Kind:     kind,
			Target:   target{Name: name},
			Done:     done,
			Max:      1,
			Progress: formatPercent(done, 1),
		})
	}
	for _, b := range jobs.GetBackfills() {
		add(graph.JobBackfill, b.GetVertexType()+" "+b.GetMetric(), b.GetDone())
	}
	for _, dropped := range jobs.GetDrop().GetDropped() {
		add(graph.JobPurge, dropped, jobs.GetDrop().GetDone())
	}

	return out
}

// shardJobs returns the replica moves and the splits that are in progress.
func shardJobs(cluster *pb.GetClusterResponse, names nodeNames) (out []runningJob) {
	for _, s := range cluster.GetShards() {
		name := fmt.Sprintf("shard %d", s.GetId())
		if s.GetCatalog() {
			name = "catalog"
		}

		job := runningJob{Kind: graph.JobMoveReplica, Target: target{Name: name + ": " + describeOperation(s, names)}}
		if s.GetSplittingInto() != 0 {
			job.Kind = graph.JobSplitShard
		}
		for _, r := range s.GetReplicas() {
			if r.GetNode() == s.GetMovingTo() && s.GetLeader() != "" && r.GetFault() == "" {
				job.Progress = formatCount(r.GetLag()) + " log entries behind"
			}
		}

		if describeOperation(s, names) != "" {
			out = append(out, job)
		}
	}
	return out
}

// describeOperation describes the shard's move or split in progress. It returns "" if there is none.
func describeOperation(s *pb.ClusterShard, names nodeNames) string {
	switch from, to := s.GetMovingFrom(), s.GetMovingTo(); {
	case s.GetSplittingInto() != 0:
		return fmt.Sprintf("splitting at slot %d; the upper part becomes shard %d",
			s.GetSplittingAt(), s.GetSplittingInto())
	case from != "" && to != "":
		return "moving a replica from " + names.Of(from) + " to " + names.Of(to)
	case from != "":
		return "removing the replica on " + names.Of(from)
	case to != "":
		return "adding a replica on " + names.Of(to)
	}
	return ""
}
