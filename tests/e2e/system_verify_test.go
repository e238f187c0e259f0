package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// systemCheck compares the cluster with the model after each round, when no client or fault runs.
type systemCheck struct {
	name string // the RPCs that the check exercises, or a description
	run  func(*systemRun, *rand.Rand) error
}

func systemChecks() []systemCheck {
	return []systemCheck{
		{"Cluster.GetCluster", (*systemRun).awaitRecovery},
		{"Admin.GetSchema Admin.GetStatus Graph.ListJobs", (*systemRun).awaitBackgroundWork},
		{"schema settings", (*systemRun).checkSettings},
		{"Auth.CreateKey Auth.ListKeys Auth.RevokeKey", (*systemRun).checkKeys},
		{"counters", (*systemRun).resolveCounters},
		{"expiring counters", (*systemRun).checkExpiringCounters},
		{"expired edges", (*systemRun).awaitExpiredEdges},
		{"replicas", (*systemRun).checkReplicas},
		{"Admin.ExportEdges Admin.ExportCounters", (*systemRun).checkExport},
		{"exported hidden edges", (*systemRun).checkExportedHiddenEdges},
		{"Admin.ExportVertices", (*systemRun).checkExportedCounts},
		{"Admin.ListHiddenVertices", (*systemRun).checkHiddenVertices},
		{"Changes.Watch", (*systemRun).checkWatcher},
		{"Sink.GetSinkStatus Sink.ResumeSink", (*systemRun).checkSink},
		{"archive", (*systemRun).checkArchiveContinues},
		{"rankings and Graph.GetTotals", (*systemRun).checkRankingsAndTotals},
		{"self-repair", (*systemRun).checkNoSelfRepair},
	}
}

func (s *systemRun) awaitRecovery(rng *rand.Rand) error {
	return s.awaitCluster(rng, "healthy", clustertest.IsStable)
}

func (s *systemRun) awaitCluster(rng *rand.Rand, what string, ok func(*pb.GetClusterResponse) bool) error {
	return s.eventually(rng, func(ctx context.Context, d *daemon) error {
		resp, err := d.cluster.GetCluster(ctx, &pb.GetClusterRequest{})
		if err == nil && !ok(resp) {
			err = fmt.Errorf("the cluster is not %s: %v", what, resp)
		}
		return err
	})
}

// onEveryNode waits until a check passes on each node.
func (s *systemRun) onEveryNode(rng *rand.Rand, check nodeCall) error {
	for _, n := range s.cluster.nodes {
		err := s.eventually(rng, func(ctx context.Context, _ *daemon) error { return check(ctx, n.daemon()) })
		if err != nil {
			return fmt.Errorf("node %s: %w", n.peer, err)
		}
	}
	return nil
}

// awaitBackgroundWork waits for schema changes, jobs and outboxes. Clients then use the new schema.
func (s *systemRun) awaitBackgroundWork(rng *rand.Rand) error {
	for _, c := range s.clients {
		c.model.setSchema(s.schema)
	}
	return s.onEveryNode(rng, func(ctx context.Context, d *daemon) error {
		schema, schemaErr := d.admin.GetSchema(ctx, &pb.GetSchemaRequest{})
		jobs, jobsErr := d.graph.ListJobs(ctx, &pb.ListJobsRequest{})
		node, err := d.admin.GetStatus(ctx, &pb.GetStatusRequest{})
		for _, shard := range node.GetShards() {
			if shard.GetLeader() && shard.GetOutboxPending() > 0 {
				err = fmt.Errorf("the outbox is not empty: %v", shard)
			}
		}
		return errors.Join(schemaErr, jobsErr, err,
			checkOneOf(fmt.Sprintf("schema version %d is at least %d", schema.GetVersion(), s.schemaVersion),
				schema.GetVersion() >= s.schemaVersion, true),
			checkOneOf("drop job", jobs.GetDrop(), nil),
			checkOneOf("running jobs", len(jobs.GetVertices())+len(jobs.GetBackfills()), 0))
	})
}

