package e2e

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// upgradeSchema has only options that the released commit accepts. The type like also carries a writeLoad.
const upgradeSchema = `
vertices:
  - name: user
    metrics:
      - {name: credits, min: 0, max: 10}
      - {name: praise, derived: {sum: reaction, over: published, weights: {fire: 2, heart: -1}}}
      - {name: likes_received, derived: {sum: like, over: published}, periods: {step: 1d, keep: 30d}}
      - {name: plays_received, derived: {sum: plays, over: published}, periods: {step: 1d, keep: 30d}}
  - {name: note, metrics: [{name: views}, {name: plays, periods: {step: 1d, keep: 30d}}]}
  - {name: tag, ids: string, metrics: [{name: uses}]}
rankings:
  - {name: most_liked, count: liked_by}
  - {name: most_viewed, metric: views}
  - {name: recently_played, metric: plays, window: 7d}
edges:
  - {name: like, from: user, to: note, inverse: liked_by}
  - {name: published, from: user, to: note}
  - {name: follow, from: user, to: user, conflicts: {by_time: 7d}}
  - {name: friend, from: user, to: user, symmetric: true}
  - {name: reaction, from: user, to: note, labels: many}
  - {name: rating, from: user, to: note, labels: one}
  - {name: subscribe, from: user, to: tag}
  - {name: visited, from: user, to: note, ttl: 30d}
  - {name: pinned, from: user, to: note, max_out_degree: 1}
`

// upgradeZones extends upgradeSchema at feature level 2.
const upgradeZones = "time_zones: [{name: Europe/Berlin}]\n"

// upgradeEdgeTypes maps each edge type of upgradeSchema to the type of its destination.
var upgradeEdgeTypes = map[string]string{
	"like": "note", "published": "note", "follow": "user", "friend": "user", "reaction": "note", "rating": "note",
	"subscribe": "tag", "visited": "note", "pinned": "note",
}

const (
	// firstOptionID is above all IDs of a writeLoad, so the two loads never meet.
	firstOptionID = 1 << 20
	// An optionWriter writes to only a few vertices, so that its options meet on the same rows. It then moves on, so
	// that no later write hides a difference between replicas.
	verticesPerGroup = 3
	writesPerGroup   = 120
)

// optionWriter sends random writes that combine every option of the API. It has no model, because its tests compare
// releases with each other. Nothing that it writes expires within a day.
type optionWriter struct {
	t      *testing.T
	rng    *rand.Rand
	writes int
	token  string   // of the last write that returned one
	added  *pb.Edge // the edge of the last AddEdge
	// resumeToken is the value for unchanged_since.
	resumeToken string
	// accepted has the methods and fields of the requests that a server has accepted.
	accepted map[protoreflect.FullName]bool
}

func newOptionWriter(d *daemon) *optionWriter {
	d.t.Helper()
	stream, err := d.changes.Watch(testCtx(d.t), &pb.WatchRequest{
		Start: pb.WatchStart_WATCH_START_NOW, UntilCaughtUp: true,
	})
	if err != nil {
		d.t.Fatal(err)
	}
	first, err := stream.Recv()
	if err != nil {
		d.t.Fatal(err)
	}

	return &optionWriter{
		t: d.t, rng: rand.New(rand.NewPCG(uint64(seedOf(d.t, 1)), 0)), resumeToken: first.ResumeToken,
		accepted: map[protoreflect.FullName]bool{},
	}
}

