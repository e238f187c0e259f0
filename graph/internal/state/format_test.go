package state_test

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
	"github.com/lianadb/liana/kv/timeline"
	"github.com/lianadb/liana/kv/wire"
)

// TestFormatsMatchGolden compares the storage and log encodings with a golden file. A difference
// means that existing data directories would be misread. Add a new format version instead of
// regenerating the file.
func TestFormatsMatchGolden(t *testing.T) {
	var b strings.Builder
	line := func(name string, v []byte) { fmt.Fprintf(&b, "%-28s %s\n", name, hex.EncodeToString(v)) }

	user, note := graph.Vertex{Type: 1, ID: 42}, graph.Vertex{Type: 2, ID: 1<<62 + 7}
	l := graph.ListKey{Vertex: note, Type: 3, Dir: graph.In}
	line("slots",
		[]byte(fmt.Sprint(graph.SlotOf(user), graph.SlotOf(note), graph.SlotOfKey("hits"), graph.SlotOfKey(""))))
	line("key head", codec.AppendHeadKey(nil, l))
	line("key page", codec.AppendPageKey(nil, l, edgelist.PageID{Order: edgelist.ByTime, Num: 0x01020304}))
	line("key counter row", codec.AppendCounterKey(nil, &graph.CounterRef{Vertex: user, Metric: 1}))
	line("key free counter", codec.AppendCounterKey(nil, &graph.CounterRef{Key: "hits"}))
	line("key meta", codec.AppendLocalKey(nil, 3, codec.LocalMeta))
	line("key change", codec.ChangeKey(nil, 3, 0x0102))
	line("key outbox", codec.OutboxKey(nil, 3, 4, 0x0102))
	line("key stream", codec.StreamKey(nil, 3, 40))
	line("stream row", codec.EncodeStreams(&codec.Stream{HasCursor: true, Cursor: 2}, &codec.Stream{Remote: 1}))
	line("shared outbox row", codec.OutboxRow{To: 1, Last: 3, Records: []byte{4, 5}}.AppendTo(nil))

	recs := sampleRecords()
	for _, changeLog := range []bool{true, false} {
		w := codec.RowWriter{ChangeLog: changeLog, CommitTime: 1_700_000_000_000_009}
		for i := range recs {
			w.Add(&recs[i])
		}
		line(fmt.Sprintf("row changeLog=%v", changeLog), w.Buf)
	}
	props, err := graph.EncodeProps(map[string]string{"b": "2", "a": "1"})
	graphtest.Must(t, err)
	line("props", props)
	line("cmd mutate", codec.EncodeMutate(sampleMutations(), []int{0, 1, 2}))
	quota := &graph.Quota{Name: "q", Limit: 5, PeriodSeconds: 60, UTCOffsetSeconds: -1}
	toggle := graph.Mutation{
		Op: graph.OpToggle, Type: 1, Src: 2, Dst: 3, Time: 4, Quota: quota,
		ID: graph.WriteID{Request: "id", Ordinal: 7}, DstState: graph.VertexDeleting,
	}
	line("cmd mutate with options", graphtest.MutateCommand(toggle))
	calls := sampleMutations()
	calls[0].ID = graph.WriteID{Writer: [16]byte{1, 15: 2}, Sequence: 300}
	calls[1].ID = graph.WriteID{Writer: [16]byte{1, 15: 2}, Sequence: 300, Ordinal: 1}
	calls[2].ID = graph.WriteID{Writer: [16]byte{3}, Sequence: 1, Late: true}
	line("cmd mutate with writers", graphtest.MutateCommand(calls...))
	line("key writers", codec.DedupeConfig(&graph.ShardDescriptor{Shard: 3}).WriterPrefix)
	line("mutation arguments", codec.AppendMutationArgs(nil, toggle))
	line("mutation effect",
		(&codec.MutationEffect{Outcome: graph.RejectedDegree, Created: true, Detail: 3}).Append(nil))
	line("mutation effect with label",
		(&codec.MutationEffect{Outcome: graph.Changed, PreviousLabel: "a"}).Append(nil))
	line("cmd mutate with conditions", graphtest.MutateCommand(graph.Mutation{
		Op: graph.OpAdd, Type: 1, AllowOld: true, Conditions: []graph.Condition{{Type: 2, Absent: true}},
	}))
	line("cmd mutate if unchanged", graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, UnchangedFrom: 9}))
	edited := counter.EditResult{
		Before: counter.Counter{Value: 1, Exists: true, ExpireAt: 2}, Value: 3, Outcome: counter.Capped,
	}
	status := graph.QuotaStatus{Remaining: 2, ResetAt: 4}
	line("edit effect", (&codec.EditEffect{EditResult: edited}).Append(nil))
	line("edit effect with quota", (&codec.EditEffect{Quota: status, QuotaExceeded: true}).Append(nil))
	line("mutation effect with quota", (&codec.MutationEffect{Outcome: graph.Changed, Quota: status}).Append(nil))
	line("cmd partial update", graphtest.MutateCommand(graph.Mutation{Op: graph.OpUpdate, Keep: graph.FieldLabels}))
	usage, periodEnd := codec.QuotaRefs(codec.CounterRowRef(&graph.CounterRef{Key: "k"}), "q")
	line("key quota usage", usage.Row)
	line("key quota period end", periodEnd.Row)
	clap := graph.CounterEdit{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, Value: 1, Quota: quota}
	line("cmd increment with quota", graphtest.EditCommand("", clap))
	clap.Quota, clap.Receipt = nil, "r"
	line("cmd increment with receipt", graphtest.EditCommand("", clap))
	clap.ReceiptTTLSeconds = 3600
	line("cmd increment with expiring receipt", graphtest.EditCommand("", clap))
	line("key receipt", codec.ReceiptRef(&graph.CounterRef{Vertex: user, Metric: 2}, "r").Row)
	line("key receipt of free-form counter", codec.ReceiptRef(&clap.Counter, "r").Row)
	d := codec.Delivery{From: 1, After: 3, SchemaVersion: 4, FeatureLevel: 5, Rows: [][]byte{{1, 2}, {3}}}
	line("cmd deliver", d.Encode())
	d = codec.Delivery{
		From: 1, After: 3, UpTo: 9, Predecessor: codec.Predecessor{Shard: 7, Base: 8}, SchemaVersion: 4,
		Gaps: 2, Rows: [][]byte{{1, 2}},
	}
	line("cmd deliver after split", d.Encode())
	line("cmd set owners", codec.EncodeSetOwners(graph.InitialOwners(2)))
	line("cmd split", codec.Split{Child: 5, At: 700}.Encode())
	f := codec.Lineage{Root: 1, First: 2, Last: 3, Base: codec.EdgeCounts{{Type: 1, Edges: [4]uint64{4, 5}}}}
	line("lineage", f.Encode())
	line("stream out", codec.EncodeStreams(&codec.Stream{
		Remote: 1, Spilled: 6, Last: 7, Trimmed: 2, Reach: 3, Predecessor: codec.Predecessor{Shard: 4, Base: 5},
	}))
	line("cmd trim", trimCommand(1, 3))
	inc := sampleIncrements()
	line("cmd increment", inc)
	line("cmd set", graphtest.EditCommand("r", graph.CounterEdit{
		Counter: graph.CounterRef{Key: "k"}, Kind: counter.Put, Value: -5, ExpireAt: 7, RejectPastExpiry: true,
	}))
	line("cmd remove", graphtest.EditCommand("r",
		graph.CounterEdit{Counter: graph.CounterRef{Vertex: user, Metric: 2}, Kind: counter.Remove}))
	line("cmd edit", codec.EncodeEdits(sampleEdits(), []int{0, 1, 2}))
	line("cmd init", codec.EncodeInit(graph.DefaultSchema(), 4))
	line("cmd purge",
		codec.PurgeStep{Job: 300, From: []byte{1}, To: []byte{2, 3}, Keys: [][]byte{codec.MarkKey(nil, note)}}.Encode())
	line("purge", (&codec.Purge{Job: 300, Since: 2, Next: []byte{2, 3}}).Encode())
	line("schema after drops", onlyFollows(t).Encode())
	line("cmd backfill", codec.BackfillStep{
		DerivedName: codec.DerivedName{Vertex: 1, Metric: 2}, From: codec.BeforeSlot(3), To: codec.AfterSlot(700),
	}.Encode())
	line("backfills", codec.BackfillCursors{
		{DerivedName: codec.DerivedName{Vertex: 1, Metric: 2}, UpTo: codec.PrefixOf(note)},
		{DerivedName: codec.DerivedName{Vertex: 3, Metric: 4}, UpTo: codec.VertexPrefix{}},
	}.Encode())
	line("cmd clear", codec.EncodeMarks(codec.MarkCommand{
		Op: graph.VertexClear, Vertex: note, Clear: graph.Clear{Type: 1, Dir: graph.In, Since: 200, Until: 300},
	}))
	line("cmd mark", codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexHide, Vertex: note}))
	line("cmd mark with a writer", codec.EncodeMarks(codec.MarkCommand{
		Op: graph.VertexHide, Vertex: note, ID: graph.WriteID{Writer: [16]byte{1, 15: 200}, Sequence: 7, Late: true},
	}))
	savedMark, _ := codec.EncodeMarkResult(codec.MarkResult{
		Job:      graph.VertexJob{State: graph.VertexHiding, StartTime: 9, Total: 5, Done: 2, Caller: "k"},
		Rejected: graph.ErrVertexBusy,
	})
	line("saved mark result", savedMark)
	line("cmd step", codec.EncodeJobSteps(codec.JobStep{
		Incoming: []codec.JobEdge{{Type: 1, Dir: graph.In, Neighbor: 300, Time: 5}},
		Vertex:   note, Job: 77, From: codec.JobCursor{Type: 3, Dir: graph.HiddenIn, Next: 1 << 40}, Edges: 128,
	}))
	line("cmd end", codec.EncodeJobEnds(codec.JobEnd{Vertex: note, Job: 77}))
	periodStart, periodEnd := codec.PeriodTombstoneRefs(graph.ListKey{Vertex: note, Type: 3, Dir: graph.In}, 1)
	line("cleared period start key", periodStart.Row)
	line("cleared period end key", periodEnd.Row)
	line("cmd stream end", codec.EncodeStreamEnd(4095))
	line("cmd barrier", codec.Barrier{Position: 300, EdgeTime: 7}.Encode())
	line("key edge expiry", codec.EdgeExpiry{Time: 300, List: graphtest.EdgeDef(1).ForwardList(42), Neighbor: 7}.Key())
	line("key mark", codec.MarkKey(nil, note))
	line("mark", sampleMark().Encode())
	w := codec.RowWriter{}
	for _, r := range hiddenRecords() {
		w.Add(&r)
	}
	line("row of hidden edges", w.Buf)
	w.Reset()
	w.Add(&codec.Record{Position: 5, Kind: codec.RecUpdate, Neighbor: 9, Props: []byte("p"), OldLabels: []byte("o")})
	line("row with old labels", w.Buf)
	line("totals hidden", codec.EdgeCounts{{Type: 1, Edges: [4]uint64{4, 5, 6, 7}}}.Encode())
	line("owners", codec.EncodeOwners(graph.InitialOwners(3)))
	line("cmd set stage", codec.StageChange{Incident: 7, From: codec.RepairFromLogs, To: codec.RepairEnding}.Encode())
	line("cmd recover", codec.Recover{
		ClusterEpoch: 3, FirstUncertain: 7, Cursors: []codec.StreamPosition{{Shard: 1, Position: 5}},
	}.Encode())
	derived := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 2}, Metric: 3}
	corrections := codec.Corrections{Incident: 7, Deltas: []codec.Correction{{Counter: derived, Delta: -2}}}
	line("cmd correct", corrections.Encode())
	erasure := codec.Erasure{Edge: graph.EdgeName{Type: 1, Src: 2, Dst: 3}, Since: 5, Until: 300}
	line("cmd erase", codec.EncodeErasures([]codec.Erasure{erasure}))
	w = codec.RowWriter{ChangeLog: true, CommitTime: 9}
	w.Add(&codec.Record{
		Position: 5, Kind: codec.RecDerived, List: graph.ListKey{Vertex: derived.Vertex}, Metric: 3, Value: -1,
		Source: codec.StreamPosition{Shard: 2, Position: 300},
	})
	w.Add(&codec.Record{Position: 6, Kind: codec.RecJobEnded, Key: "key", Props: []byte("mark")})
	line("row for repairs", w.Buf)
	line("cmd retain", encodeRetention(graph.Retention{Entries: 5, Bytes: 600, Age: time.Second}))
	log := codec.LogRetention{
		Bounds: graph.Retention{Entries: 5, Bytes: 600, Age: time.Second}, Written: 70,
		Marks: []codec.LogMark{{Position: 3, Time: 1000, Written: 7}, {Position: 300, Time: 1001, Written: 60}},
	}
	line("retained", log.Encode())
	log.Hold = codec.LogHold{After: 300, Bytes: 4096}
	line("retained with hold", log.Encode())
	line("cmd retain with hold", codec.SetRetention{Bounds: log.Bounds, Hold: log.Hold}.Encode())
	line("meta", codec.Meta{Position: 2, TrimmedUpTo: 3, ChangeBytes: 70, KeptFloor: 1}.Encode())
	line("cmd skip", codec.Skip{From: 1, Cursor: 3, To: 400}.Encode())
	line("cmd repair inverse", codec.EncodeRepairInverse([]graph.EdgeName{{Type: 1, Src: 2, Dst: 1 << 62}}))
	line("cmd adjust", sampleAdjustment().Encode())
	line("cmd intern", codec.EncodeIntern([]graph.StringID{{Type: 1, Text: "alice", Hash: 300}}, []int{0}))
	line("key string ID", codec.StringIDKey(graph.Vertex{Type: 1, ID: 2}))
	line("cmd upload", sampleUploadCommand().Encode())
	line("upload", sampleUploadState().Encode())
	line("split origin", codec.EncodeSplitOrigin(graph.SplitOrigin{Parent: 1, Base: 300}))
	fanOut := codec.FanOutKey{
		Counter: codec.DerivedName{Vertex: 1, Metric: 2, Over: 4}, Vertex: graph.Vertex{Type: 2, ID: 7},
	}
	line("cmd fan out", codec.EncodeFanOutStep(fanOut))
	line("key fan-out", fanOut.RowKey())
	line("fan-out", codec.FanOut{Key: fanOut, Cursor: 300, Current: -1, Next: 5}.Encode())
	line("cmd discard", codec.UploadCommand{Op: codec.UploadOpDiscard, UploadID: loadID(1), Until: []byte{7}}.Encode())
	line("cmd raise level", codec.EncodeRaiseLevel(2))
	line("feature level", codec.EncodeFeatureLevel(2))
	loss := codec.Loss{
		FirstLost: 9,
		Cursors:   []codec.StreamPosition{{Shard: 1, Position: 5}},
		Received:  []codec.StreamPosition{{Shard: 2, Position: 6}},
		Skipped:   []codec.Skip{{From: 1, Cursor: 5, To: 8}},
		Corrected: derived,
	}
	line("recoveries",
		codec.Recoveries{Count: 300, ClusterEpoch: 4, Stage: codec.RepairFromLogs, Incident: 7, Loss: loss}.Encode())
	line("timelines", codec.Timelines{Term: 3, History: timeline.History("").Start(timeline.NewID(3, 9), 5)}.Encode())
	line("cmd clear list", codec.EncodeClearList(l))
	line("cmd guard", codec.Guard(1<<48|2, codec.EncodeCheckpoint(300)))
	line("cmd checkpoint", codec.EncodeCheckpoint(300))
	w = codec.RowWriter{}
	for _, r := range repairRecords() {
		w.Add(&r)
	}
	line("row of repairs", w.Buf)
	w = codec.RowWriter{ChangeLog: true, CommitTime: 9}
	for _, r := range archiveRecords() {
		w.Add(&r)
	}
	line("row for the archive", w.Buf)
	tok := sampleToken()
	line("token", []byte(tok.Encode()))
	q := graph.ListQuery{List: l, Order: graph.OldestFirst, Window: graph.AllTime()}
	line("page token",
		[]byte(graph.PageCursor{Time: -1, ID: 2, Token: &graph.Token{Cluster: 7}}.Encode(graphtest.PageKey, &q)))
	addPeriodFormats(t, line)
	addSumFormats(line)
	line("key totals checkpoint", codec.RankingCheckpointKey(3, ""))
	line("totals checkpoint", codec.TotalsCheckpoint{
		Position: 300, Timeline: 4, First: 700,
		Slots: []codec.SlotTotals{{}, {Known: true, Totals: graph.Totals{
			{ID: graph.EdgeTotal(1), Low: 5}, {ID: graph.MetricTotal(2, 3), High: -1, Low: 1 << 63},
		}}},
	}.Encode())

	w.Reset()
	w.Add(&codec.Record{
		Position: 5, Kind: codec.RecStoreHidden, List: graphtest.EdgeDef(1).InverseList(7), Neighbor: 9, Time: 1000,
		Bits: byte(codec.HiddenByDestination), Newest: true,
	})
	line("row of a hidden add", w.Buf)

	addZoneFormats(t, line)

	goldentest.Check(t, "formats.txt", []byte(b.String()))
}