// resolveCounters compares all counters with the model and records whether failed RESP writes took effect.
func (s *systemRun) resolveCounters(rng *rand.Rand) (err error) {
	for _, c := range s.clients {
		names := c.model.writableCounters()
		err = errors.Join(err, s.retry(rng, func(ctx context.Context, d *daemon) error {
			got, err := c.view(pb.ReadLevel_LINEARIZABLE).checkCounters(ctx, d, names)
			for i, n := range names {
				h := c.model.counters[n]
				if err != nil || !h.uncertain() {
					continue
				}

				if h.latest().total() != counterValueOf(got[i]) {
					h = h[:len(h)-1]
				}
				c.model.setCounter(n, h.latest())
			}
			return err
		}))
	}
	return err
}

// checkReplicas reads everything through every node at MINIMIZE_LATENCY, which a healthy node
// serves from its cache or its own replica. Listings by ID always bypass the cache.
func (s *systemRun) checkReplicas(rng *rand.Rand) error {
	for _, c := range s.clients {
		v := c.model.converged()
		checks := append(v.periodChecks(), v.checkAllCounters)
		for _, t := range s.schema.edgeTypes() {
			for _, in := range slices.Compact([]bool{false, !t.symmetric}) {
				kind := t
				if !in {
					if t != s.schema.edgeType(t.name) {
						continue
					}
					kind.to = "" // One list covers all destination types.
				}
				lists := v.listsLike(modelList{kind: kind, in: in})
				checks = append(checks,
					func(ctx context.Context, d *daemon) error { return v.checkCounts(ctx, d, lists, nil) })
				if t.labels != "" {
					checks = append(checks,
						func(ctx context.Context, d *daemon) error { return v.checkLabelCounts(ctx, d, lists) })
				}
				for _, l := range lists {
					if len(v.peers(l, nil).must) == 0 && (len(s.cache.servers) == 0 || rng.Intn(4) > 0) {
						continue // Counts verify empty lists; list a sample only if counts may be cached.
					}
					checks = append(checks, func(ctx context.Context, d *daemon) error {
						return v.checkList(ctx, d, l, &pb.ListEdgesRequest{Order: pb.Order_ID_ASCENDING})
					})
				}
			}
		}
		var group errgroup.Group
		group.SetLimit(16)
		for _, check := range checks {
			rng := forkRand(rng)
			group.Go(func() error { return s.abortOn(s.onEveryNode(rng, check)) })
		}
		if err := group.Wait(); err != nil {
			return err
		}
		c.model.inversesDelivered()
	}
	return nil
}

// checkLabelCounts compares the counts of all labels in lists of one edge type and direction with the model.
func (v modelView) checkLabelCounts(ctx context.Context, d *daemon, lists []modelList) error {
	top := &pb.ListTop{List: lists[0].selector(), Limit: uint32(len(modelLabels))}
	req := &pb.GetVerticesRequest{TopLabels: []*pb.ListTop{top}, Consistency: v.consistency}
	for _, l := range lists {
		req.Vertices = req.Vertices.Append(l.vertex().ref())
	}
	resp, err := d.graph.GetVertices(ctx, req)
	for i := 0; i < len(lists) && err == nil; i++ {
		err = v.checkTopLabels(lists[i], nil, top.Limit, resp.TopLabels[0].At(i))
	}
	return err
}

func (v modelView) checkAllCounters(ctx context.Context, d *daemon) error {
	if _, err := v.checkCounters(ctx, d, v.writableCounters()); err != nil {
		return err
	}
	want := v.derivedCounters()
	names := slices.Collect(maps.Keys(want))
	got, err := v.readCounters(ctx, d, names)
	for i := 0; i < len(names) && err == nil; i++ {
		err = checkOneOf(names[i], got[i].GetValue(), want[names[i]])
	}
	return err
}

// dataCopy maps visible edges to an edgeValue, and counters to an int64.
type dataCopy map[copiedName]any

