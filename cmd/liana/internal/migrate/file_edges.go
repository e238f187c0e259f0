package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/datafile"
	"github.com/lianadb/liana/graph"
)

// EdgeFileOptions configure OpenEdgeFile. The fields correspond to the flags of "liana import edges".
type EdgeFileOptions struct {
	FileOptions
	// Mapping supplies Type, From and To. If all are empty, the file must have a type column.
	Mapping Mapping
	// NoTime is the time for rows that have none. If it is empty, a NULL time is rejected.
	NoTime string
	// Allow1970 accepts a file whose numeric times are in 1970.
	Allow1970 bool
}

// edgeFile is a Source of edges.
type edgeFile struct {
	*dataFile
	opts EdgeFileOptions
	// mapping is the mapping of every row. It is nil if each row names its edge type. bind then
	// fills byType.
	mapping *Mapping
	byType  map[string]*Mapping
	// typeIndex and timeIndex are indexes into a row's fields, or -1.
	typeIndex, timeIndex int
	defaultTime          int64
	roles                string
}

// OpenEdgeFile opens a file in any format of package datafile. The name "-" selects stdin. logf
// receives notices about how the columns are interpreted.
func OpenEdgeFile(name string, stdin io.Reader, opts EdgeFileOptions, logf func(string, ...any)) (Source, error) {
	file, err := openDataFile(name, stdin, opts.FileOptions, edgeKind(opts.Mapping.From, opts.Mapping.To))
	if err != nil {
		return nil, err
	}
	s := &edgeFile{dataFile: file, opts: opts}
	if err := s.compile(time.Now()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	file.logNotices(logf)
	return s, nil
}

func (s *edgeFile) compile(now time.Time) (err error) {
	roles := s.columns.roles
	if s.opts.NoTime != "" {
		if s.defaultTime, err = cli.ParseEdgeTime("--no-time", s.opts.NoTime, now); err != nil {
			return err
		}
		if !slices.ContainsFunc(roles, isTimeRole) {
			roles = append(slices.Clone(roles), "time")
		}
	}
	s.roles, s.typeIndex, s.timeIndex = strings.Join(roles, ","), slices.Index(roles, "type"), slices.IndexFunc(roles, isTimeRole)
	m := &s.opts.Mapping
	if s.typeIndex >= 0 && m.Type == "" && m.From == "" && m.To == "" {
		_, err = s.newMapping("type", "from", "to", now) // This only validates the columns.
		return err
	}
	s.mapping, err = s.newMapping(m.Type, m.From, m.To, now)
	return err
}

func (s *edgeFile) newMapping(edgeType, from, to string, now time.Time) (*Mapping, error) {
	m := &Mapping{Type: edgeType, From: from, To: to, Columns: s.roles, zone: s.zone}
	return m, m.compile(now)
}

// bind creates a mapping for each edge type of the schema.
func (s *edgeFile) bind(schema *graph.Schema) {
	s.byType = make(map[string]*Mapping)
	for _, def := range schema.EdgeTypes() {
		def, _ = schema.EdgeType(def.Name)
		var to []string
		for _, variant := range def.Variants() {
			to = append(to, schema.VertexTypeName(variant.To))
		}
		m, err := s.newMapping(def.Name, schema.VertexTypeName(def.From), strings.Join(to, ","), time.Now())
		if err != nil {
			panic("bug: the columns were validated when the file was opened: " + err.Error())
		}
		m.useSchema(schema, def)
		s.byType[def.Name] = m
	}
}

// checkTimeUnit implements sourceInfo.checkTimeUnit. An export is exempt, because its unit is known
// and because a database import dates rows without a time to 1970-01-02 by default.
func (s *edgeFile) checkTimeUnit(ctx context.Context) error {
	index := slices.IndexFunc(s.columns.roles, isTimeRole)
	if index < 0 || s.opts.Allow1970 || s.columns.isExport {
		return nil
	}
	sample, err := s.Sample(s.columns.selection)
	if err != nil {
		return err
	}
	role := s.columns.roles[index]
	var record datafile.Record
	return unitCheck{
		unit: timeUnits[role], remedy: allow1970Remedy,
		useUnit: func(other string) string { return "--columns " + s.columns.withRole(role, other) },
		next: func() ([]byte, error) {
			if err := sample.Next(&record); err != nil {
				if !isRowError(err) { // The import reports a read error after it has written the earlier rows.
					err = io.EOF
				}
				return nil, err
			}
			return record.Fields[index], nil
		},
	}.run(ctx)
}

func (s *edgeFile) info() sourceInfo {
	info := s.baseInfo(&s.opts)
	info.size, info.defaultTime, info.checkTimeUnit = s.Size(), s.defaultTime, s.checkTimeUnit
	if s.mapping != nil {
		info.mappings = []*Mapping{s.mapping}
	} else {
		info.bind, info.byType = s.bind, true
	}
	return info
}

func (s *edgeFile) rows(_ context.Context, after json.RawMessage, _ int) (rowReader, error) {
	records, err := s.records(after)
	r := &edgeRows{fileRecords: records, source: s}
	if s.defaultTime != 0 {
		r.defaultTime = []byte(cli.FormatTime(s.defaultTime))
		r.defaultWarning = "the row has no time; using " + string(r.defaultTime)
	}
	return r, err
}

type edgeRows struct {
	fileRecords
	source *edgeFile
	// defaultTime is the formatted value of --no-time, or nil.
	defaultTime    []byte
	defaultWarning string
}

func (r *edgeRows) next(context.Context) (out row, err error) {
	if err := r.read(&out); err != nil {
		return out, err
	}
	s := r.source
	if out.mapping = s.mapping; out.mapping == nil {
		if out.mapping = s.byType[string(out.fields[s.typeIndex])]; out.mapping == nil {
			return out, rejectf("type: the schema has no edge type %q", out.fields[s.typeIndex])
		}
	}
	if s.timeIndex == len(out.fields) { // The file has no time column, but --no-time is set.
		out.fields = append(out.fields, r.defaultTime)
	} else if s.timeIndex >= 0 && isMissingTime(out.fields[s.timeIndex]) {
		if r.defaultTime == nil {
			return out, rejectf("the time is NULL, empty or zero; use --no-time to give such rows a time")
		}
		out.fields[s.timeIndex], out.warning = r.defaultTime, r.defaultWarning
	}
	return out, nil
}
