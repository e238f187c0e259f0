package datasource

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// CounterColumnRoles lists the valid roles in a counter file, for help and error messages.
const CounterColumnRoles = "vertex (type:id), vertex_type, vertex_id, metric, key, binary_key (base64), " +
	"value, metric:NAME (the value of that metric), expire_at, day, period_start, period_end, periods_since " +
	"or - (no role)"

// CounterFileOptions configure OpenCounterFile. The fields correspond to the flags of "liana import
// counters".
type CounterFileOptions struct {
	FileOptions
	// VertexType and Metric apply to all rows of a file that has no such columns.
	VertexType, Metric string
	// Totals says whether a file of days writes the totals: "keep" or "sum". By default it does, unless a total exists.
	Totals string
	// Duplicates is set by the import. It makes a checkpoint depend on --duplicates.
	Duplicates string `json:",omitempty"`
}

// counterFile is a Source of counters.
type counterFile struct {
	*dataFile
	opts   CounterFileOptions
	schema *graph.Schema
	// hasMoments is the result of hasTimesOfDay.
	hasMoments bool
	// hasSums is true once the rows are being added up.
	hasSums bool
	// totals adds up the days of each vertex in the first of them. It is nil until sumDays has run.
	totals *rowChoice
}

// OpenCounterFile is like OpenEdgeFile, but for counters. Importing the source sets each counter to
// the value in the file, or adds that value if the import has a name. It skips derived counters and
// counters that have expired.
func OpenCounterFile(name string, stdin io.Reader, opts CounterFileOptions, logf func(string, ...any)) (Source, error) {
	if err := opts.expandMetricRole(); err != nil {
		return nil, err
	}

	kind := counterKind(opts.VertexType, opts.Metric)
	file, err := openDataFile(name, stdin, opts.FileOptions, kind, logf)
	if err != nil {
		return nil, err
	}
	if err := opts.validate(kind, file.columns.roles); err != nil {
		return nil, errors.Join(file.withFirstRows(err), file.Close())
	}

	f := &counterFile{dataFile: file, opts: opts}
	if err := f.validateTotals(); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	f.hasMoments = f.hasTimesOfDay()
	file.logNotices()
	return f, nil
}

// expandMetricRole replaces the role metric:NAME, which tables have too, by the role value and a Metric.
func (o *CounterFileOptions) expandMetricRole() error {
	entries := strings.Split(o.Columns, ",")
	for i, entry := range entries {
		role, _, _ := cutConstant(entry)
		metric, found := strings.CutPrefix(role, "metric:")
		if !found {
			continue
		}

		if o.Metric != "" && o.Metric != metric {
			return cli.Usagef("--columns: want one metric, got %s and %s; import the file once for each",
				o.Metric, metric)
		}
		o.Metric = metric
		entries[i] = "value" + strings.TrimPrefix(entry, role)
	}

	o.Columns = strings.Join(entries, ",")
	return nil
}

func (o *CounterFileOptions) validate(kind recordKind, roles []string) error {
	for i, role := range roles {
		if kind.aliases[role] == nil {
			return cli.Usagef("--columns: want roles among %s; got %q", CounterColumnRoles, role)
		}
		if slices.Contains(roles[:i], role) {
			return cli.Usagef("--columns: %q is given twice", role)
		}
	}

	has := func(role string) bool { return slices.Contains(roles, role) }
	hasVertex := has("vertex") || has("vertex_id")
	hasTwoVertices := has("vertex") && has("vertex_id")
	hasType := has("vertex_type") || o.VertexType != ""
	hasTwoTypes := has("vertex_type") && o.VertexType != ""
	hasMetric := has("metric") || o.Metric != ""
	hasTwoMetrics := has("metric") && o.Metric != ""

	switch {
	case !hasVertex && (o.VertexType != "" || o.Metric != ""):
		return cli.Usagef("cannot tell which column holds the vertex IDs; choose with --columns %s "+
			"(without a header, list the roles in order, as in vertex_id,-,value)", kind.example)
	case !hasVertex && !has("key") && !has("binary_key"):
		return cli.Usagef("cannot tell which column identifies the counter; choose with --columns %s", kind.example)
	case has("vertex") && o.VertexType != "":
		return cli.Usagef(
			"--vertex-type: a vertex column includes the type, as in note:7; for plain IDs, use --columns %s",
			kind.example)
	case !has("value") || hasTwoVertices:
		return cli.Usagef("--columns: want value, and vertex, vertex_id or key; got %q", strings.Join(roles, ","))
	case has("vertex_id") != hasType || hasTwoTypes:
		return cli.Usagef(
			"--columns: vertex_id must be used together with either a vertex_type column or --vertex-type")
	case hasVertex != hasMetric || hasTwoMetrics:
		return cli.Usagef(
			"--columns: vertex or vertex_id must be used together with either a metric column or --metric")
	case has("period_start") != has("period_end"), has("day") && has("period_start"):
		return cli.Usagef("--columns: for the periods of a metric, want either day, or period_start and period_end")
	}
	return nil
}

