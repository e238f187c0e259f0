package datasource

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/sqltable"
)

// TableOptions select a table and map its rows to edges or to the metrics of vertices. The fields
// correspond to the keys of a migration file.
type TableOptions struct {
	Credentials
	ReadOptions
	Mapping      Mapping
	Table        string
	Columns      []string
	Where        string
	KeyColumns   []string
	TimeZone     string
	TimeFormat   string `json:",omitempty"`
	DefaultTime  string
	Allow1970    bool
	AllowDamaged bool
	VertexType   string
	// Tables is the number of tables that Table matches on all servers together. It may be 0 if there is one
	// server, and Table is not a pattern.
	Tables int
	// ExactIDs disables the check of string IDs in columns that ignore case.
	ExactIDs bool
	// AssumePrimary disables the check that a server is not a replica.
	AssumePrimary bool
	// ShardedBy, if not empty, is the ID column whose value alone selects the table of a row, at all times.
	ShardedBy string

	// metrics is empty if the rows are edges. Otherwise sqlColumns holds the vertex ID and then the
	// column of each metric.
	metrics []metricMapping
	// hasDays is true if each row holds one day of the metrics. The day is then the last of sqlColumns.
	hasDays bool
	// sqlColumns lists the table columns to read, in the order of Mapping.Columns. Compile sets it.
	sqlColumns []sqltable.Column
	// shardedRole is the role of the column ShardedBy. Compile sets it.
	shardedRole string
	// defaultTime is DefaultTime in microseconds, or 0 if rows without a time are rejected.
	defaultTime int64
}

// Contents returns what the table holds. The options must have been compiled.
func (o *TableOptions) Contents() Contents {
	c := Contents{Variants: o.Mapping.Variants()}
	c.addMetrics(o.metrics)
	return c
}

// IgnoredKeys returns the keys of a migration file that can have no effect on the table. The options must have been
// compiled.
func (o *TableOptions) IgnoredKeys() (keys []string) {
	if o.hasCounters() {
		keys = append(keys, "default_time")
	}
	if o.timeColumn() < 0 {
		keys = append(keys, "allow_1970")
	}

	// The zone also applies to the dates in a condition.
	if o.Where == "" && !slices.ContainsFunc(o.sqlColumns, func(c sqltable.Column) bool { return c.IsTime }) {
		keys = append(keys, "time_zone", "time_format")
	}
	return keys
}

// timeColumn returns the index of the column with a time role, or -1.
func (o *TableOptions) timeColumn() int {
	return slices.IndexFunc(strings.Split(o.Mapping.Columns, ","), isTimeRole)
}

// TableColumnRoles lists the valid roles in TableOptions.Columns, for help and error messages.
const TableColumnRoles = "src, dst, dst_type, time (a date, or microseconds), time_s, time_ms, time_us, " +
	"properties, prop:NAME, " + attributeRoles

