package datasource

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
)

// EdgeFileOptions configure OpenEdgeFile. The fields correspond to the flags of "liana import edges".
type EdgeFileOptions struct {
	FileOptions
	// Mapping supplies Type, From, To and Label. If the first three are empty, the file must have a type column.
	// If a column has the role label, Label may translate its values, as in up=1,down=-1.
	Mapping Mapping
	// DefaultTime is the time for rows that have none. If it is empty, a NULL time is rejected.
	DefaultTime string
	// Allow1970 accepts times in 1970.
	Allow1970 bool
	// Newest is set by the import. It makes a checkpoint depend on --duplicates newest.
	Newest bool `json:",omitempty"`
}

// edgeFile is a Source of edges.
type edgeFile struct {
	*dataFile
	opts EdgeFileOptions
	// mapping is the mapping of every row. It is nil if each row names its edge type. bind then
	// fills byType.
	mapping *Mapping
	byType  map[string]*Mapping
	// These are indexes into a row's fields, or -1.
	typeIndex, timeIndex, labelIndex int
	defaultTime                      int64
	roles                            string
}

// OpenEdgeFile opens a file in any format of package datafile. The name "-" selects stdin. logf
// receives notices about how the columns are interpreted.
func OpenEdgeFile(name string, stdin io.Reader, opts EdgeFileOptions, logf func(string, ...any)) (Source, error) {
	file, err := openDataFile(name, stdin, opts.FileOptions, edgeKind(opts.Mapping.From, opts.Mapping.To), logf)
	if err != nil {
		return nil, err
	}
	s := &edgeFile{dataFile: file, opts: opts}
	if err := s.compile(time.Now()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	file.logNotices()
	return s, nil
}

func (f *edgeFile) compile(now time.Time) (err error) {
	roles := f.columns.roles
	if f.opts.DefaultTime != "" {
		if f.defaultTime, err = cli.ParseEdgeTime("--default-time", f.opts.DefaultTime, now); err != nil {
			return err
		}
		if !f.columns.hasTime() {
			roles = append(slices.Clone(roles), "time")
		}
	}

	f.roles = strings.Join(roles, ",")
	f.typeIndex = slices.Index(roles, "type")
	f.timeIndex = slices.IndexFunc(roles, isTimeRole)
	f.labelIndex = slices.Index(roles, "label")

	m := &f.opts.Mapping
	if f.typeIndex >= 0 && m.Type == "" && m.From == "" && m.To == "" {
		_, err = f.newMapping("type", "from", "to", now) // This only validates the columns.
		return err
	}
	f.mapping, err = f.newMapping(m.Type, m.From, m.To, now)
	return err
}

func (f *edgeFile) newMapping(edgeType, from, to string, now time.Time) (*Mapping, error) {
	m := &Mapping{Type: edgeType, From: from, To: to, Columns: f.roles, zone: f.zone, defaultTime: f.defaultTime}
	m.Label = f.opts.Mapping.Label
	m.ids = f.ids
	m.format = f.format
	m.assumesUTC = f.opts.TimeZone == ""
	// The unit of an export is known, and it may have edges that an earlier import dated to 1970.
	m.allow1970 = f.opts.Allow1970 || f.columns.isExport
	m.allowDamaged = f.allowDamaged
	return m, m.compile(now)
}

// bind creates a mapping for each edge type of the schema.
func (f *edgeFile) bind(schema *graph.Schema) {
	f.byType = make(map[string]*Mapping)
	for _, def := range schema.EdgeTypes() {
		def, _ = schema.EdgeType(def.Name)
		var to []string
		for _, variant := range def.Variants() {
			to = append(to, schema.VertexTypeName(variant.To))
		}
		m, err := f.newMapping(def.Name, schema.VertexTypeName(def.From), strings.Join(to, ","), time.Now())
		if err != nil {
			panic("bug: the columns were validated when the file was opened: " + err.Error())
		}
		m.useSchema(schema, def)
		f.byType[def.Name] = m
	}
}

// hasLocalTimes reports whether the time of the first row depends on the time zone.
func (f *edgeFile) hasLocalTimes() bool {
	var first Row
	if records := f.sampleRecords(true); !f.columns.hasTime() || records.read(&first) != nil {
		return false
	}

	times := timeParser{unit: timeUnits[f.columns.roles[f.timeIndex]], zone: f.zone, format: f.format}
	times.allow1970 = f.opts.Allow1970 || f.columns.isExport
	_, _ = times.parse(first.Fields[f.timeIndex])
	return times.usedZone
}

// ambiguities implements Info.ambiguities.
func (f *edgeFile) ambiguities(ctx context.Context) ([]string, error) {
	ambiguities, err := f.columnAmbiguities(ctx)
	if err != nil {
		return nil, err
	}

	// If an answer depends on the zone, the rows are rejected instead.
	if f.opts.TimeZone == "" && f.hasLocalTimes() && (f.mapping == nil || f.mapping.zoneUser == "") {
		f.logf("the dates have no time zone; assuming UTC (see --time-zone)")
	}

	hasExpiry := slices.ContainsFunc(f.columns.roles, func(r string) bool { return strings.HasPrefix(r, "expire_at") })
	if f.opts.TimeZone != "" && !f.columns.hasTime() && !hasExpiry {
		ambiguities = append(ambiguities, "--time-zone applies to no column; "+
			"give a column the role time in --columns, or omit the flag")
	}
	return ambiguities, nil
}

func (f *edgeFile) Info() Info {
	info := f.baseInfo(&f.opts)
	info.Size = f.Size()
	info.DefaultTime = f.defaultTime
	info.ZoneOption = asFlags.mention("time-zone")
	info.ambiguities = f.ambiguities
	info.resolveDuplicates = f.resolveDuplicates
	info.checkedRows = func() RowReader { return f.checkedRows(f.newRows) }
	info.duplicates = []string{"first", "last", "newest"}
	if !f.columns.isExport || f.opts.Columns != "" {
		info.UnitAdvice = columnUnitAdvice
	}

	part := f.part(f.newRows)
	if f.columns.hasTime() {
		part.timeRole = f.columns.roles[f.timeIndex]
	}
	info.parts = []sourcePart{part}

	if f.mapping != nil {
		info.Mappings = []*Mapping{f.mapping}
	} else {
		info.bind = f.bind
		info.ByType = true
	}
	return info
}

func (f *edgeFile) Rows(_ context.Context, after json.RawMessage, _ int) (RowReader, error) {
	records, err := f.records(after)
	return f.newRows(records), err
}

func (f *edgeFile) newRows(records fileRecords) RowReader {
	r := &edgeRows{fileRecords: records, source: f}
	if f.defaultTime != 0 {
		r.defaultTime = []byte(cli.FormatTime(f.defaultTime))
		r.defaultWarning = "the row has no time; using " + string(r.defaultTime)
	}
	return r
}

type edgeRows struct {
	fileRecords
	source *edgeFile
	// defaultTime is the formatted value of --default-time, or nil.
	defaultTime    []byte
	defaultWarning string
}

func (r *edgeRows) Next(context.Context) (out Row, err error) {
	if err := r.read(&out); err != nil {
		return out, err
	}

	s := r.source
	out.Mapping = s.mapping
	if out.Mapping == nil {
		out.Mapping = s.byType[string(out.Fields[s.typeIndex])]
		if out.Mapping == nil {
			return out, rejectf("type: the schema has no edge type %q", out.Fields[s.typeIndex])
		}
	}

	if out.excluded && s.labelIndex >= 0 && strings.Contains(s.opts.Mapping.Label, "=") {
		out.Fields[s.labelIndex] = nil // An excluded row needs no translation of its label to cancel another.
	}

	if s.timeIndex == len(out.Fields) { // The file has no time column, but --default-time is set.
		out.Fields = append(out.Fields, r.defaultTime)
	} else if s.timeIndex >= 0 && isMissingTime(out.Fields[s.timeIndex]) {
		if r.defaultTime == nil {
			return out, rejectf("the time is NULL, empty or zero; use --default-time to give such rows a time")
		}
		out.Fields[s.timeIndex], out.Warning = r.defaultTime, r.defaultWarning
	}
	return out, nil
}
