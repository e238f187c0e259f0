package datasource

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Source is data to import. See OpenEdgeFile, OpenCounterFile, OpenTable and OpenRedis.
type Source interface {
	io.Closer
	Info() Info
	// Rows returns a reader that resumes at the given bookmark, which comes from a previously read
	// row. A nil bookmark means the start. pageRows is a hint for how many rows to fetch at once.
	Rows(ctx context.Context, after json.RawMessage, pageRows int) (RowReader, error)
}

// Info describes a Source.
type Info struct {
	// An import resumes only if identity and the JSON encoding of settings have not changed.
	Identity string
	Settings any
	// Noun is the word for the source in messages, such as "file". rowNoun is the word for a row,
	// such as "line".
	Noun, RowNoun string
	// Path is the input file, if there is one. The import must not overwrite it.
	Path string
	// Size is the size of the input file in bytes, or 0 if it is unknown.
	Size int64
	// ProgressFile is the default checkpoint file. It is empty if an import of this source cannot resume.
	ProgressFile string
	// DefaultTime is the timestamp for rows that have none, in Unix microseconds. Zero means no default.
	DefaultTime int64
	// UnitAdvice names the flags that select the unit of times. It is empty if the unit is known.
	UnitAdvice string
	// ZoneOption names the option that selects the time zone of dates. It is empty if there is none.
	ZoneOption string
	Mappings   []*Mapping
	// ByType is true if each row names its edge type. mappings is then empty.
	ByType bool
	// HasCounters is true if the source has rows that are counters.
	HasCounters bool
	// countersExpire is true if the source's counters can have expiry times or periods.
	countersExpire bool
	// MustImportRows makes it an error if every row is rejected.
	MustImportRows bool
	// format describes the format and columns of a file.
	format string
	// bind, if non-nil, receives the schema before any row is read.
	bind func(*graph.Schema)
	// parts lists the selections whose first rows are checked before anything is written.
	parts []sourcePart
	// ids describes how the source writes IDs.
	ids idFormat
	// ambiguities returns the ambiguities that are specific to the kind of source.
	ambiguities func(context.Context) ([]string, error)
	// checkedRows returns the reader of ForCheck. It is nil unless the source is a file.
	checkedRows func() RowReader
	// storedAmbiguities, if non-nil, returns the ambiguities that depend on the data in the cluster.
	storedAmbiguities func(context.Context, Target) ([]string, error)
	// duplicates lists the valid values of --duplicates.
	duplicates []string
	// resolveDuplicates, if non-nil, decides which rows the source returns, or returns ambiguities. It
	// receives the value of --duplicates, and must be called after bind.
	resolveDuplicates func(context.Context, string) ([]string, error)
	// Filtered makes it an error if the source returns no rows.
	Filtered bool
	// StaticCounters is true if the counters of the source do not change during the import.
	StaticCounters bool
	// ReadCounters sets each row to its counter's current value in the source. It is nil if the
	// source has no counters.
	ReadCounters func(context.Context, []*load.CounterRow) error
	// metrics lists the metrics that the flags of a table or of Redis keys select.
	metrics []metricMapping
	// ShardedBy is "src" or "dst" if the source has several tables, and that ID alone selects the table of a row.
	ShardedBy string
	// addConflict, if not empty, is the reason that --add cannot be used with the source.
	addConflict string
}

// LiveSource is a Source that supports point lookups, so that it can be verified while it changes.
type LiveSource interface {
	Source
	CountedSource
	// RequirePrimary returns an error if a lookup could miss a current row, because a server is a replica
	// or the source has gained a table.
	RequirePrimary(ctx context.Context) error
	// Sample reads about n random rows.
	Sample(ctx context.Context, n int) (RowReader, error)
	// Lookup reads the current rows, if any, of the given edges. It may return other rows too.
	Lookup(ctx context.Context, v Variant, edges []EdgeLookup) (RowReader, error)
	// Count returns the number of edges of a vertex. known is false if counting would be expensive.
	Count(ctx context.Context, v Variant, d lianav1.Direction, id string) (n uint64, known bool, err error)
	// Neighbors returns the valid IDs of a vertex's neighbors. It may be called only if Count returned known=true
	// for the same arguments. It may stop once it reaches the limit, and may return duplicates.
	Neighbors(ctx context.Context, v Variant, d lianav1.Direction, id string, limit int) ([]string, error)
}

