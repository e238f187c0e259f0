package state_test

import (
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

const (
	second = int64(1_000_000) // microseconds
	hour   = 3600 * second
)

// editor applies counter edits to one shard, which it restarts after each command.
type editor struct {
	t   *testing.T
	m   *state.Machine
	now int64
}

func newEditor(t *testing.T) *editor { return &editor{t, graphtest.NewMachine(t, 0, 1), second} }

func (ed *editor) apply(cmd []byte) any {
	ed.t.Helper()
	res := graphtest.MustApply(ed.t, ed.m, ed.now, cmd)[0]
	ed.m.Close()
	ed.m = graphtest.OpenInitialized(ed.t, ed.m.Config().Store, 0, 1)
	return res
}

// want applies es and compares a summary of their results.
func (ed *editor) want(want, requestID string, es ...graph.CounterEdit) {
	ed.t.Helper()
	var got []string
	for _, r := range ed.apply(graphtest.EditCommand(requestID, es...)).([]graph.EditResult) {
		text := fmt.Sprint(r.Value)
		var limit *graph.LimitError
		switch {
		case errors.As(r.Err, &limit):
			text = fmt.Sprintf("quota until %dh", limit.ResetAt/hour)
		case errors.Is(r.Err, graph.ErrRequestIDReused):
			text = "reused"
		case errors.Is(r.Err, graph.ErrConditionFailed):
			text = "duplicate"
		case errors.Is(r.Err, graph.ErrOverflow):
			text += " overflow"
		case errors.As(r.Err, new(*graph.InvalidError)):
			text = "invalid"
		case r.Err != nil:
			text = r.Err.Error()
		case !r.Changed:
			text += " unchanged"
		}
		got = append(got, text)
	}
	if strings.Join(got, ", ") != want {
		ed.t.Fatalf("request %q: got %q, want %q", requestID, got, want)
	}
}

func (ed *editor) rows(prefix []byte) (rows []string) {
	graphtest.Must(ed.t, kv.ForEach(ed.m.Config().Store, kv.PrefixSpan(prefix), func(key, value []byte) error {
		rows = append(rows, hex.EncodeToString(key[2:])+" = "+hex.EncodeToString(value))
		return nil
	}))
	return rows
}

func addTo(key string, delta int64) graph.CounterEdit {
	return graph.CounterEdit{Counter: graph.CounterRef{Key: key}, Kind: counter.Add, Value: delta}
}

// Deduplication and bounds apply to each increment, not to their sum.
func TestIncrementsInOneRequestHaveSeparateResults(t *testing.T) {
	ed, three := newEditor(t), addTo("k", 3)
	three.Bounds = counter.Bounds{Max: 5, HasMax: true}
	for range 2 {
		ed.want("3, 3 unchanged", "a", three, three)
		ed.want("5", "b", addTo("k", 2))
		ed.want("reused", "a", addTo("k", 2))
	}
	// A retry of a capped increment is still capped, although it would now fit.
	ed.want("0", "", addTo("k", -5))
	ed.want("3, 3 unchanged", "a", three, three)
	ed.want("1", "", addTo("k", 1))
}

func TestOverflowIsSavedForRetries(t *testing.T) {
	ed, big := newEditor(t), addTo("k", 1<<62)
	ed.want("4611686018427387904", "", big)
	ed.want("4611686018427387904 overflow", "a", big)
	ed.want("0", "", addTo("k", -1<<62))
	ed.want("4611686018427387904 overflow", "a", big)
}

func TestEveryKindOfEditIsDeduplicated(t *testing.T) {
	for kind := counter.Read; kind <= counter.Expire; kind++ {
		ed, e := newEditor(t), addTo("k", 7)
		ed.want("7", "", e)
		e.Kind, e.Value, e.ExpireAt = kind, 2, hour
		cmd := graphtest.EditCommand("a", e)
		first := ed.apply(cmd).([]graph.EditResult)[0]
		ed.want("40", "", graph.CounterEdit{Counter: e.Counter, Kind: counter.Put, Value: 40})
		if again := ed.apply(cmd).([]graph.EditResult)[0]; again != first || first.Before.Value != 7 {
			t.Errorf("kind %d: got %+v, then %+v; want the same result, with the old value 7", kind, first, again)
		}
		ed.want("41", "", addTo("k", 1))
	}
}

func TestPastExpiryDoesNotUseUpRequestID(t *testing.T) {
	ed, e := newEditor(t), addTo("k", 1)
	e.ExpireAt = ed.now
	ed.want("invalid", "a", e)
	e.ExpireAt++
	ed.want("1", "a", e)
}

func TestRequestIDReuseIsDetectedForEveryArgument(t *testing.T) {
	first := addTo("k", 1)
	first.Bounds, first.ExpireAt = counter.Bounds{Max: 9, HasMax: true}, 9*hour
	sameSlot := "0"
	for i := 0; graph.SlotOfKey(sameSlot) != first.Counter.Slot(); i++ {
		sameSlot = fmt.Sprint(i)
	}
	ed := newEditor(t)
	ed.want("1", "a", first)
	for i, change := range []func(e *graph.CounterEdit){
		func(e *graph.CounterEdit) { e.Counter.Key = sameSlot },
		func(e *graph.CounterEdit) { e.Value = 2 },
		func(e *graph.CounterEdit) { e.Receipt = "r" },
		func(e *graph.CounterEdit) { e.ReceiptTTLSeconds = 1 },
		func(e *graph.CounterEdit) { e.Kind = counter.Put },
		func(e *graph.CounterEdit) { e.If = counter.IfPresent },
		func(e *graph.CounterEdit) { e.ExpireAt++ },
		func(e *graph.CounterEdit) { e.ExpireAt = 0 },
		func(e *graph.CounterEdit) { e.KeepExpiry = true },
		func(e *graph.CounterEdit) { e.Bounds.Max = 8 },
		func(e *graph.CounterEdit) { e.Bounds.HasMax = false },
		func(e *graph.CounterEdit) { e.Bounds.HasMin = true },
		func(e *graph.CounterEdit) { e.Quota = &graph.Quota{Name: "q", Limit: 5, PeriodSeconds: 1} },
	} {
		other := first
		change(&other)
		ed.want("reused", "a", other)
		if res := ed.apply(graphtest.EditCommand(fmt.Sprint("b", i), other)).([]graph.EditResult)[0]; !res.Changed {
			t.Errorf("case %d with a new request ID: got %+v, want it applied", i, res)
		}
	}
	views := graph.CounterEdit{
		Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 1}, Metric: 1}, Kind: counter.Add,
	}
	ed.want("0", "c", views)
	views.Counter.Metric++
	ed.want("reused", "c", views)
}