// addPeriodFormats calls line with the encodings that involve the periods of a metric.
func addPeriodFormats(t *testing.T, line func(name string, v []byte)) {
	const now = 1_700_000_000_000_000
	calendar := graph.Calendar{Step: 24 * time.Hour, Offset: -330 * time.Minute}
	total := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 3}
	period := total
	period.Period = calendar.PeriodOf(now)

	ref := codec.AppendPeriodRef(&period, calendar, nil)
	line("key periods", ref.Row)
	line("key period index", codec.AppendPeriodIndexRef(&total, calendar, nil).Row)
	line("period index", counter.AppendRow(nil, codec.PeriodIndex{{Since: 60, Until: 540}}.Fields(), 1))
	line("field of period", []byte{byte(ref.Field)})
	line("key receipt of period", codec.ReceiptRef(&total, codec.PeriodReceipt("r", period.Period)).Row)
	line("cmd trim periods", codec.EncodeTrimPeriods([][]byte{ref.Row}))

	increment := func(e graph.CounterEdit) []byte {
		e.Kind = counter.Add
		e.Value = 5
		return graphtest.EditCommand("", e)
	}
	line("cmd increment with time", increment(graph.CounterEdit{Counter: total, Time: now}))
	line("cmd increment of period", increment(graph.CounterEdit{Counter: period}))
	line("cmd increment of total", increment(graph.CounterEdit{Counter: total, TotalOnly: true}))

	w := codec.RowWriter{ChangeLog: true, CommitTime: 9}
	owner := graph.ListKey{Vertex: total.Vertex}
	w.Add(&codec.Record{
		Position: 5, Kind: codec.RecPeriod, List: owner, Metric: 3, Period: period.Period, Value: 4, Delta: -1,
	})
	w.Add(&codec.Record{
		Position: 6, Kind: codec.RecDerived, List: owner, Metric: 4, Period: period.Period, Value: -1,
		Source: codec.StreamPosition{Shard: 2, Position: 300},
	})
	line("row of period changes", w.Buf)

	fanOut := codec.FanOutKey{
		Counter: codec.DerivedName{Vertex: 1, Metric: 2, Over: 4}, Vertex: total.Vertex, Period: period.Period,
	}
	line("cmd fan out period", codec.EncodeFanOutStep(fanOut))
	line("cmd start waiting fan-outs", codec.EncodeFanOutStep(codec.FanOutKey{}))
	line("key fan-out of period", fanOut.RowKey())
	line("waiting fan-out", codec.FanOut{Key: fanOut, Next: 5}.Encode())

	corrections := codec.Corrections{Incident: 7, Deltas: []codec.Correction{{Counter: period, Delta: -2}}}
	line("cmd correct period", corrections.Encode())

	schema, err := graph.ParseSchema([]byte(`
vertices:
  - {name: user, metrics: [{name: reach, derived: {sum: views, over: published}, periods: {step: 1d, keep: 7d}}]}
  - {name: note, metrics: [{name: views, periods: {step: 1d, keep: 9d, since: '2020-01-01T00:00:00Z'}},
      {name: plays, periods: {step: 1h, keep: 1d, utc_offset: '-05:30'}}]}
edges: [{name: published, from: user, to: note}]
rankings: [{name: trending, metric: views, window: 3d}]`))
	graphtest.Must(t, err)
	line("schema with periods", schema.Encode())
}