// Contents lists what a live source holds. It is known without a connection to the source.
type Contents struct {
	Variants []Variant
	Metrics  []Metric
	// KeyPrefixes selects counters that belong to no vertex.
	KeyPrefixes []string
}

// Metric names a metric of a vertex type.
type Metric struct{ VertexType, Name string }

// HasCounters reports whether the source holds counters of any kind.
func (c Contents) HasCounters() bool { return len(c.Metrics)+len(c.KeyPrefixes) > 0 }

func (c *Contents) addMetrics(metrics []metricMapping) {
	for _, m := range metrics {
		c.Metrics = append(c.Metrics, Metric{m.vertex, m.metric})
	}
}

// EdgeLookup asks for the rows of an edge.
type EdgeLookup struct {
	Src, Dst string
	// Tables is as in sqltable.Lookup.
	Tables []int
}

// Row is a row of a file or table, or a member of a Redis collection.
type Row struct {
	// Number is the line number or row number, starting at 1.
	Number uint64
	// Fields holds the row's values, in the column order that mapping defines. A nil value is SQL NULL.
	Fields  [][]byte
	Mapping *Mapping
	Table   TableNumber
	// Counter is set if the row is a counter instead of an edge.
	Counter *load.CounterRow
	// Vanished is set if the row was deleted before it could be read. It is also set, together with Counter and
	// Warning, for a period that the metric does not keep.
	Vanished bool
	// excluded is set if the row does not satisfy --where. Only an unfiltered reader returns such rows.
	excluded bool
	// periodsSince is the start of the periods that an export has beside the total in Counter, or 0.
	periodsSince int64
	// isSumOfDays is set if Counter is a total that the reader has computed from the days in a file.
	isSumOfDays bool
	// Text identifies the row in the rejects file.
	Text []byte
	// Warning, if not empty, describes an adjustment that was made to the row.
	Warning string
	// After is the place in the source at which reading resumes after this row. It must be encodable as JSON.
	After any
}

// rowError reports an invalid row of any source. Reading can continue after it.
type rowError = datafile.RecordError

func rejectf(format string, args ...any) error { return datafile.Rejectf(format, args...) }

// IsRowError reports whether err concerns only one row, so that reading can continue.
func IsRowError(err error) bool {
	_, ok := errors.AsType[*rowError](err)
	return ok
}

// RowReader returns rows until io.EOF. A row is valid until the next call. If Next returns an
// error for which IsRowError is true, the row's number, text and bookmark are still set.
type RowReader interface {
	Next(ctx context.Context) (Row, error)
	// Fraction returns the share of the source that has been read, or -1 if it is unknown.
	Fraction() float64
}

// MaxRowTextBytes limits the text of a row in messages and in the rejects file.
const MaxRowTextBytes = 200

// TruncateRow returns a copy of the start of a row, for error reports.
func TruncateRow(text []byte) []byte {
	return bytes.Clone(text[:min(len(text), MaxRowTextBytes)])
}

// decodeBookmark decodes a source bookmark from a checkpoint. Nil decodes to the zero value.
func decodeBookmark[T any](encoded json.RawMessage) (bookmark T, err error) {
	if encoded == nil {
		return bookmark, nil
	}
	if err := json.Unmarshal(encoded, &bookmark); err != nil {
		return bookmark, fmt.Errorf("invalid bookmark in the progress file (use --no-resume to start over): %w", err)
	}
	return bookmark, nil
}
