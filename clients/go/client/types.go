package client

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// Vertex identifies an entity such as a user or a note.
type Vertex struct {
	Type string
	// ID is a decimal integer, or up to 256 bytes of UTF-8 if the type has `ids: string`.
	ID string
}

// V returns the vertex with the given type and ID.
func V(vertexType, id string) Vertex { return Vertex{vertexType, id} }

// String returns the vertex in the form "user:42".
func (v Vertex) String() string { return v.Type + ":" + v.ID }

// Out returns the list of the edges that start at v, such as the likes of a user.
func (v Vertex) Out(edgeType string) List { return List{Vertex: v, Type: edgeType} }

// In returns the list of the edges that end at v, such as the likes of a note.
func (v Vertex) In(edgeType string) List { return List{Vertex: v, Type: edgeType, Incoming: true} }

// Metric returns the named counter of v. The schema must declare the name for v's type.
func (v Vertex) Metric(name string) Counter { return Counter{Vertex: v, Metric: name} }

func (v Vertex) proto() *pb.Vertex {
	if v == (Vertex{}) {
		return nil
	}
	return &pb.Vertex{Type: v.Type, Id: v.ID}
}

func fromVertex(v *pb.Vertex) Vertex { return Vertex{v.GetType(), v.GetId()} }

// Edge is a directed edge. Src, Type and Dst identify it.
type Edge struct {
	Src  Vertex
	Type string
	Dst  Vertex
	// Time has microsecond precision. In a write, the zero value selects the server's time, and
	// a time in 1970 requires the option [Allow1970].
	Time time.Time
	// Properties and Labels together hold at most 1 KiB.
	Properties map[string]string
	// Labels has at most one element if the type declares `labels: one`, and at most 16 with
	// `labels: many`. Each is 1 to 64 bytes of UTF-8. Reads return them in byte order.
	Labels []string
	// ExpireAt is when the server deletes the edge, or zero for never. In a write, the zero value
	// selects the `ttl` of the edge type, if it has one.
	ExpireAt time.Time
}

// E returns the edge of the given type from src to dst.
func E(src Vertex, edgeType string, dst Vertex) Edge { return Edge{Src: src, Type: edgeType, Dst: dst} }

// WithLabels returns a copy of e that has the given labels.
func (e Edge) WithLabels(labels ...string) Edge {
	e.Labels = labels
	return e
}

func (e Edge) proto() *pb.Edge {
	return &pb.Edge{
		Src:        e.Src.proto(),
		Type:       e.Type,
		Dst:        e.Dst.proto(),
		Time:       toMicros(e.Time),
		Properties: e.Properties,
		Labels:     e.Labels,
		ExpireAt:   toMicros(e.ExpireAt),
	}
}

func fromEdge(e *pb.Edge) Edge {
	return Edge{
		fromVertex(e.GetSrc()), e.GetType(), fromVertex(e.GetDst()), fromMicros(e.GetTime()), e.GetProperties(),
		e.GetLabels(), fromMicros(e.GetExpireAt()),
	}
}

// EdgeField is a field of an Edge that an update can replace. See [WithUpdateMask].
type EdgeField int32

// These are the fields of an Edge.
const (
	FieldTime       = EdgeField(pb.EdgeField_TIME)
	FieldProperties = EdgeField(pb.EdgeField_PROPERTIES)
	FieldLabels     = EdgeField(pb.EdgeField_LABELS)
	FieldExpireAt   = EdgeField(pb.EdgeField_EXPIRE_AT)
	// AllFields selects a full replacement.
	AllFields = EdgeField(pb.EdgeField_ALL_FIELDS)
)

func (f EdgeField) proto() pb.EdgeField { return pb.EdgeField(f) }

// Condition requires that another edge between the two vertices of a write exists, or that it does not.
type Condition struct {
	// Type is the name of an edge type. The name that the schema gives to its reverse direction
	// selects the edge from the write's destination to its source, and so does Reverse.
	Type    string
	Reverse bool
	// Absent requires that the edge does not exist.
	Absent bool
}

// Exists returns the condition that an edge of the given type exists.
func Exists(edgeType string) Condition { return Condition{Type: edgeType} }

// Absent returns the condition that no edge of the given type exists.
func Absent(edgeType string) Condition { return Condition{Type: edgeType, Absent: true} }

func (c Condition) proto() *pb.Condition {
	return &pb.Condition{Type: c.Type, Reverse: c.Reverse, Absent: c.Absent}
}