// addZoneFormats calls line with the encodings that involve a named time zone.
func addZoneFormats(t *testing.T, line func(name string, v []byte)) {
	schema, err := graph.ParseSchema([]byte(`
time_zones: [{name: Berlin, offsets: 1970-01-01T01:00+01:00 2023-03-26T03:00+02:00}]
vertices: [{name: note, metrics: [{name: views, periods: {step: 1d, keep: 9d, time_zone: Berlin}}]}]
edges: [{name: cites, from: note, to: note}]`))
	graphtest.Must(t, err)

	calendar := schema.PeriodsOf(1, 1).Calendar
	total := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 7}, Metric: 1}
	period := total
	period.Period = calendar.PeriodOf(1_700_000_000_000_000)

	ref := codec.AppendPeriodRef(&period, calendar, nil)
	line("key periods of zone", ref.Row)
	line("field of period of zone", []byte{byte(ref.Field)})

	quota := &graph.Quota{Name: "q", Limit: 5, PeriodSeconds: 86400, TimeZone: "Berlin"}
	edit := graph.CounterEdit{Counter: total, Kind: counter.Add, Value: 5, Quota: quota}
	line("cmd quota with zone", graphtest.EditCommand("", edit))
}

// addSumFormats adds the encodings of derived counters that do not fit in 64 bits or are incomplete.
func addSumFormats(line func(string, []byte)) {
	name := codec.DerivedName{Vertex: 1, Metric: 2, Over: 4}
	c := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 7}, Metric: 2, Period: 480_000}
	line("key excess", codec.ExcessRef(&c).Row)
	line("excess", counter.AppendRow(nil, codec.ExcessFields(graph.Sum{Value: -4, Wraps: 1}), 0b11))
	line("wide fan-out", codec.FanOut{Key: codec.FanOutKey{Counter: name}, CurrentWraps: 1, NextWraps: -1}.Encode())
	line("cmd adjust wide", codec.Adjustment{ID: "a", Counter: c, Delta: 3, Wraps: 1}.Encode())
	line("cmd correct wide", codec.Corrections{Deltas: []codec.Correction{{Counter: c, Delta: 3, Wraps: 1}}}.Encode())

	w := codec.RowWriter{ChangeLog: true}
	owner := graph.ListKey{Vertex: c.Vertex}
	w.Add(&codec.Record{Position: 1, Kind: codec.RecDerived, List: owner, Metric: 2, Value: 3, Wraps: -1})
	w.Add(&codec.Record{Position: 2, Kind: codec.RecCounter, List: owner, Metric: 2, Value: 3, Incomplete: true})
	line("row of sums", w.Buf)

	name.Over = 0
	step := codec.BackfillStep{DerivedName: name, To: codec.PrefixOf(c.Vertex)}
	line("cmd announce", codec.AnnouncementStep{BackfillStep: step, IDs: []uint64{7}}.Encode())
	line("key announcements", codec.AppendLocalKey(nil, 3, codec.LocalUnannounced))
}

