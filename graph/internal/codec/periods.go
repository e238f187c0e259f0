package codec

import (
	"encoding/binary"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// The periods of a metric are counters. A row has the fields for PeriodsPerRow consecutive periods of one vertex, and
// exists only if one of them is not 0.
//
//	slot [2] | TypeDedupe [2] | slotPeriod [1] | vertex type [2] | metric [1] | step in hours [2]
//	| ±graph.Calendar.ZoneCode [2] | first period [4] | vertex ID [8]
//
// The rows of a slot are ordered by time before they are by vertex. The expired rows are thus adjacent, and so are
// those in the window of a ranking. The key has the calendar, so that no row is misread after that has changed.
const (
	// PeriodsPerRow lets a week of days take two reads, and keeps a row with a single value small.
	PeriodsPerRow = 8

	seriesPrefixSize = kindPrefixSize + 2 + 1 + 2 + 2
	periodKeySize    = seriesPrefixSize + 4 + 8
)

// A PeriodRow identifies a row of periods, or a PeriodIndex.
type PeriodRow struct {
	Vertex   graph.Vertex
	Metric   graph.Metric
	Step     time.Duration
	ZoneCode int16
	// First is the period of field 0. If the calendar follows a zone, it is the period that has the same date in UTC,
	// so that the key does not depend on the offsets of the zone.
	First graph.Period
}

// seriesRow returns a row of the metric of c in the given calendar.
func seriesRow(c *graph.CounterRef, calendar graph.Calendar, first graph.Period) PeriodRow {
	return PeriodRow{
		Vertex: c.Vertex, Metric: c.Metric, Step: calendar.Step, ZoneCode: calendar.ZoneCode(), First: first,
	}
}

// PeriodRowOf returns the row that has the period of c, and the field of that period.
func PeriodRowOf(c *graph.CounterRef, calendar graph.Calendar) (_ PeriodRow, field uint16) {
	step := graph.Period(calendar.Step / time.Minute)
	p := c.Period
	if calendar.FollowsZone() {
		p = graph.Period(max(calendar.Ordinal(p.Micros()), 0)) * step
	}

	fields := p / step % PeriodsPerRow
	return seriesRow(c, calendar, p-fields*step), uint16(fields)
}

// Period returns the period of a field in the row's calendar. The field PeriodsPerRow yields the first period of the
// next row.
func (r PeriodRow) Period(calendar graph.Calendar, field uint16) graph.Period {
	step := graph.Period(r.Step / time.Minute)
	p := r.First + graph.Period(field)*step
	if calendar.FollowsZone() {
		return calendar.Nth(int64(p / step))
	}
	return p
}

// IsKept reports whether the schema has a use for the row at the given time.
func (r PeriodRow) IsKept(s *graph.Schema, now int64) bool {
	ps := r.periodsIn(s)
	return ps != nil && (r.IsIndex() || ps.Keeps(r.Period(ps.Calendar, PeriodsPerRow-1), now))
}

// periodsIn returns the periods that the schema gives to the row's metric, or nil unless they have the row's calendar.
func (r PeriodRow) periodsIn(s *graph.Schema) *graph.Periods {
	ps := s.PeriodsOf(r.Vertex.Type, r.Metric)
	if ps == nil || ps.Step != r.Step || ps.ZoneCode() != r.ZoneCode {
		return nil
	}
	return ps
}

// appendSeriesPrefix appends the prefix of the slot's rows that have the metric and the calendar of r.
func (r PeriodRow) appendSeriesPrefix(b []byte, slot graph.Slot) []byte {
	b = append(AppendSlotRowPrefix(b, uint16(slot)), slotPeriod)
	b = append(binary.BigEndian.AppendUint16(b, uint16(r.Vertex.Type)), byte(r.Metric))
	b = binary.BigEndian.AppendUint16(b, uint16(r.Step/time.Hour))
	return binary.BigEndian.AppendUint16(b, uint16(r.ZoneCode))
}

// AppendKey appends the key of the row.
func (r PeriodRow) AppendKey(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(r.appendSeriesPrefix(b, graph.SlotOf(r.Vertex)), uint32(r.First))
	return binary.BigEndian.AppendUint64(b, r.Vertex.ID)
}

// SpanFrom returns the key range of the rows of all vertices of a slot that have the metric and the calendar of r, and
// that do not start before r. It excludes the indexes.
func (r PeriodRow) SpanFrom(slot graph.Slot) kv.Span {
	return kv.Span{
		Lower: binary.BigEndian.AppendUint32(r.appendSeriesPrefix(nil, slot), uint32(r.First)),
		Upper: binary.BigEndian.AppendUint32(r.appendSeriesPrefix(nil, slot), uint32(indexFirst)),
	}
}

// SeriesEnd returns the key after all rows and indexes of a slot that have the metric and the calendar of r.
func (r PeriodRow) SeriesEnd(slot graph.Slot) []byte {
	return kv.PrefixSpan(r.appendSeriesPrefix(nil, slot)).Upper
}

// AppendPeriodRef is like AppendCounterRowRef for a counter that has a period.
func AppendPeriodRef(c *graph.CounterRef, calendar graph.Calendar, b []byte) counter.Ref {
	row, field := PeriodRowOf(c, calendar)
	return counter.Ref{Slot: uint16(c.Slot()), Row: row.AppendKey(b), Field: field}
}

// SlotPeriodPrefix returns the key prefix of all periods in a slot.
func SlotPeriodPrefix(slot uint16) []byte { return append(AppendSlotRowPrefix(nil, slot), slotPeriod) }

// ParsePeriodKey is the inverse of PeriodRow.AppendKey. It returns false for other rows.
func ParsePeriodKey(key []byte) (r PeriodRow, ok bool) {
	if len(key) != periodKeySize || binary.BigEndian.Uint16(key[2:]) != TypeDedupe || key[4] != slotPeriod {
		return r, false
	}

	series := key[kindPrefixSize:]
	r.Vertex.Type = graph.VertexType(binary.BigEndian.Uint16(series))
	r.Metric = graph.Metric(series[2])
	r.Step = time.Duration(binary.BigEndian.Uint16(series[3:])) * time.Hour
	r.ZoneCode = int16(binary.BigEndian.Uint16(series[5:]))
	r.First = graph.Period(binary.BigEndian.Uint32(key[seriesPrefixSize:]))
	r.Vertex.ID = binary.BigEndian.Uint64(key[seriesPrefixSize+4:])
	return r, true
}

// EncodeTrimPeriods returns the command that deletes those of the given rows that are no longer kept.
func EncodeTrimPeriods(keys [][]byte) []byte { return encode(CmdTrimPeriods, keys) }