// The schema's bounds are not arguments of the request, so a retry still matches after they change.
func TestRetryMatchesAfterBoundsChange(t *testing.T) {
	ed := newEditor(t)
	e := graph.CounterEdit{
		Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 1}, Metric: 1}, Kind: counter.Add, Value: 5,
	}
	ed.want("5", "a", e)
	ed.apply(codec.EncodeInit(withMaxViews(t, 6), 1))
	ed.want("5", "a", e)
	ed.want("5 unchanged", "b", e)
}

func TestReceiptAdmitsOneIncrement(t *testing.T) {
	note := graph.Vertex{Type: 2, ID: 1}
	ed := newEditor(t)
	for _, c := range []graph.CounterRef{{Vertex: note, Metric: 1}, {Vertex: note, Metric: 2}, {Key: "a"}, {Key: "b"}} {
		add := func(receipt string, delta int64) graph.CounterEdit {
			return graph.CounterEdit{Counter: c, Kind: counter.Add, Value: delta, Receipt: receipt}
		}
		capped, limited, id := add("x", 5), add("x", 5), fmt.Sprint(c)
		capped.Bounds, limited.Quota = counter.Bounds{HasMax: true}, &graph.Quota{Name: "q", Limit: 1, PeriodSeconds: 1}
		ed.want(fmt.Sprintf("0 unchanged, quota until %dh", ed.now/hour), "", capped, limited) // They store no receipt.
		ed.want("5, duplicate, 3, 3", id, add("x", 5), add("x", 7), add("xx", -2), add("zero", 0))
		ed.want("5, duplicate, 3, 3", id, add("x", 5), add("x", 7), add("xx", -2), add("zero", 0))
		ed.now += 5 * 366 * 24 * hour
		ed.apply([]byte{codec.CmdExpire})
		ed.want("duplicate, duplicate, duplicate, 4", "", add("x", 5), capped, add("zero", 9), add("", 1))
		ed.want("0, duplicate", "", graph.CounterEdit{Counter: c, Kind: counter.Remove}, add("x", 5))
	}
}