func sampleRecords() []codec.Record {
	l := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 7}, Type: 1, Dir: graph.In}
	return []codec.Record{
		{Position: 1000, Kind: codec.RecAdd, List: l, Neighbor: 42, Time: 1_700_000_000_000_000, Props: []byte("p")},
		{Position: 1001, Kind: codec.RecDelete, List: l, Neighbor: 1 << 63, Time: 1_700_000_000_000_005},
		{Position: 1002, Kind: codec.RecDelete, List: l, Neighbor: 1, Cause: graph.CauseExpiry},
		{Position: 1003, Kind: codec.RecDelete, List: l, Neighbor: 2, Cause: graph.CauseJob},
		{
			Position: 1005, Kind: codec.RecUpdate, List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 9}, Type: 2},
			Neighbor: 3, Time: 5, OldTime: -9, OldProps: []byte("o"),
		},
		{
			Position: 1006, Kind: codec.RecCounter, List: graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 7}},
			Metric: 3, Value: -17, Delta: -20,
		},
		{Position: 1007, Kind: codec.RecCounter, Key: "free", Value: 1 << 62},
		{
			Position: 1008, Kind: codec.RecCounter, List: graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 7}},
			Metric: 3, Deleted: true,
		},
		{Position: 1008, Kind: codec.RecCounter, Key: "for a time", Value: 3, ExpireAt: 1_700_000_000_000_000},
		{
			Position: 1009, Kind: codec.RecDerived, List: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 4}},
			Metric: 1, Value: 12,
		},
	}
}