func (f *counterFile) Info() Info {
	info := f.baseInfo(&f.opts)
	info.bind = func(schema *graph.Schema) { f.schema = schema }
	info.parts = []sourcePart{f.part(f.newRows)}
	info.duplicates = []string{"first", "last", "sum"}
	info.resolveDuplicates = f.resolveDuplicates
	info.checkedRows = func() RowReader { return f.checkedRows(f.newRows) }
	info.storedAmbiguities = f.checkStoredTotals
	info.StaticCounters = true
	info.countersExpire = slices.ContainsFunc(f.columns.roles, func(role string) bool {
		return role == "expire_at" || role == "day" || role == "period_start"
	})
	if !f.Seekable() { // Only the first of several rows of a counter would be added.
		info.addConflict = "standard input cannot be checked for duplicate counters; save it to a file first"
	} else if f.hasDays() && f.opts.Totals == "" { // Another import may add the totals.
		info.addConflict = "say whether the days are also added to the totals; " + totalsChoices
	}

	info.HasCounters = true
	info.ReadCounters = func(_ context.Context, rows []*load.CounterRow) error {
		now := time.Now().UnixMicro()
		for _, row := range rows {
			row.Vanished = row.ExpireAt != 0 && row.ExpireAt <= now
		}
		return nil
	}
	return info
}

func (f *counterFile) Rows(_ context.Context, after json.RawMessage, _ int) (RowReader, error) {
	records, err := f.records(after)
	return f.newRows(records), err
}

func (f *counterFile) newRows(records fileRecords) RowReader {
	return &counterRows{fileRecords: records, source: f, times: f.newTimeParser()}
}

func (f *counterFile) newTimeParser() timeParser {
	return timeParser{unit: timeUnits["time"], zone: f.zone, format: f.format}
}

type counterRows struct {
	fileRecords
	source  *counterFile
	times   timeParser
	derived uint64 // number of derived counters that were skipped
	// total is the row to return next, or nil.
	total *Row
}

// errDerived marks a counter that Liana computes from edges. Exports include such counters.
var errDerived = errors.New("derived counter")

func (r *counterRows) Next(context.Context) (out Row, err error) {
	if r.total != nil {
		out, r.total = *r.total, nil
		return out, nil
	}

	before := r.record.After
	for err = r.readCounter(&out); errors.Is(err, errDerived); err = r.readCounter(&out) {
		r.derived++
	}
	if errors.Is(err, io.EOF) && r.derived > 0 && !r.sampling {
		r.source.logf("skipped %s; Liana computes them from the edges", cli.Plural(r.derived, "derived counter"))
	}
	if err != nil {
		return out, r.protectSums(out, err)
	}

	if r.total = r.source.totalAfter(out); r.total != nil {
		out.After = before // An import that resumes between the two rows must read both again.
	}
	return out, nil
}

// readCounter reads the next record.
func (r *counterRows) readCounter(out *Row) (err error) {
	if err := r.read(out); err != nil {
		return err
	}
	if out.Counter, err = r.parse(); err != nil {
		return err
	}
	if err := r.parsePeriod(out); err != nil {
		return err
	}

	settleMetricExpiry(out)
	return nil
}

// protectSums makes the error of an invalid row fatal if the rows are added up. Without the row, a sum could
// be too small, and a second import with the same --add could not correct it.
func (r *counterRows) protectSums(row Row, err error) error {
	if !r.source.hasSums || row.excluded || !IsRowError(err) {
		return err
	}

	for i, field := range row.Fields[:min(len(row.Fields), r.source.columns.fromFile())] {
		if isTotalsName(field) && !r.source.allowDamaged {
			return r.source.errRowOfTotals(row.Number, i, field)
		}
	}

	return fmt.Errorf("%s %d: %v; a sum must have all of its rows, so correct the flags or the row, "+
		"or exclude it with --where",
		r.source.rowNoun(), row.Number, err)
}

// field returns the current record's value for a role. It is empty if there is no such column.
func (r *counterRows) field(role string) string {
	if i := slices.Index(r.source.columns.roles, role); i >= 0 {
		return string(r.fields[i])
	}
	return ""
}

// parse checks everything that the server would reject as invalid.
func (r *counterRows) parse() (*load.CounterRow, error) {
	ref, err := r.parseRef()
	if err != nil {
		return nil, err
	}
	if !r.source.allowDamaged {
		if err := r.source.ids.rejectDamagedCounter(ref); err != nil {
			return nil, err
		}
	}

	out := &load.CounterRow{Ref: ref, Key: string(TruncateRow(r.record.Text))}
	if out.Value, err = parseCounterValue(r.field("value")); err != nil {
		return nil, rejectf("value: %v", err)
	}
	if sum, ok := r.source.choice.sums[r.record.Number]; ok {
		out.Value = sum
	}

	if expiry := []byte(r.field("expire_at")); !isMissingTime(expiry) {
		if ref.Vertex != nil && !r.source.columns.isExport {
			return nil, rejectf("expire_at: a metric cannot expire; leave the field empty, or use a free-form key")
		}
		if out.ExpireAt, err = r.times.parse(expiry); err != nil {
			return nil, rejectf("expire_at: %v", err)
		}
		if r.lacksZone() {
			return nil, errNeedsZone("expire_at", expiry, "the expiry")
		}
		if out.ExpireAt < graph.StartOf1971 || out.ExpireAt >= graph.StartOf10000 {
			return nil, rejectf(
				"expire_at: %s is not in the years 1971 to 9999; want a date or microseconds since 1970", expiry)
		}
	}
	return out, nil
}