// copiedName identifies an edge or a counter.
type copiedName struct {
	src, dst vertexName
	name     string // an edge type, a metric or a key
}

func (e modelEdge) copiedName() copiedName {
	return copiedName{e.source(), e.destination(), e.kind.name}
}

func (n counterName) copiedName() copiedName {
	return copiedName{src: n.vertex, name: n.key + n.metric}
}

func copiedEdgeName(e *pb.Edge) copiedName {
	return copiedName{vertexOf(e.GetSrc()), vertexOf(e.GetDst()), e.GetType()}
}

func copiedCounterName(key string, v *pb.Vertex, metric string) copiedName {
	if key != "" {
		return copiedName{name: key}
	}
	return copiedName{src: vertexOf(v), name: metric}
}

// renamedTo replaces any name that the renamed type and metric have had.
func (n copiedName) renamedTo(name string) copiedName {
	if strings.HasPrefix(n.name, renamedPrefix) {
		n.name = name
	}
	return n
}

// expectedData returns the data of all clients, without derived counters.
func (s *systemRun) expectedData() dataCopy {
	data := dataCopy{}
	for _, c := range s.clients {
		for e, h := range c.model.visible {
			if h.latest().exists() {
				data[e.copiedName()] = h.latest()
			}
		}
		for n, h := range c.model.counters {
			if h.latest().exists {
				data[n.copiedName()] = h.latest().value
			}
		}
	}
	return data
}

func (s *systemRun) checkCopy(got dataCopy) (err error) {
	want, names := s.expectedData(), maps.Clone(got)
	maps.Copy(names, want)
	maps.DeleteFunc(names, func(n copiedName, _ any) bool { return n.isExpiring() })
	for _, c := range s.clients {
		for n := range c.model.derivedCounters() {
			delete(names, n.copiedName())
		}
	}
	for n := range names {
		err = errors.Join(err, checkOneOf(n, got[n], want[n]))
	}
	return err
}

func (s *systemRun) checkExport(rng *rand.Rand) error {
	return s.retry(rng, s.checkExportOf)
}

func (s *systemRun) checkExportOf(ctx context.Context, d *daemon) error {
	got, rows := dataCopy{}, 0
	edges, err := receiveAll(d.admin.ExportEdges(ctx, &pb.ExportEdgesRequest{}))
	if err != nil {
		return err
	}
	for _, m := range edges {
		for _, e := range m.GetEdges() {
			got[copiedEdgeName(e)] = edgeValueOf(e)
			rows++
		}
	}
	counters, err := receiveAll(d.admin.ExportCounters(ctx, &pb.ExportCountersRequest{}))
	if err != nil {
		return err
	}
	var periods []*pb.ExportedCounter
	for _, m := range counters {
		for _, c := range m.GetCounters() {
			if c.PeriodStart != nil {
				periods = append(periods, c)
				continue
			}
			got[copiedCounterName(c.GetKey(), c.GetVertex(), c.GetMetric())] = c.GetValue()
			rows++
		}
	}
	return errors.Join(s.checkCopy(got), s.checkExportedPeriods(periods),
		checkOneOf("duplicate rows", rows-len(got), 0))
}

// checkExportedHiddenEdges checks that an export with include_hidden has each stored edge once, and marks the
// hidden ones.
func (s *systemRun) checkExportedHiddenEdges(rng *rand.Rand) error {
	type exportedEdge struct {
		value  edgeValue
		hidden bool
	}

	want := map[copiedName]exportedEdge{}
	for _, c := range s.clients {
		for e, value := range c.model.stored {
			if value.exists() && !e.copiedName().isExpiring() {
				want[e.copiedName()] = exportedEdge{value, c.model.isHidden(e)}
			}
		}
	}

	return s.retry(rng, func(ctx context.Context, d *daemon) error {
		messages, err := receiveAll(d.admin.ExportEdges(ctx, &pb.ExportEdgesRequest{IncludeHidden: true}))
		if err != nil {
			return err
		}

		unseen := maps.Clone(want)
		for _, m := range messages {
			for _, e := range m.GetEdges() {
				if name := copiedEdgeName(e); !name.isExpiring() {
					err = errors.Join(err, checkOneOf(name, exportedEdge{edgeValueOf(e), m.GetHidden()}, unseen[name]))
					delete(unseen, name)
				}
			}
		}
		return errors.Join(err, checkOneOf("missing edges", len(unseen), 0))
	})
}