// Compile validates and parses the options. It must be called once, before they are used.
func (o *TableOptions) Compile(now time.Time) error {
	if o.Table == "" || len(o.Columns) == 0 {
		return cli.Usagef("table and columns are required, as in table: likes and " +
			"columns: src=user_id,dst=note_id,time=created_at")
	}

	ids, err := parseIDFormat(o.IDWrappers, asKeys)
	if err != nil {
		return err
	}
	o.Mapping.ids = ids
	o.Mapping.syntax = asKeys
	o.Mapping.unitAdvice = tableUnitAdvice

	if o.TimeZone != "" {
		if o.Mapping.zone, err = parseTimeZone(o.TimeZone, asKeys); err != nil {
			return err
		}
	}
	o.Mapping.format = dateFormat(o.TimeFormat)
	if o.TimeFormat != "" && o.TimeZone == "" {
		return cli.Usagef("time_format: also give the zone of the dates, as in time_zone: UTC")
	}
	if err := o.Mapping.format.validate(asKeys); err != nil {
		return err
	}

	var roles []string
	for _, pair := range o.Columns {
		role, name, found := strings.Cut(pair, "=")
		if !found || name == "" {
			return cli.Usagef("columns: want ROLE=COLUMN, such as src=user_id, got %q", pair)
		}
		if _, _, isConstant := cutConstant(pair); isConstant {
			return cli.Usagef("columns: only a file can have the constant %s; read a view that has it as a column",
				pair)
		}
		roles = append(roles, role)

		isID := slices.Contains([]string{"src", "dst", "vertex_id"}, role)
		isTime := isTimeRole(role) || strings.HasPrefix(role, "expire_at") || role == "day"
		column := sqltable.Column{Name: name, IsTime: isTime}
		if isID {
			column = sqltable.IDColumn(name)
		}
		if role == "src" || role == "dst" {
			column.Encodings = ids.encodings
		}
		o.sqlColumns = append(o.sqlColumns, column)

		if isID && column.Name == o.ShardedBy {
			o.shardedRole = role
		}
	}
	if o.ShardedBy != "" && o.shardedRole == "" {
		return cli.Usagef("sharded_by: want the column that has the role src, dst or vertex_id in columns, "+
			"got %q; omit the key if another column selects the table", o.ShardedBy)
	}

	if o.VertexType != "" || slices.Contains(roles, "vertex_id") {
		return o.compileCounters(roles)
	}
	if slices.Contains(roles, "-") || slices.Contains(roles, "type") {
		return cli.Usagef("columns: in ROLE=COLUMN, valid roles are %s", TableColumnRoles)
	}

	o.Mapping.Columns = strings.Join(roles, ",")
	if o.DefaultTime != "reject" {
		text := cmp.Or(o.DefaultTime, FallbackTime)
		if o.defaultTime, err = cli.ParseEdgeTime("default_time", text, now); err != nil {
			return err
		}
	} else if o.timeColumn() < 0 {
		return cli.Usagef("default_time: reject would reject every row, because columns has no time; " +
			"add a time column, or give a time such as 2020-01-01")
	}

	o.Mapping.hasChosenDefault = o.DefaultTime != ""
	o.Mapping.allow1970 = o.Allow1970
	o.Mapping.defaultTime = o.defaultTime
	o.Mapping.allowDamaged = o.AllowDamaged
	return o.Mapping.compile(now)
}

// sessionZone returns the zone in which the server evaluates the condition, or nil for the server's own zone.
func (o *TableOptions) sessionZone() *time.Location {
	const maxMariaDBOffset = 13 * time.Hour
	if zone := o.Mapping.zone; zone != nil && o.Where == "" && offsetAt(time.Now(), zone) > maxMariaDBOffset {
		return time.UTC
	}
	return o.Mapping.zone
}

// tableSource is the union of the tables that match TableOptions.Table in one or more databases.
type tableSource struct {
	*sqltable.Set
	opts *TableOptions
	// cases is nil until ambiguities has found none, and if no ID needs the check.
	cases *caseCheck
	logf  func(string, ...any)
	// timeColumn is the index of the column with a time role, or -1.
	timeColumn int
}

// OpenTable opens a table, or all of its shards, in the databases at one or more URLs. The scheme is
// "mysql" or "postgres". The options must have been compiled. logf receives notices about the selected
// tables, retries and time zones.
func OpenTable(
	ctx context.Context, scheme string, addresses []string, opts *TableOptions, logf func(string, ...any),
) (_ LiveSource, err error) {
	var databases []*sqltable.Database
	defer func() {
		if err != nil {
			_ = closeDatabases(databases) // Nothing was written.
		}
	}()

	// The order of the tables decides between duplicates, so it must not depend on that of the arguments.
	addresses = slices.Sorted(slices.Values(addresses))
	for i, address := range addresses {
		u, password, err := opts.ParseURL(scheme, address)
		if err != nil {
			return nil, err
		}
		if slices.Contains(addresses[i+1:], address) {
			return nil, cli.Usagef("URL: %s%s is given twice; give the URL of each shard once", u.Host, u.Path)
		}

		database, err := sqltable.Open(ctx, u, password, opts.sessionZone(), logf)
		if err != nil {
			return nil, err
		}
		databases = append(databases, database)
	}

	set, err := sqltable.OpenSet(ctx, databases, sqltable.Selection{
		Table:        opts.Table,
		Columns:      opts.sqlColumns,
		Where:        opts.Where,
		KeyColumns:   opts.KeyColumns,
		ShardedBy:    opts.ShardedBy,
		AllowRepeats: !opts.hasCounters(),
	})
	if err != nil {
		return nil, err
	}

	s := &tableSource{Set: set, opts: opts, logf: logf, timeColumn: opts.timeColumn()}
	s.logSelection()
	if err := s.checkTableCount(); err != nil {
		return nil, err
	}

	if opts.hasCounters() {
		return &counterTable{tableSource: s}, nil
	}
	return s, nil
}