// lacksZone reports whether neither the last date nor the flags had a time zone.
func (r *counterRows) lacksZone() bool { return r.times.usedZone && r.source.opts.TimeZone == "" }

// settleMetricExpiry removes the expiry of a metric, which the export of an older store may have. It skips the row if
// that time has passed.
func settleMetricExpiry(row *Row) {
	c := row.Counter
	if c.Ref.Vertex == nil || c.ExpireAt == 0 {
		return
	}

	row.Warning = "imported without its expiry, because a metric cannot expire"
	if c.ExpireAt <= time.Now().UnixMicro() {
		row.Vanished = true
		row.Warning = "skipped, because the metric has expired"
	}
	c.ExpireAt = 0
}

// parsePeriod makes the counter of a row a period of its metric, if the record has one.
func (r *counterRows) parsePeriod(row *Row) error {
	p := periodParser{schema: r.source.schema, times: &r.times, syntax: asFlags, zoneName: r.source.opts.TimeZone}
	switch start, since := r.field("period_start"), r.field("periods_since"); {
	case r.source.hasMoments:
		err := p.setMoment(row, r.field("day"))
		if r.lacksZone() {
			return errNeedsZone("day", []byte(r.field("day")), "its period")
		}
		return err
	case r.source.hasDays():
		return p.setDay(row, r.field("day"))
	case start != "":
		return p.setRange(row, start, r.field("period_end"))
	case since != "":
		return p.setSince(row, since)
	}
	return nil
}

// namedCounter returns the reference for a free-form key, which need not be UTF-8.
func namedCounter(key string) (*lianav1.CounterRef, error) {
	switch {
	case len(key) > graph.MaxCounterKey: // The server would reject the whole batch.
		return nil, rejectf("the key is %d bytes long; the limit is %d", len(key), graph.MaxCounterKey)
	case utf8.ValidString(key):
		return &lianav1.CounterRef{Key: key}, nil
	}
	return &lianav1.CounterRef{BinaryKey: []byte(key)}, nil
}

// parseKey returns the counter's key, or "" if it has none. binary_key is in base64, except in
// Parquet.
func (r *counterRows) parseKey() (string, error) {
	key := r.field("key")
	binary := r.field("binary_key")
	switch {
	case !utf8.ValidString(key) && !r.source.columns.isExport: // A CSV export has such a key as it is.
		return "", rejectf("key: not valid UTF-8; check --encoding, or use a binary_key column")
	case binary == "":
		return key, nil
	case key != "" && !export.IsEscapedCell(key):
		return "", rejectf("want either key or binary_key")
	case r.source.Format == datafile.Parquet:
		return binary, nil
	}
	decoded, err := base64.StdEncoding.DecodeString(binary)
	if err != nil {
		return "", rejectf("binary_key: want base64, got %q", binary)
	}
	if key != "" && key != export.TextCell(string(decoded)) {
		return "", rejectf("key and binary_key differ; leave one of them empty")
	}
	return string(decoded), nil
}

func (r *counterRows) parseRef() (*lianav1.CounterRef, error) {
	key, err := r.parseKey()
	if err != nil {
		return nil, err
	}

	vertexType := cmp.Or(r.field("vertex_type"), r.source.opts.VertexType)
	id := r.field("vertex_id")
	if vertex := r.field("vertex"); vertex != "" {
		var found bool
		if vertexType, id, found = strings.Cut(vertex, ":"); !found {
			return nil, rejectf("vertex: want type:id, such as note:7, got %q", vertex)
		}
	}

	switch {
	case (key == "") == (id == ""):
		return nil, rejectf("want either a key or a vertex")
	case key != "":
		return namedCounter(key)
	}

	schema := r.source.schema
	metric := cmp.Or(r.field("metric"), r.source.opts.Metric)
	t, ok := schema.VertexType(vertexType)
	if !ok {
		return nil, rejectf("vertex: the schema has no vertex type %q", vertexType)
	}

	def, ok := schema.Metric(t, metric)
	if !ok {
		return nil, rejectf("metric: vertex type %s has no metric %q", vertexType, metric)
	}
	if def.Derived {
		return nil, errDerived
	}

	id, err = r.source.ids.parse(id, vertexType, schema.StringIDs(t))
	if err != nil {
		return nil, rejectID("vertex", err)
	}
	return &lianav1.CounterRef{Vertex: &lianav1.Vertex{Type: vertexType, Id: id}, Metric: metric}, nil
}