// List selects edges of one vertex. [Vertex.Out] and [Vertex.In] return a List without filters.
type List struct {
	Vertex Vertex
	// Type is the name of an edge type, or the name that the schema gives to its reverse direction.
	Type     string
	Incoming bool
	// NeighborType, if set, selects the edges whose other vertex has this type.
	NeighborType string
	// Label, if set, selects the edges that have this label. Set operations do not support it.
	Label string
	// Since and Until, if set, select the edges with Since <= Time < Until.
	Since, Until time.Time
	// Allow1970 accepts a Since or Until before 1971, which usually results from a wrong unit.
	Allow1970 bool
}

// WithLabel returns a copy of l that selects only the edges with the given label.
func (l List) WithLabel(label string) List {
	l.Label = label
	return l
}

func (l List) proto() *pb.EdgeList {
	return &pb.EdgeList{
		Vertex:       l.Vertex.proto(),
		Type:         l.Type,
		Direction:    direction(l.Incoming),
		NeighborType: l.NeighborType,
		Window:       window(l.Since, l.Until, l.Allow1970),
	}
}

// Order sorts edges by their time or by the ID of the other vertex. The default is NewestFirst.
type Order int32

// These are the orders in which edges can be listed.
const (
	NewestFirst  = Order(pb.Order_NEWEST_FIRST)
	OldestFirst  = Order(pb.Order_OLDEST_FIRST)
	IDAscending  = Order(pb.Order_ID_ASCENDING)
	IDDescending = Order(pb.Order_ID_DESCENDING)
)

// Quota is a per-period limit on writes. A write that adds an edge or any label uses 1 unit of the source
// vertex's quota, and an increment uses Delta units of the counter's quota. The zero value means no quota.
type Quota struct {
	// Name distinguishes the quotas of one source vertex or counter.
	Name  string
	Limit int64
	// Period is how often the quota resets, truncated to seconds. Periods are aligned to the Unix
	// epoch in the time zone UTC+UTCOffset, so a 24-hour quota resets at midnight in that zone.
	// Changing them never brings a reset forward.
	Period, UTCOffset time.Duration
	// TimeZone names a zone of the schema instead of UTCOffset, such as Europe/Berlin. Period must be whole days.
	TimeZone string
}

func (q Quota) proto() *pb.Quota {
	if q == (Quota{}) {
		return nil
	}
	return &pb.Quota{
		Name:             q.Name,
		Limit:            q.Limit,
		PeriodSeconds:    int64(q.Period / time.Second),
		UtcOffsetSeconds: int32(q.UTCOffset / time.Second),
		TimeZone:         q.TimeZone,
	}
}

// QuotaStatus is the state of a Quota directly after a write.
type QuotaStatus struct {
	// Remaining is the number of units that writes may still use until ResetAt.
	Remaining int64
	ResetAt   time.Time
}

func fromQuotaStatus(s *pb.QuotaStatus) *QuotaStatus {
	if s == nil {
		return nil
	}
	return &QuotaStatus{Remaining: s.Remaining, ResetAt: fromMicros(s.ResetAt)}
}

func direction(incoming bool) pb.Direction {
	if incoming {
		return pb.Direction_IN
	}
	return pb.Direction_DIRECTION_UNSPECIFIED
}

func window(since, until time.Time, allow1970 bool) *pb.Window {
	if since.IsZero() && until.IsZero() {
		return nil
	}
	w := &pb.Window{Allow1970: allow1970}
	if !since.IsZero() {
		w.Since = proto.Int64(since.UnixMicro())
	}
	if !until.IsZero() {
		w.Until = proto.Int64(until.UnixMicro())
	}
	return w
}

func toMicros(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMicro()
}

// rejectEpoch fails if a time is the Unix epoch, which the server would take for an absent time.
func rejectEpoch(times ...time.Time) error {
	for _, t := range times {
		if t.UnixMicro() == 0 {
			return fmt.Errorf("liana: %w: a time must not be the Unix epoch; use the zero Time for the default",
				ErrInvalid)
		}
	}
	return nil
}

func fromMicros(micros int64) time.Time {
	if micros == 0 {
		return time.Time{}
	}
	return time.UnixMicro(micros).UTC()
}

// toInt32 clamps n to the int32 range. Wrapping around could turn an invalid limit into one that
// the server accepts.
func toInt32(n int) int32 { return int32(min(max(n, -1<<31), 1<<31-1)) }