func sampleUploadCommand() codec.UploadCommand {
	return codec.UploadCommand{
		Op: codec.UploadOpStage, UploadID: loadID(1), Source: 5, Types: []graph.EdgeType{3, 4}, Position: 300,
		Schema: []byte("s"), FeatureLevel: 2,
		Part: graph.UploadPart{Shard: 6, Index: 7, Last: true, Digest: 8, Rows: []byte{9}},
	}
}

func sampleUploadState() codec.UploadState {
	return codec.UploadState{
		Upload: graph.Upload{
			UploadID: restoreID(2), Phase: graph.UploadPrepared, Active: true, Types: []graph.EdgeType{3, 4},
			Source: 5, Time: 6, Parts: 7, Digest: 8, LastCommitted: 9, NextDiscard: []byte("d"),
		},
		Schema: []byte("s"),
		Load: codec.LoadProgress{
			LockPosition: 13, Totals: codec.EdgeCounts{{Type: 1, Edges: [4]uint64{4, 5}}},
		},
	}
}

// fuzzFields checks that a value that decodes from b survives a round trip.
func fuzzFields[T interface{ Encode() []byte }](t *testing.T, b []byte) {
	fuzzEncoding(t, b, T.Encode)
}

func fuzzEncoding[T any](t *testing.T, b []byte, encode func(T) []byte) {
	v, err := codec.Decode[T](b)
	if err != nil {
		return
	}
	again, err := codec.Decode[T](encode(v)[1:])
	if err != nil {
		t.Fatalf("round trip of %+v: %v", v, err)
	}
	// The field encoding does not distinguish an empty slice from nil.
	allFields := cmp.Exporter(func(reflect.Type) bool { return true })
	if diff := cmp.Diff(v, again, cmpopts.EquateEmpty(), allFields); diff != "" {
		t.Fatalf("a round trip changed the value:\n%s", diff)
	}
}