// write sends one write. The server may reject it, because it can break a rule or be unknown to a release.
func (w *optionWriter) write(d *daemon) {
	w.writes++
	if w.oneIn(8) {
		w.writeRESP(d)
		return
	}

	req := w.request()
	method := writeMethods()[req.ProtoReflect().Descriptor().FullName()]
	resp := dynamicpb.NewMessage(method.Output())
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()

	err := d.conn.Invoke(ctx, fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name()), req, resp)
	if err != nil {
		faults := []codes.Code{codes.Internal, codes.DataLoss, codes.Unimplemented}
		if slices.Contains(faults, status.Code(err)) || strings.Contains(err.Error(), "corruption") {
			w.t.Errorf("%s {%v}: %v", method.Name(), req, err)
		}
		return
	}

	// A batch succeeds even if its items fail.
	fields := method.Output().Fields()
	if errs := fields.ByName("errors"); errs == nil || !resp.Has(errs) {
		w.accepted[method.FullName()] = true
		addSetFields(w.accepted, req.ProtoReflect())
	}
	if token := fields.ByName("token"); token != nil {
		w.token = resp.Get(token).String()
	}
}

// writeRESP sends an edit that only the Redis protocol has.
func (w *optionWriter) writeRESP(d *daemon) {
	key, expiry := "key"+w.id(), fmt.Sprint(w.expiry()/1e6)
	args := pickOne(w, [][]string{
		{"SET", key, "9", "NX"}, {"SET", key, "8", "XX", "KEEPTTL"}, {"SET", key, "7", "EXAT", expiry},
		{"EXPIREAT", key, expiry}, {"EXPIREAT", key, expiry, "GT"}, {"PERSIST", key}, {"GETDEL", key},
		{"HSETNX", "note:" + w.id(), "plays", "6"}, {"HDEL", "note:" + w.id(), "plays"}, {"DEL", "note:" + w.id()},
	}...)

	// The node may be restarting.
	if c, err := openRESP(d.info["resp"]); err == nil {
		defer c.net.Close()
		if reply, _ := c.do(args...); strings.Contains(reply.text, "corruption") {
			w.t.Errorf("%v: %v", args, reply)
		}
	}
}

// request returns a random request. Add each new option of a write here.
func (w *optionWriter) request() proto.Message {
	switch n := w.rng.IntN(100); {
	case n < 22:
		w.added = w.edge()
		return &pb.AddEdgeRequest{
			Edge: w.added, Upsert: w.oneIn(3), Quota: w.quota(), Conditions: w.conditions(), AllowOld: w.oneIn(8),
			Allow1970: w.oneIn(8), ReturnCount: w.oneIn(4), Wait: w.wait(), Token: w.token, RequestId: w.requestID(),
			Writer: w.writer(),
		}
	case n < 30:
		e := w.edge()
		deleteTime, edgeTime := w.deleteTimes(e)
		return &pb.DeleteEdgeRequest{
			Src: e.Src, Type: e.Type, Dst: e.Dst, Labels: e.Labels, Time: deleteTime, EdgeTime: edgeTime,
			Conditions: w.conditions(), AllowOld: w.oneIn(8), Allow1970: w.oneIn(8), ReturnCount: w.oneIn(4),
			Wait: w.wait(), Token: w.token, RequestId: w.requestID(), Writer: w.writer(),
		}
	case n < 40:
		return &pb.UpdateEdgeRequest{
			Edge: w.edge(), UpdateMask: w.mask(), Conditions: w.conditions(), Allow1970: w.oneIn(2),
			ReturnCount: w.oneIn(2), Wait: w.wait(), Token: w.token, RequestId: w.requestID(), Writer: w.writer(),
		}
	case n < 46:
		return &pb.ToggleEdgeRequest{
			Edge: w.edge(), Quota: w.quota(), Conditions: w.conditions(), Allow1970: w.oneIn(4),
			ReturnCount: w.oneIn(4), Wait: w.wait(), Token: w.token, RequestId: w.requestID(), Writer: w.writer(),
		}
	case n < 58:
		return &pb.MutateEdgesRequest{
			Mutations: []*pb.Mutation{w.mutation(), w.mutation()}, UnchangedSince: sometimes(w, 5, w.resumeToken),
			Cause: w.cause(), AllowOld: w.oneIn(8), Allow1970: w.oneIn(8), Wait: w.wait(), Token: w.token,
			RequestId: w.requestID(), Writer: w.writer(),
		}
	case n < 76:
		return &pb.IncrByRequest{Increment: w.increment(), Token: w.token, RequestId: w.requestID(), Writer: w.writer()}
	case n < 86:
		return &pb.BatchIncrByRequest{
			Increments: []*pb.Increment{w.increment(), w.increment()}, Cause: w.cause(), Token: w.token,
			RequestId: w.requestID(), Writer: w.writer(),
		}
	case n < 90:
		return &pb.SetCounterRequest{
			Counter: w.counter(), Value: w.rng.Int64N(10), ExpireAt: sometimes(w, 2, w.expiry()), Cause: w.cause(),
			Token: w.token, RequestId: w.requestID(), Writer: w.writer(),
		}
	case n < 93:
		return &pb.DeleteCounterRequest{
			Counter: w.counter(), Cause: w.cause(), Token: w.token, RequestId: w.requestID(), Writer: w.writer(),
		}
	}
	return w.jobRequest()
}

