package activity

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

const (
	maxJobAge = 24 * time.Hour
	// maxJobsPerKind applies to each kind separately, so that frequent vertex jobs do not displace the
	// rare jobs of other kinds.
	maxJobsPerKind = 100
)

// FinishedJobs is the set of recently finished jobs of the whole cluster. Nodes merge each other's
// sets, so a job stays listed as long as any node that knows of it keeps running. The zero value is
// ready to use. It is safe for concurrent use.
type FinishedJobs struct {
	mu   sync.Mutex
	byID map[string]*toolsv1.FinishedJob // the values are immutable
}

// Merge adds jobs to the set and takes ownership of them. It returns the whole set, newest first.
// The caller must not modify the returned messages.
func (f *FinishedJobs) Merge(now time.Time, jobs []*toolsv1.FinishedJob) []*toolsv1.FinishedJob {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.byID == nil {
		f.byID = map[string]*toolsv1.FinishedJob{}
	}
	for _, job := range jobs {
		f.byID[job.GetId()] = mergeJob(f.byID[job.GetId()], job)
	}

	var out []*toolsv1.FinishedJob
	kept := map[string]int{}
	for _, job := range slices.SortedFunc(maps.Values(f.byID), newestFirst) {
		if kept[job.GetKind()] == maxJobsPerKind || job.GetEndTime() < now.Add(-maxJobAge).UnixMicro() {
			delete(f.byID, job.GetId())
			continue
		}
		kept[job.GetKind()]++
		out = append(out, job)
	}
	return out
}

func newestFirst(a, b *toolsv1.FinishedJob) int {
	return cmp.Or(cmp.Compare(b.GetEndTime(), a.GetEndTime()), cmp.Compare(a.GetId(), b.GetId()))
}

// mergeJob combines two reports of one job, which may come from different shards. old may be nil.
func mergeJob(old, report *toolsv1.FinishedJob) *toolsv1.FinishedJob {
	if old == nil {
		return report
	}
	job := proto.CloneOf(old)
	job.EndTime = max(job.GetEndTime(), report.GetEndTime())
	job.Shards = slices.Compact(slices.Sorted(slices.Values(append(job.Shards, report.GetShards()...))))
	if job.GetVertex().GetId() == "" {
		job.Vertex = report.GetVertex() // The other node may have been able to look up the string ID.
	}
	return job
}