func sampleAdjustment() *codec.Adjustment {
	return &codec.Adjustment{
		ID: "test:1", Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 42}, Metric: 2}, Delta: -3,
		Type: 1, TotalDeltas: [4]int64{1, -1, 0, 2},
	}
}

func repairRecords() []codec.Record {
	at := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 7}, Type: 1, Dir: graph.In}
	return []codec.Record{
		{
			Position: 5, Kind: codec.RecSync, List: at, Neighbor: 9, Time: 44, Props: []byte("p"),
			Bits: codec.SyncVisible,
		},
		{Position: 6, Kind: codec.RecSync, List: at, Neighbor: 9, Bits: codec.SyncAbsent},
		{Position: 7, Kind: codec.RecRepaired, List: at, Neighbor: 9, Time: 44},
	}
}

func archiveRecords() []codec.Record {
	l := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 9}, Type: 1}
	return []codec.Record{
		{Position: 3000, Kind: codec.RecHide, List: l, Neighbor: 7, Time: 44, Bits: 2, Props: []byte("p")},
		{Position: 3001, Kind: codec.RecState, Key: string(codec.StringIDKey(l.Vertex)), Props: []byte("alice")},
		{Position: 3002, Kind: codec.RecState, Key: string(codec.MarkKey(nil, l.Vertex))},
		{
			Position: 3003, Kind: codec.RecState, Key: string(codec.TombstoneRef(l, 7).Row),
			Props: codec.EncodeCounterState(codec.CounterState{Value: 44, ExpireAt: 300}),
		},
	}
}

func sampleMark() *codec.Mark {
	return &codec.Mark{
		State: graph.VertexHiding, Job: 77, StartTime: 1_700_000_000_000_000, Total: 5, Done: 4, LastRequest: 80,
		Cursor: codec.JobCursor{Type: 3, Dir: graph.In, Next: 9, Time: 11}, Scanned: true,
		Clear: graph.Clear{Type: 3, Dir: graph.In, Until: 12},
	}
}

func hiddenRecords() []codec.Record {
	at, to := graph.ListKey{
		Vertex: graph.Vertex{Type: 2, ID: 7}, Type: 1, Dir: graph.In,
	}, graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 9}, Type: 1}
	return []codec.Record{
		{Position: 5, Kind: codec.RecRequestDelete, List: to, Neighbor: 7, Time: 3, Bits: codec.DeleteUpToTime},
		{Position: 6, Kind: codec.RecRequestHide, List: to, Neighbor: 7},
		{Position: 7, Kind: codec.RecRequestShow, List: to, Neighbor: 7},
		{
			Position: 9, Kind: codec.RecHide, List: at, Neighbor: 9, Time: 1000,
			Bits: byte(codec.HiddenBySource | codec.HiddenByDestination),
		},
		{Position: 10, Kind: codec.RecShow, List: at, Neighbor: 9, Time: 1000, Props: []byte("p")},
		{Position: 300, Kind: codec.RecDeleteHidden, List: at, Neighbor: 9, Time: 1000},
	}
}

func sampleMutations() []graph.Mutation {
	return []graph.Mutation{
		{Op: graph.OpAdd, Type: 1, Src: 1, Dst: graph.MaxID, Time: 5, Props: []byte("abc")},
		{Op: graph.OpDelete, Type: 300, Src: 1 << 40, Dst: 2},
		{Op: graph.OpUpdate, Type: 2, Src: 7, Dst: 8, Time: -1},
	}
}

func sampleIncrements() []byte {
	views := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 5}, Metric: 1}
	bounds := counter.Bounds{Min: -10, HasMin: true, Max: 9, HasMax: true}
	return graphtest.EditCommand("id",
		graph.CounterEdit{Counter: views, Kind: counter.Add, Value: -3, Bounds: bounds, ExpireAt: 77},
		graph.CounterEdit{Counter: graph.CounterRef{Key: "free"}, Kind: counter.Add, Value: 1})
}

func sampleEdits() []graph.CounterEdit {
	return []graph.CounterEdit{
		{Counter: graph.CounterRef{Key: "k\xff"}, Kind: counter.Add, Value: -2},
		{
			Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 5}, Metric: 1}, Kind: counter.Put,
			If: counter.IfAbsent, Value: 7, KeepExpiry: true,
		},
		{
			Counter: graph.CounterRef{Key: "k"}, Kind: counter.Expire, If: counter.IfExpiring | counter.IfLater,
			ExpireAt: 99,
		},
	}
}