func (w *optionWriter) jobRequest() proto.Message {
	vertex := w.vertex(pickOne(w, "user", "note", "tag"))
	var batch *pb.VertexBatch
	switch w.rng.IntN(4) {
	case 0:
		vertex, batch = nil, &pb.VertexBatch{Types: []string{vertex.Type}, Ids: []string{vertex.Id}}
	case 1:
		vertex, batch = nil, &pb.VertexBatch{Types: []string{"note"}, PackedIds: []uint64{w.number()}}
	}

	switch w.rng.IntN(5) {
	case 0:
		return &pb.DeleteVertexRequest{Vertex: vertex, Vertices: batch, Writer: w.writer()}
	case 1:
		return &pb.HideVertexRequest{Vertex: vertex, Vertices: batch, Writer: w.writer()}
	case 2, 3:
		return &pb.UnhideVertexRequest{Vertex: vertex, Vertices: batch, Writer: w.writer()}
	}

	// A clear of incoming edges also affects the writes of other shards.
	edgeType := pickOne(w, "like", "follow", "friend", "reaction")
	list, direction := w.vertex("user"), pb.Direction_OUT
	if w.oneIn(2) {
		list, direction = w.vertex(upgradeEdgeTypes[edgeType]), pb.Direction_IN
	}
	return &pb.ClearEdgesRequest{
		Vertex: list, Type: edgeType, Direction: direction,
		Since: sometimes(w, 2, daysAgo(20)), Until: sometimes(w, 2, daysAgo(1)), Writer: w.writer(),
	}
}

func (w *optionWriter) edge() *pb.Edge {
	// Most options and reads concern the types that appear twice.
	edgeType := pickOne(w, append(slices.Sorted(maps.Keys(upgradeEdgeTypes)), "like", "follow")...)
	src, dst := w.vertex("user"), w.vertex(upgradeEdgeTypes[edgeType])
	if w.added != nil && w.oneIn(2) { // Many options matter only for an edge that exists.
		src, edgeType, dst = w.added.Src, w.added.Type, w.added.Dst
	}

	e := &pb.Edge{
		Src: src, Type: edgeType, Dst: dst,
		Time:       sometimes(w, 2, daysAgo(pickOne(w, 0, 0, 2, 10, 40))),
		ExpireAt:   sometimes(w, 6, w.expiry()),
		Properties: sometimes(w, 3, map[string]string{pickOne(w, "device", "origin"): fmt.Sprint(w.writes)}),
	}
	if edgeType == "reaction" || edgeType == "rating" {
		e.Labels = []string{pickOne(w, "fire", "heart", "👍")}
	}
	return e
}