// checkHiddenVertices compares the list of hidden vertices with the vertices whose state the models know.
func (s *systemRun) checkHiddenVertices(rng *rand.Rand) error {
	return s.retry(rng, func(ctx context.Context, d *daemon) error {
		messages, err := receiveAll(d.admin.ListHiddenVertices(ctx, &pb.ListHiddenVerticesRequest{}))
		if err != nil {
			return err
		}

		listed := map[vertexName]bool{}
		for _, m := range messages {
			for _, hidden := range m.GetVertices() {
				listed[vertexOf(hidden.GetVertex())] = true
			}
		}
		for _, c := range s.clients {
			for v, hidden := range c.model.hidden {
				err = errors.Join(err, checkOneOf(v, listed[v], hidden))
			}
		}
		return err
	})
}

// checkExportedCounts compares the exported numbers of incoming likes with the model.
func (s *systemRun) checkExportedCounts(rng *rand.Rand) error {
	want := map[vertexName]int64{}
	for n := range s.expectedData() {
		if n.name == "like" {
			want[n.dst]++
		}
	}

	return s.retry(rng, func(ctx context.Context, d *daemon) (err error) {
		unseen := maps.Clone(want)
		for _, vertexType := range []string{"note", "post"} {
			messages, exportErr := receiveAll(d.admin.ExportVertices(ctx, &pb.ExportVerticesRequest{
				VertexType: vertexType,
				Counts:     []*pb.ExportedCount{{Type: "like", Direction: pb.Direction_IN}},
			}))
			if exportErr != nil {
				return exportErr
			}

			for _, m := range messages {
				for _, row := range m.GetVertices() {
					v := vertexOf(&pb.Vertex{Type: vertexType, Id: row.GetId()})
					err = errors.Join(err, checkOneOf(v, row.GetValues()[0], unseen[v]))
					delete(unseen, v)
				}
			}
		}

		maps.DeleteFunc(unseen, func(v vertexName, _ int64) bool { return v.kind == "user" })
		return errors.Join(err, checkOneOf("missing vertices", len(unseen), 0))
	})
}

// systemWatcher maintains a copy of the data from the change stream, through all faults.
type systemWatcher struct {
	stop    func()
	request *pb.WatchRequest // has the last resume token once stop has returned

	mu   sync.Mutex
	data dataCopy
	// renamed is the name of the renamed type in data. Watch may report it under any of its names.
	renamed string
}

// startWatcher starts a systemWatcher whose initial data is copied from the model. No client may be writing.
func (s *systemRun) startWatcher(rng *rand.Rand) error {
	req := &pb.WatchRequest{}
	err := s.retry(rng, func(ctx context.Context, d *daemon) error {
		stream, err := d.changes.Watch(ctx, req)
		if err != nil {
			return err
		}
		first, err := stream.Recv()
		req.ResumeToken = first.GetResumeToken()
		return err
	})
	if err != nil {
		return fmt.Errorf("starting to watch: %w", err)
	}
	ctx, cancel := context.WithCancel(s.ctx)
	var done sync.WaitGroup
	w := &systemWatcher{data: s.expectedData(), renamed: s.schema.renamed(), stop: func() { cancel(); done.Wait() }}
	w.request = req
	s.watcher, rng = w, forkRand(rng)
	done.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(retryInterval) {
			if d := s.drawNode(rng); d != nil {
				if err := w.follow(ctx, s, d, req); ctx.Err() == nil && !isTransient(err) {
					s.abort(fmt.Errorf("watching %s: %w", d.info["peer"], err))
				}
			}
		}
	})
	return nil
}