func sampleToken() graph.Token {
	t := graph.Token{Cluster: 0x0123456789abcdef, Overflow: true}
	t.RaiseFloor(1024, 2047, 300)
	t.Observe(1, 100)
	t.Observe(4095, 1<<40)
	t.AddPending(graph.PendingInverse{Src: 3, Position: 9, Dst: 4})
	return t
}

func TestRowsAndCommandsRoundTrip(t *testing.T) {
	recs := append(sampleRecords(), hiddenRecords()...)
	for i := range hiddenRecords() {
		recs[len(sampleRecords())+i].Position += 2000
	}
	recs = append(recs, archiveRecords()...)
	w := codec.RowWriter{ChangeLog: true}
	for i := range recs {
		w.Add(&recs[i])
	}
	mk, err := codec.DecodeMark(sampleMark().Encode())
	graphtest.Must(t, err)
	if mk != *sampleMark() {
		t.Errorf("decoded mark = %+v, want %+v", mk, *sampleMark())
	}
	r := codec.ReadRow(w.Buf)
	for i := range recs {
		if !r.Next() {
			t.Fatalf("reading record %d: %v", i, r.Err())
		}
		if got, want := fmt.Sprintf("%+v", r.Rec), fmt.Sprintf("%+v", recs[i]); got != want {
			t.Errorf("record %d = %s, want %s", i, got, want)
		}
	}
	if r.Next() || r.Err() != nil {
		t.Errorf("row does not end cleanly after the last record (error: %v)", r.Err())
	}
	tok := sampleToken()
	tb, err := graph.ParseToken(tok.Encode())
	graphtest.Must(t, err)
	if fmt.Sprintf("%+v", *tb) != fmt.Sprintf("%+v", tok) {
		t.Errorf("parsed token = %+v, want %+v", *tb, tok)
	}
	s := graph.DefaultSchema()
	sb, shards, err := codec.DecodeInit(codec.EncodeInit(s, 3)[1:])
	graphtest.Must(t, err)
	if shards != 3 || !bytes.Equal(sb.Encode(), s.Encode()) {
		t.Error("init command does not round-trip")
	}
}

func TestPropsRoundTripAndValidation(t *testing.T) {
	m := map[string]string{"z": "", "a": "x", "m": "\x00ü"}
	b, err := graph.EncodeProps(m)
	graphtest.Must(t, err)
	decoded, err := graph.DecodeProps(b)
	graphtest.Must(t, err)
	if fmt.Sprint(decoded) != fmt.Sprint(m) {
		t.Errorf("DecodeProps = %v, want %v", decoded, m)
	}
	for _, bad := range []map[string]string{{"": "x"}, {"a": "\xff"}, {"a": strings.Repeat("x", graph.MaxProps)}} {
		if _, err := graph.EncodeProps(bad); err == nil {
			t.Errorf("EncodeProps(%.20v) succeeded, want an error", bad)
		}
	}
	if _, err := graph.DecodeProps([]byte{1, 'b', 0, 1, 'a', 0}); err == nil {
		t.Error("DecodeProps accepted unsorted keys")
	}
}

// Rows of different kinds never share a key. All data keys are in one span that sorts before the
// shard-local keys.
func TestDataKeysAreDistinctAndWithinSlotSpan(t *testing.T) {
	var keys [][]byte
	for id := uint64(1); id < 200; id++ {
		l := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: id}, Type: 1}
		keys = append(keys, codec.AppendHeadKey(nil, l), codec.AppendPageKey(nil, l, edgelist.PageID{Num: 1}),
			codec.AppendCounterKey(nil, &graph.CounterRef{Vertex: l.Vertex, Metric: 1}), codec.AppendCounterKey(nil,
				&graph.CounterRef{Key: fmt.Sprint(id)}))
	}
	slices.SortFunc(keys, bytes.Compare)
	for i := 1; i < len(keys); i++ {
		if bytes.Equal(keys[i-1], keys[i]) {
			t.Fatalf("duplicate key %x", keys[i])
		}
	}
	lower, upper := codec.SlotSpan(0, graph.NumSlots-1)
	for _, k := range keys {
		if bytes.Compare(k, lower) < 0 || bytes.Compare(k, upper) >= 0 {
			t.Fatalf("key %x is outside the span of all slots", k)
		}
	}
	if bytes.Compare(codec.AppendLocalKey(nil, 0, 'a'), upper) < 0 {
		t.Fatal("shard-local keys overlap the data span")
	}
}