func (w *optionWriter) mutation() *pb.Mutation {
	e := w.edge()
	m := &pb.Mutation{
		Op:   pickOne(w, pb.MutationOp_ADD, pb.MutationOp_UPSERT, pb.MutationOp_UPDATE, pb.MutationOp_DELETE),
		Type: e.Type, SrcType: e.Src.Type, SrcId: e.Src.Id, DstType: e.Dst.Type, DstId: e.Dst.Id, Labels: e.Labels,
		Conditions: w.conditions(),
	}

	if m.Op == pb.MutationOp_DELETE {
		m.Time, m.EdgeTime = w.deleteTimes(e)
	} else {
		m.Time, m.Properties, m.ExpireAt = e.Time, e.Properties, e.ExpireAt
	}
	if m.Op == pb.MutationOp_ADD {
		m.Quota = w.quota()
	}
	if m.Op == pb.MutationOp_UPDATE {
		m.UpdateMask = w.mask()
	}
	return m
}

// deleteTimes returns the two times of a delete. Only a type with conflicts accepts the first one.
func (w *optionWriter) deleteTimes(e *pb.Edge) (deleteTime, edgeTime int64) {
	if e.Type == "follow" && !w.oneIn(4) {
		return daysAgo(pickOne(w, 0, 2, 10)), 0
	}
	return 0, sometimes(w, 2, e.Time)
}

func (w *optionWriter) counter() *pb.CounterRef {
	return pickOne(w,
		&pb.CounterRef{Key: "key" + w.id()}, &pb.CounterRef{Key: "key" + w.id()},
		&pb.CounterRef{BinaryKey: []byte("\xff" + w.id())},
		&pb.CounterRef{Vertex: w.vertex("note"), Metric: "views"},
		&pb.CounterRef{Vertex: w.vertex("note"), Metric: "plays"},
		&pb.CounterRef{Vertex: w.vertex("note"), Metric: "plays"},
		&pb.CounterRef{Vertex: w.vertex("user"), Metric: "credits"},
		&pb.CounterRef{Vertex: w.vertex("tag"), Metric: "uses"})
}

func (w *optionWriter) increment() *pb.Increment {
	i := &pb.Increment{Counter: w.counter(), Delta: pickOne[int64](w, -1, 1, 2, 3)}
	if w.oneIn(5) {
		i.Receipt, i.ReceiptTtlSeconds = pickOne(w, "first", "second"), sometimes[int64](w, 2, 2*86400)
	}

	if i.Counter.Metric == "plays" && w.oneIn(4) {
		i.Counter.Period = new(time.UnixMicro(daysAgo(3)).Truncate(24 * time.Hour).UnixMicro())
		return i
	}

	i.Min, i.Max, i.Quota = sometimes(w, 6, new(int64(0))), sometimes(w, 6, new(int64(8))), w.quota()
	switch {
	case i.Counter.Vertex == nil:
		i.ExpireAt = sometimes(w, 2, w.expiry())
	case i.Counter.Metric == "plays" && w.oneIn(4):
		i.TotalOnly = true
	case i.Counter.Metric == "plays":
		i.Time = sometimes(w, 2, daysAgo(pickOne(w, 1, 2, 40)))
	}
	return i
}

func (w *optionWriter) quota() *pb.Quota {
	quota := &pb.Quota{Name: "daily", Limit: 4, PeriodSeconds: 86400, UtcOffsetSeconds: 3600}
	if w.oneIn(8) {
		quota.UtcOffsetSeconds, quota.TimeZone = 0, "Europe/Berlin" // It needs upgradeZones.
	}
	return sometimes(w, 6, quota)
}

func (w *optionWriter) conditions() []*pb.Condition {
	return sometimes(w, 3, []*pb.Condition{pickOne(w,
		&pb.Condition{Type: "pinned", Absent: true}, &pb.Condition{Type: "like", Absent: w.oneIn(2)},
		&pb.Condition{Type: "follow", Reverse: true, Absent: true})})
}

func (w *optionWriter) mask() []pb.EdgeField {
	return []pb.EdgeField{pb.EdgeField(1 + w.rng.IntN(len(pb.EdgeField_name)-1))}
}