// follow applies changes until the stream fails, and advances the resume token of req.
func (w *systemWatcher) follow(ctx context.Context, s *systemRun, d *daemon, req *pb.WatchRequest) error {
	stream, err := d.changes.Watch(ctx, req)
	for err == nil {
		var m *pb.WatchResponse
		m, err = stream.Recv()
		w.mu.Lock()
		for _, change := range m.GetChanges() {
			key, value := copiedEdgeName(change.GetEdge()), any(edgeValueOf(change.GetEdge()))
			if c := change.GetCounter(); c != nil {
				key, value = copiedCounterName(c.GetKey(), c.GetVertex(), c.GetMetric()), change.GetValue()
			}
			key = key.renamedTo(w.renamed)
			if old, ok := w.data[key].(edgeValue); ok {
				err = cmp.Or(err, s.checkEdgeChange(old, change))
			}
			w.data[key] = value
			if change.GetDeleted() || change.GetKind() == pb.ChangeKind_EDGE_DELETED {
				delete(w.data, key)
			}
		}
		w.mu.Unlock()
		req.ResumeToken = cmp.Or(m.GetResumeToken(), req.ResumeToken)
	}
	return err
}

// checkEdgeChange compares what a change says about the previous state of an edge with that state.
func (s *systemRun) checkEdgeChange(old edgeValue, change *pb.Change) error {
	if change.GetKind() == pb.ChangeKind_EDGE_ADDED {
		return nil
	}
	if change.GetCause() == pb.Cause_EXPIRY {
		s.count("edge expired")
		if old.expireAt == 0 || old.expireAt > change.GetCommitTime() {
			return fmt.Errorf("the edge %+v expired too early: %v", old, change)
		}
	}
	return checkOneOf(change, labelSetOf(change.GetOldLabels()...), old.labels)
}

func (s *systemRun) checkWatcher(rng *rand.Rand) error {
	return s.eventually(rng, func(context.Context, *daemon) error {
		s.watcher.mu.Lock()
		defer s.watcher.mu.Unlock()
		data := dataCopy{}
		for n, value := range s.watcher.data {
			// Watch reports no deletions for a dropped type.
			if !strings.HasPrefix(n.name, droppedPrefix) || n.name == s.schema.dropped() {
				data[n.renamedTo(s.schema.renamed())] = value
			}
		}
		s.watcher.data, s.watcher.renamed = data, s.schema.renamed()
		return s.checkCopy(data)
	})
}

// checkNoSelfRepair fails if a node noticed wrong data. Nodes repair such data, which would hide
// the bug from the other checks.
func (s *systemRun) checkNoSelfRepair(*rand.Rand) error {
	nonzero := regexp.MustCompile(
		`(?m)^liana_(shard_inverse_mismatches|cache_audit_mismatches|scrub_repaired)_total\S* [1-9].*`)
	for _, n := range s.cluster.nodes {
		if line := nonzero.FindString(n.daemon().get("/metrics")); line != "" {
			return fmt.Errorf("node %s reports %s", n.peer, line)
		}
	}
	return s.checkLogs()
}

// checkLogs fails if a node has logged corruption, a bug or a false alarm. No fault of this test damages synced data.
func (s *systemRun) checkLogs() error {
	// A metric counts the mismatches too, but a restart resets it.
	forbidden := []string{
		"kv: corruption", "replica is corrupt", "DATA RACE", "panic: ", "bug: ", "inverse edge did not match",
	}
	for _, p := range s.cluster.launched {
		log := withoutOrphanReports(p.stderr.String())
		for _, text := range forbidden {
			if _, rest, found := strings.Cut(log, text); found {
				details, _, _ := strings.Cut(rest, "\n")
				return fmt.Errorf("node %s logged: %s%s", p.peer, text, details)
			}
		}
	}
	return s.checkNoFalseAlarm()
}