// checkTableCount returns an error unless the source has the stated number of tables. A pattern does not match a
// table that the account may not read, and a repair would delete the edges of such a table.
func (s *tableSource) checkTableCount() error {
	want, got := s.opts.Tables, len(s.Tables)
	isSingle := len(s.Databases) == 1 && !sqltable.IsPattern(s.opts.Table)
	switch {
	case want == got, want == 0 && isSingle:
		return nil
	case want == 0:
		return fmt.Errorf("a sharded source must state how many tables the application has on all servers "+
			"together; this account can read %d, so if that is all of them, add this key:\n  tables: %[1]d", got)
	}
	return fmt.Errorf("tables: want %d, but %q matches %s that the account may read; check the URLs, the pattern "+
		"and the grants, and change the number only if the application's tables have changed",
		want, s.opts.Table, cli.Plural(got, "table"))
}

// logSelection reports which tables match a pattern, and what may surprise the user about them.
func (s *tableSource) logSelection() {
	for _, d := range s.Databases {
		var names []string
		for _, t := range s.TablesIn(d) {
			names = append(names, t.Name())
		}
		if len(s.Databases) > 1 || sqltable.IsPattern(s.opts.Table) {
			s.logf("reading %s of %s: %s", cli.Plural(len(names), "table"), d.Address, strings.Join(names, ", "))
		}
	}

	if t := s.keylessTable(); t != nil {
		s.logf("%s has no key; if it is large, an index on (%s) avoids a scan for each page",
			t.Name(), strings.Join(t.KeyNames(), ", "))
	}
}

// keylessTable returns the first table that has no key, or nil.
func (s *tableSource) keylessTable() *sqltable.Table {
	for _, t := range s.Tables {
		if t.Keyless {
			return t
		}
	}
	return nil
}

func hasZonelessColumn(t *sqltable.Table) bool { return len(t.Zoneless) > 0 }

// zoneAmbiguities returns an ambiguity if neither a date column nor the options have a time zone. The server's
// zone is only a guess, because a driver such as JDBC writes the application's local time. The values rarely
// reveal a wrong guess.
func (s *tableSource) zoneAmbiguities(ctx context.Context) ([]string, error) {
	if s.opts.TimeZone != "" {
		return nil, nil
	}

	for _, d := range s.Databases {
		tables := s.TablesIn(d)
		i := slices.IndexFunc(tables, hasZonelessColumn)
		if i < 0 {
			continue
		}

		zone, err := d.Zone(ctx)
		if err != nil {
			return nil, err
		}
		reason := fmt.Sprintf("the column %s has no time zone; add the zone in which the application writes it, as "+
			"in time_zone: '+08:00' or time_zone: Europe/Berlin; that need not be the zone of the database (%s)",
			tables[i].Zoneless[0], zone)
		return []string{reason}, nil
	}
	return nil, nil
}

func closeDatabases(databases []*sqltable.Database) (err error) {
	for _, database := range databases {
		err = errors.Join(err, database.Close())
	}
	return err
}

func (s *tableSource) Close() error { return closeDatabases(s.Databases) }

func (s *tableSource) Info() Info {
	opts := s.opts
	fileName := strings.NewReplacer("*", "_", "?", "_", "[", "_", "]", "_").Replace(opts.Table)
	settings := []any{
		&opts.Mapping, opts.Columns, opts.TimeZone, opts.DefaultTime, opts.Where, opts.KeyColumns, opts.IDWrappers,
		s.Databases[0].Offset,
	}
	return Info{
		Identity:          fmt.Sprint(s.Tables),
		Noun:              "table",
		RowNoun:           "row",
		ProgressFile:      fileName + ".liana-progress",
		Settings:          settings,
		DefaultTime:       opts.defaultTime,
		Mappings:          []*Mapping{&opts.Mapping},
		duplicates:        []string{"first", "last"},
		parts:             []sourcePart{s.part()},
		ids:               opts.Mapping.ids,
		ambiguities:       s.ambiguities,
		resolveDuplicates: s.findSuperseded,
		UnitAdvice:        tableUnitAdvice,
		ZoneOption:        asKeys.mention("time-zone"),
		ShardedBy:         s.shardedBy(),
	}
}