func TestReceiptAndCounterExpireIndependently(t *testing.T) {
	ed := newEditor(t)
	add := func(receipt string, ttl int64) graph.CounterEdit {
		e := addTo("k", 1)
		e.Receipt, e.ReceiptTTLSeconds, e.ExpireAt = receipt, ttl/second, ed.now+3*hour
		return e
	}
	ed.want("1, 2, 3", "", add("short", hour), add("long", 5*hour), add("permanent", 0))

	ed.now += hour - 1
	ed.want("duplicate", "", add("short", hour))
	ed.now++
	ed.want("4, duplicate", "", add("short", hour), add("short", hour))

	ed.now += 3 * hour // The counter has expired.
	ed.want("duplicate, duplicate, 1", "", add("long", 0), add("permanent", 0), add("short", 0))
	ed.now += hour
	ed.want("2, duplicate", "", add("long", 0), add("permanent", 0))
}

func TestIncrementSetsExpiryOnlyOnCreation(t *testing.T) {
	ed := newEditor(t)
	expiring := func(key string) graph.CounterEdit {
		e := addTo(key, 1)
		e.ExpireAt = ed.now + hour
		return e
	}
	ed.want("5000, 5001", "", addTo("total", 5000), expiring("total"))
	ed.want("1, 0, 1", "", addTo("zero", 1), addTo("zero", -1), expiring("zero"))
	ed.want("1", "", expiring("new"))

	ed.now += hour // No sweep has removed the expired counter, but the increment creates it again.
	ed.want("5001, 1, 1", "", addTo("total", 0), addTo("zero", 0), expiring("new"))
	ed.now += hour
	ed.want("0", "", addTo("new", 0))
}

func TestQuotaOfIncrements(t *testing.T) {
	ed := newEditor(t)
	views := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 1}, Metric: 1}
	clap := func(user string, delta int64) graph.CounterEdit {
		quota := &graph.Quota{Name: user, Limit: 5, PeriodSeconds: 86400, UTCOffsetSeconds: 8 * 3600}
		return graph.CounterEdit{Counter: views, Kind: counter.Add, Value: delta, Quota: quota}
	}
	const exceeded = "quota until 16h" // midnight at UTC+8
	slotRows := codec.AppendSlotRowPrefix(nil, uint16(views.Slot()))
	capped, otherMetric, otherZone := clap("a", 3), clap("a", 5), clap("a", 1)
	capped.Bounds = counter.Bounds{Max: 1, HasMax: true}
	otherMetric.Counter.Metric = 2
	otherZone.Quota.UTCOffsetSeconds = 0

	ed.want("0 unchanged, "+exceeded, "", capped, clap("a", 6))
	if rows := ed.rows(slotRows[:2]); rows != nil {
		t.Fatalf("rejected increments stored rows: %v", rows)
	}
	ed.want("3", "1", clap("a", 3))
	ed.want("3", "1", clap("a", 3))
	ed.want(exceeded, "", clap("a", 3))
	ed.want(exceeded, "", clap("a", math.MaxInt64-3))
	ed.want("5, 6, 5, "+exceeded, "", clap("a", 2), clap("b", 1), otherMetric, otherZone)
	ed.now = 16*hour - 1
	ed.want(exceeded, "2", clap("a", 1))
	ed.now++
	ed.want(exceeded, "2", clap("a", 1))
	ed.want("11", "", clap("a", 5))
	golden := fmt.Sprintf("fffe"+"04"+"00"+"0d"+"%x"+"0161"+"00 = "+"0000000000000005"+"%016x"+"01010102",
		codec.AppendCounterKey(nil, &views), 40*hour)
	if rows := strings.Join(ed.rows(slotRows), "\n"); !strings.Contains(rows, golden) {
		t.Errorf("stored\n%s\nwant the row\n%s", rows, golden)
	}
	ed.now = 64 * hour // The end of a period is remembered for another period.
	ed.apply([]byte{codec.CmdExpire})
	if len(ed.rows(slotRows[:2])) != 1 {
		t.Errorf("want only the counter row after all quotas have expired: %v", ed.rows(slotRows[:2]))
	}
}