func FuzzDecoders(f *testing.F) {
	recs := sampleRecords()
	w := codec.RowWriter{ChangeLog: true}
	for i := range recs {
		w.Add(&recs[i])
	}
	inc := sampleIncrements()
	d := codec.Delivery{From: 1, Rows: [][]byte{w.Buf}}
	for _, seed := range [][]byte{
		w.Buf, inc, d.Encode(), codec.EncodeMutate(sampleMutations(), []int{0, 1, 2}),
		codec.EncodeInit(graph.DefaultSchema(), 4), codec.EncodeOwners(graph.InitialOwners(5)),
	} {
		f.Add(seed)
	}
	f.Add(sampleUploadCommand().Encode()[1:])
	f.Add(sampleUploadState().Encode()[1:])
	f.Fuzz(func(t *testing.T, b []byte) {
		r := codec.ReadRow(b)
		for n := 0; r.Next(); n++ {
			if n > len(b) {
				t.Fatal("decoded more records than the input has bytes")
			}
		}
		mu := wire.Decoder{Rest: b}
		for n := mu.Count(); n > 0 && mu.Err == nil; n-- {
			codec.DecodeWriteID(&mu, new(graph.WriteID))
			codec.DecodeMutation(&mu)
		}
		_, _ = codec.DecodeEditEffect(b)
		_, _ = codec.DecodeMutationEffect(b)
		_ = codec.ForEachDelivery(b, func(v *codec.Delivery) error {
			same := false
			err := codec.ForEachDelivery(v.Encode()[1:], func(again *codec.Delivery) error {
				same = len(again.Rows) == len(v.Rows) && again.UpTo == v.UpTo
				return nil
			})
			if err != nil || !same {
				t.Fatalf("delivery does not round-trip (error: %v)", err)
			}
			return nil
		})
		fuzzFields[codec.Trim](t, b)
		_, _ = codec.DecodeBackfills(b)
		fuzzFields[codec.BackfillStep](t, b)
		_, _ = codec.DecodeMark(b)
		fuzzEncoding(t, b, func(c codec.MarkCommands) []byte { return codec.EncodeMarks(c...) })
		fuzzEncoding(t, b, func(c []codec.JobStep) []byte { return codec.EncodeJobSteps(c...) })
		fuzzEncoding(t, b, func(c []codec.JobEnd) []byte { return codec.EncodeJobEnds(c...) })
		_, _ = codec.DecodeEdgeCounts(b)
		_, _ = codec.Decode[[]graph.EdgeName](b)
		fuzzFields[codec.UploadCommand](t, b)
		fuzzFields[codec.UploadState](t, b)
		fuzzFields[codec.PurgeStep](t, b)
		fuzzFields[codec.Adjustment](t, b)
		fuzzFields[codec.Skip](t, b)
		_, _, _ = codec.DecodeInit(b)
		_, _ = codec.DecodeOwners(b)
		_ = codec.DecodeStreams(map[uint32]*codec.Stream{}, b)
		_ = codec.ForEachOutboxRow(b, func(codec.OutboxRow) {})
		_, _ = codec.DecodeDeliverResults(b)
		_, _, _ = codec.SplitCountRequests(b)
		_, _ = codec.DecodeMeta(b)
		if m, err := graph.DecodeProps(b); err == nil && len(b) <= graph.MaxProps {
			if decoded, err := graph.EncodeProps(m); err == nil && len(decoded) > len(b) {
				t.Fatal("re-encoded properties are longer than the input")
			}
		}
		_, _ = graph.ParseToken(string(b))
		_, _ = graph.ParsePageCursor(graphtest.PageKey, &graph.ListQuery{PageToken: string(b)})
	})
}

func FuzzSchema(f *testing.F) {
	f.Add([]byte(graph.DefaultSchema().YAML()))
	f.Add([]byte("vertices: [{name: a, id: 1}]\nedges: [{name: b, id: 1, from: a, to: a}]\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := graph.ParseSchema(b)
		if err != nil {
			return
		}
		again, err := graph.ParseSchema([]byte(s.YAML()))
		if err != nil || !bytes.Equal(again.Encode(), s.Encode()) {
			t.Fatalf("schema does not round-trip through YAML (error: %v)", err)
		}
		if diff := s.Restored(s, 1).DiffByName(s.ForCluster("a")); len(diff) > 0 {
			t.Fatalf("schema differs from itself: %v", diff)
		}
	})
}

// FuzzApply checks that no command causes a panic, and that the batch can be written after any
// command that is accepted.
func FuzzApply(f *testing.F) {
	inc := sampleIncrements()
	for _, seed := range [][]byte{
		inc, codec.EncodeMutate(sampleMutations(), []int{0, 1, 2}), {codec.CmdExpire}, codec.EncodeRecover(0),
		codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexDelete, Vertex: graph.Vertex{Type: 1, ID: 2}}),
		codec.EncodeJobSteps(codec.JobStep{Vertex: graph.Vertex{Type: 1, ID: 2}, Edges: 9}), codec.EncodeStreamEnd(3),
		codec.Barrier{Position: 3}.Encode(), codec.EncodeRepairInverse([]graph.EdgeName{{Type: 1, Src: 1, Dst: 2}}),
		codec.EncodeCheckpoint(9), codec.EncodeIntern([]graph.StringID{{Type: 1, Text: "a"}}, []int{0}),
		sampleAdjustment().Encode(), codec.Skip{From: 1, To: 2}.Encode(), {99}, {},
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, cmd []byte) {
		m := graphtest.NewMachine(t, 0, 1)
		defer m.Close()
		if _, err := graphtest.ApplyCommands(m, 1, cmd); err == nil {
			b := m.Config().Store.NewBatch()
			defer b.Close()
			if err := m.WriteBatch(b); err != nil {
				t.Fatal(err)
			}
			graphtest.Must(t, b.Commit(kv.NoSync))
			m.Publish(2)
		}
	})
}