func (s *tableSource) part() sourcePart {
	part := sourcePart{
		name: "the table " + s.opts.Table,
		rows: func(_ context.Context, pageRows int) RowReader {
			return &tableRows{table: s, pageRows: pageRows}
		},
	}

	if s.opts.Where != "" {
		part.name += fmt.Sprintf(" with the condition %q", s.opts.Where)
	}

	roles := strings.Split(s.opts.Mapping.Columns, ",")
	if i := slices.IndexFunc(roles, isTimeRole); i >= 0 {
		part.timeRole = roles[i]
	}
	return part
}

// tableBookmark is the position of the last row read, and the number of rows read.
type tableBookmark struct {
	Rows uint64 `json:"rows"`
	sqltable.Position
}

// keylessPageRows is the least size of a page if a table has no key, because each page may then scan the table.
const keylessPageRows = 50_000

func (s *tableSource) Rows(ctx context.Context, after json.RawMessage, pageRows int) (RowReader, error) {
	at, err := decodeBookmark[tableBookmark](after)
	if err != nil {
		return nil, err
	}
	if s.keylessTable() != nil {
		pageRows = max(pageRows, keylessPageRows)
	}

	r := &tableRows{table: s, pageRows: pageRows, bookmark: at}
	r.estimate, err = s.Estimate(ctx)
	return r, err
}

// tableRows reads a table one page at a time.
type tableRows struct {
	table    *tableSource
	pageRows int
	estimate uint64

	bookmark tableBookmark
	page     []sqltable.Row
	lastPage bool
	text     bytes.Buffer
}

func (r *tableRows) Next(ctx context.Context) (Row, error) {
	if len(r.page) == 0 {
		if r.lastPage {
			return Row{}, io.EOF
		}

		page, err := r.table.Page(ctx, r.bookmark.Position, r.pageRows)
		if err != nil {
			return Row{}, err
		}
		r.page = page
		r.lastPage = len(page) < r.pageRows
		if len(page) == 0 {
			return Row{}, io.EOF
		}
	}

	read := r.page[0]
	if problem := r.table.checkCase(read); problem != "" {
		return Row{}, fmt.Errorf("stopped at the row %s, because %s", r.table.Describe(read.Position), problem)
	}

	r.page = r.page[1:]
	r.bookmark = tableBookmark{r.bookmark.Rows + 1, read.Position}
	out := Row{Number: r.bookmark.Rows, Fields: read.Values, Mapping: &r.table.opts.Mapping, After: r.bookmark}
	if len(r.table.Tables) > 1 {
		out.Table = TableNumber(read.Table + 1)
	}

	if i := r.table.timeColumn; i >= 0 && r.table.opts.defaultTime != 0 && r.isInvalidTime(read.Values[i]) {
		if r.table.opts.DefaultTime == "" {
			return Row{}, fmt.Errorf("stopped at the row %s, because %s is NULL, zero or invalid; "+
				"give such rows a time, as in default_time: %s, or reject them with default_time: reject",
				r.table.Describe(read.Position), r.table.opts.sqlColumns[i].Name, FallbackTime)
		}

		// A date does not depend on the column's unit.
		read.Values[i] = []byte(cli.FormatTime(r.table.opts.defaultTime))
	}
	out.Text = r.describe(read)
	return out, nil
}

// isInvalidTime reports whether a time is missing, or not after the start of 1970.
func (r *tableRows) isInvalidTime(field []byte) bool {
	if isMissingTime(field) {
		return true
	}

	micros, err := r.table.opts.Mapping.newTimeParser(timeUnits["time"]).parse(field)
	return err == nil && micros <= 0
}

// describe formats a row for the rejects file.
func (r *tableRows) describe(read sqltable.Row) []byte {
	r.text.Reset()
	r.text.WriteString(r.table.Describe(read.Position))
	for i, value := range read.Values {
		for _, part := range [][]byte{{' '}, []byte(r.table.opts.sqlColumns[i].Name), {'='}, value} {
			r.text.Write(part)
		}
	}
	return r.text.Bytes()
}

func (r *tableRows) Fraction() float64 {
	if r.estimate == 0 {
		return -1
	}
	return min(float64(r.bookmark.Rows)/float64(r.estimate), 1)
}