// A quota's name often identifies a user, and its key has the vertex's ID.
func TestVertexDeletionRemovesQuotasOfDroppedMetrics(t *testing.T) {
	ed, note := newEditor(t), graph.Vertex{Type: 2, ID: 1}
	quota := &graph.Quota{Name: "user:42", Limit: 5, PeriodSeconds: 86400}
	for metric := graph.Metric(1); metric <= 2; metric++ {
		c := graph.CounterRef{Vertex: note, Metric: metric}
		ed.want("1", "", graph.CounterEdit{Counter: c, Kind: counter.Add, Value: 1, Quota: quota})
	}
	file, err := graph.ParseSchema([]byte("vertices: [{name: user}, {name: note, metrics: [{name: views}]}]\n" +
		"edges: [{name: follow, from: user, to: user}]"))
	graphtest.Must(t, err)
	onlyViews, err := graph.DefaultSchema().Successor(file)
	graphtest.Must(t, err)
	ed.apply(codec.EncodeInit(onlyViews, 1))
	ed.apply(codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexDelete, Vertex: note}))
	for _, row := range ed.rows(codec.AppendSlotRowPrefix(nil, uint16(graph.SlotOf(note)))) {
		if strings.Contains(row, hex.EncodeToString([]byte(quota.Name))) {
			t.Errorf("the row %s remains", row)
		}
	}
}

func TestVertexJobsAreDeduplicated(t *testing.T) {
	ed, note := newEditor(t), graph.Vertex{Type: 2, ID: 1}
	command := func(op graph.VertexOp, writer, sequence uint64) codec.MarkCommand {
		c := codec.MarkCommand{Op: op, Vertex: note, ID: graph.WriterCall(0, writer, sequence, 0)}
		if op == graph.VertexClear {
			c.Clear = graph.Clear{Type: 1, Dir: graph.In}
		}
		return c
	}
	apply := func(c codec.MarkCommand, want error) codec.MarkResult {
		t.Helper()
		res := ed.apply(codec.EncodeMarks(c)).([]codec.MarkResult)[0]
		if !errors.Is(res.Rejected, want) {
			t.Errorf("%+v: got error %v, want %v", c, res.Rejected, want)
		}
		return res
	}

	commands := []codec.MarkCommand{
		command(graph.VertexUnhide, 1, 1), // It changes nothing now, but would later.
		command(graph.VertexHide, 2, 1),
		command(graph.VertexClear, 3, 1),
		command(graph.VertexUnhide, 4, 1),
		command(graph.VertexHide, 5, 2),
	}
	var results []codec.MarkResult
	for i, want := range []error{nil, nil, graph.ErrVertexBusy, nil, nil} {
		results = append(results, apply(commands[i], want))
	}

	mark := ed.m.Marks()[note]
	for i, c := range commands {
		c.Caller = "another key"
		if got := apply(c, results[i].Rejected); got != results[i] {
			t.Errorf("retry of %+v: got %+v, want %+v", c, got, results[i])
		}
	}
	late := command(graph.VertexDelete, 6, 1)
	late.ID.Late = true
	apply(late, graph.ErrCallExpired)
	apply(command(graph.VertexDelete, 5, 1), graph.ErrCallExpired)
	apply(command(graph.VertexDelete, 5, 2), graph.ErrRequestIDReused)

	if got := ed.m.Marks()[note]; got != mark {
		t.Errorf("retries changed the job from %+v to %+v", mark, got)
	}
}

func withMaxViews(t *testing.T, limit int) *graph.Schema {
	old := graph.DefaultSchema()
	text := regexp.MustCompile(`(?m)^( *)(- )?name: views$`).ReplaceAllStringFunc(old.YAML(), func(line string) string {
		return fmt.Sprintf("%s\n%*smax: %d", line, strings.Index(line, "name"), "", limit)
	})
	file, err := graph.ParseSchema([]byte(text))
	graphtest.Must(t, err)
	s, err := old.Successor(file)
	graphtest.Must(t, err)
	return s
}