func (w *optionWriter) wait() pb.Wait { return pb.Wait(w.rng.IntN(len(pb.Wait_name))) }

func (w *optionWriter) cause() pb.Cause {
	return sometimes(w, 3, pickOne(w, pb.Cause_IMPORT, pb.Cause_UNDO))
}

// A write has a request ID or a writer, but never both.
func (w *optionWriter) requestID() string {
	if w.writes%3 != 0 {
		return ""
	}
	return fmt.Sprint("write ", w.writes)
}

func (w *optionWriter) writer() *pb.WriterCall {
	if w.writes%3 != 1 {
		return nil
	}
	return &pb.WriterCall{IdHigh: 0x0123456789abcdef, IdLow: 7, Sequence: uint64(w.writes), AgeMillis: 1}
}

func (w *optionWriter) number() uint64 {
	return uint64(firstOptionID + w.writes/writesPerGroup*verticesPerGroup + w.rng.IntN(verticesPerGroup))
}

func (w *optionWriter) id() string { return pb.FormatID(w.number()) }

func (w *optionWriter) vertex(vertexType string) *pb.Vertex {
	if vertexType == "tag" {
		return &pb.Vertex{Type: vertexType, Id: "标签" + w.id()}
	}
	return &pb.Vertex{Type: vertexType, Id: w.id()}
}

func (w *optionWriter) expiry() int64 { return daysAgo(-2 - w.rng.IntN(5)) }

func (w *optionWriter) oneIn(n int) bool { return w.rng.IntN(n) == 0 }

func daysAgo(days int) int64 { return time.Now().AddDate(0, 0, -days).UnixMicro() }

func pickOne[T any](w *optionWriter, values ...T) T { return values[w.rng.IntN(len(values))] }

// sometimes returns value in one of n calls, and otherwise the zero value.
func sometimes[T any](w *optionWriter, n int, value T) (result T) {
	if w.oneIn(n) {
		return value
	}
	return result
}

// writeMethods returns the methods that change edges, vertices or counters, by the name of their request.
func writeMethods() map[protoreflect.FullName]protoreflect.MethodDescriptor {
	found := map[protoreflect.FullName]protoreflect.MethodDescriptor{}
	for _, file := range []protoreflect.FileDescriptor{pb.File_liana_v1_graph_proto, pb.File_liana_v1_counters_proto} {
		methods := file.Services().Get(0).Methods()
		for i := range methods.Len() {
			method := methods.Get(i)
			if proto.GetExtension(method.Options(), pb.E_Policy).(*pb.MethodPolicy).GetRole() != pb.MethodPolicy_READ {
				found[method.Input().FullName()] = method
			}
		}
	}
	return found
}

// addSetFields adds the names of the fields that are set in a message and in those that it contains.
func addSetFields(names map[protoreflect.FullName]bool, message protoreflect.Message) {
	for field, value := range message.Range {
		names[field.FullName()] = true
		switch {
		case field.Message() == nil || field.IsMap():
		case field.IsList():
			for i := range value.List().Len() {
				addSetFields(names, value.List().Get(i).Message())
			}
		default:
			addSetFields(names, value.Message())
		}
	}
}

// missingOptions returns the write methods and their fields that no server has accepted.
func (w *optionWriter) missingOptions() []protoreflect.FullName {
	wanted := map[protoreflect.FullName]bool{}
	var addFields func(protoreflect.MessageDescriptor)
	addFields = func(message protoreflect.MessageDescriptor) {
		for i := range message.Fields().Len() {
			field := message.Fields().Get(i)
			wanted[field.FullName()] = true
			if field.Message() != nil && !field.IsMap() {
				addFields(field.Message())
			}
		}
	}
	for _, method := range writeMethods() {
		wanted[method.FullName()] = true
		addFields(method.Input())
	}

	maps.DeleteFunc(wanted, func(name protoreflect.FullName, _ bool) bool { return w.accepted[name] })
	return slices.Sorted(maps.Keys(wanted))
}
