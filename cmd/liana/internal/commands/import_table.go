package commands

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
)

// tableFlags say which table is read, and how its rows become edges.
type tableFlags struct {
	sourceFlags
	mapping  mapping
	table    string
	columns  []string
	timeZone string
	noTime   string

	// Read from columns: the table's columns in the order of mapping.Columns.
	names []sqltable.Column
	// In microseconds; 0: rows without a time are rejected.
	instead int64
}

func (f *tableFlags) register(cmd *cobra.Command) {
	f.sourceFlags.register(cmd)
	f.mapping.register(cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.table, "table", "", "the table, such as likes or shop.likes")
	flags.StringSliceVar(&f.columns, "columns", nil, "what the table's columns hold, as MEANING=COLUMN: src=user_id,dst=note_id,time=created_at; meanings are "+tableForms)
	flags.StringVar(&f.timeZone, "time-zone", "", "time zone of dates that have none, such as +05:30 (default: the server's)")
	flags.StringVar(&f.noTime, "no-time", "1970-01-02", "the time of rows whose time is NULL, zero or impossible; reject rejects them")
}

// timeColumn is the place of the column that is a date, or -1.
func (f *tableFlags) timeColumn() int {
	return slices.IndexFunc(f.names, func(c sqltable.Column) bool { return c.Moment })
}

const tableForms = "src, dst, time (a date, or microseconds), time_s, time_ms, time_us, properties, prop:NAME"

// Compile validates and parses the options. It must be called once, before they are used.
func (f *tableFlags) check(now time.Time) error {
	if f.table == "" || len(f.columns) == 0 {
		return usagef("--table and --columns are needed: --table likes --columns src=user_id,dst=note_id,time=created_at")
	}
	var meanings []string
	for _, pair := range f.columns {
		meaning, name, found := strings.Cut(pair, "=")
		if !found || name == "" {
			return usagef("--columns: want MEANING=COLUMN, such as src=user_id, got %q", pair)
		}
		meanings = append(meanings, meaning)
		f.names = append(f.names, sqltable.Column{Name: name, Moment: meaning == "time"})
	}
	if slices.Contains(meanings, "-") || slices.Contains(meanings, "type") {
		return usagef("--columns: meanings are %s", tableForms)
	}
	f.mapping.Columns, f.mapping.Delimiter = strings.Join(meanings, ","), ","
	if f.noTime != "reject" {
		var err error
		if f.instead, err = parseEdgeTime("--no-time", f.noTime, now); err != nil {
			return err
		}
	}
	return f.mapping.compile(now)
}

func (c *cli) importTableCommand(scheme string) *cobra.Command {
	flags := new(tableFlags)
	name := map[string]string{"mysql": "MySQL or MariaDB", "postgres": "PostgreSQL"}[scheme]
	cmd := &cobra.Command{
		Use:   scheme + " URL",
		Short: "Add the edges of a table of " + name,
		Long: `Add the edges of a table, one row an edge, while the table is in use.

Rows are read in the order of the table's primary key (or another unique key without
NULL), --batch at a time: each page is a short query, nothing is locked and no
transaction stays open. Rows that are added behind the last one meanwhile come too.
While the server is away the import waits for two minutes.

The password is in the environment variable ` + passwordVariable + `, or in the
file that --password-file names; a URL with a password is refused.

Times: a column that knows its moment is exact; dates without a time zone are taken
in that of the server, or in --time-zone, and a line says so. NULL, '0000-00-00' and
times that cannot be become --no-time, and a warning counts them. Of several rows of
one pair --duplicates says which one gives the time. Ids are exact up to 2^64-2.

Counts, bad rows and going on after an end are as in "import edges".`,
		Example: fmt.Sprintf(`  liana import %s %s://app@db.example/shop --table likes --columns src=user_id,dst=note_id,time=created_at --type like --from user --to note
  liana import %s %s://app@db.example/shop --table likes --columns src=user_id,dst=note_id,prop:device=client --type like --from user --to note --rate 5000 --policy skip --rejects bad.csv`,
			scheme, scheme, scheme, scheme),
	}
	flags.register(cmd)
	c.configureImport(cmd, "TABLE", func(ctx context.Context, url string) (Source, error) {
		if err := flags.check(time.Now()); err != nil {
			return nil, err
		}
		return OpenTable(ctx, scheme, url, flags, c.complain)
	})
	return cmd
}

// tableOrigin is a table of a database in use.
type tableOrigin struct {
	*sqltable.Table
	database *sqltable.Database
	flags    *tableFlags
	address  string
}

// OpenTable opens a table in the database at a URL. The scheme is "mysql" or "postgres". The
// options must have been compiled. logf receives notices about retries and time zones.
func OpenTable(ctx context.Context, scheme, address string, flags *tableFlags, say func(string, ...any)) (otherSide, error) {
	u, password, err := flags.address(scheme, address)
	if err != nil {
		return nil, err
	}
	database, err := sqltable.Open(ctx, u, password, flags.timeZone, say)
	if err != nil {
		return nil, err
	}
	o := &tableOrigin{database: database, flags: flags, address: u.Host + u.Path}
	if o.Table, err = database.Table(ctx, flags.table, flags.names); err != nil {
		return nil, errors.Join(err, o.Close())
	}
	if len(o.Zoneless) > 0 {
		zone, err := database.Zone(ctx)
		if err != nil {
			return nil, errors.Join(err, o.Close())
		}
		say("%s has no time zone: its times are taken as %s", strings.Join(o.Zoneless, ", "), zone)
	}
	return o, nil
}

func (o *tableOrigin) Close() error { return o.database.Close() }

func (o *tableOrigin) info() sourceInfo {
	opts := o.flags
	return sourceInfo{
		identity: o.address + " " + opts.table, noun: "table", rowNoun: "row", progressFile: opts.table + ".liana-progress",
		settings:    []any{&opts.mapping, opts.columns, opts.timeZone, opts.noTime},
		defaultTime: opts.instead, mappings: []*mapping{&opts.mapping},
	}
}

// tablePlace is behind a row: its key, and how many rows there were up to it.
type tablePlace struct {
	Rows uint64       `json:"rows"`
	Key  sqltable.Key `json:"key"`
}

func (o *tableOrigin) rows(ctx context.Context, after json.RawMessage, pageRows int) (rowReader, error) {
	at, err := decodePosition[tablePlace](after)
	if err != nil {
		return nil, err
	}
	r := &tableRows{table: o.Table, flags: o.flags, pageRows: pageRows, timeColumn: o.flags.timeColumn(), at: at}
	r.estimate, err = o.Estimate(ctx)
	return r, err
}

// tableRows are the rows of a table, read a page at a time.
type tableRows struct {
	table    *sqltable.Table
	flags    *tableFlags
	pageRows int
	estimate uint64
	// Which column is a date, or -1.
	timeColumn int

	at   tablePlace
	page []sqltable.Row
	// The table ended with the page.
	last bool
	text bytes.Buffer
}

func (r *tableRows) next(ctx context.Context) (row, error) {
	if len(r.page) == 0 {
		if r.last {
			return row{}, io.EOF
		}
		page, err := r.table.Page(ctx, r.at.Key, r.pageRows)
		if err != nil {
			return row{}, err
		}
		r.page, r.last = page, len(page) < r.pageRows
		if len(page) == 0 {
			return row{}, io.EOF
		}
	}
	read := r.page[0]
	r.page = r.page[1:]
	r.at = tablePlace{r.at.Rows + 1, read.Key}
	out := row{number: r.at.Rows, fields: read.Values, mapping: &r.flags.mapping, after: r.at}
	if i := r.timeColumn; i >= 0 && r.flags.instead != 0 && impossible(read.Values[i]) {
		read.Values[i] = strconv.AppendInt(nil, r.flags.instead, 10)
		out.remark = fmt.Sprintf("%s is NULL, zero or impossible: the edge has the time %s", r.flags.names[i].Name, timeText(r.flags.instead))
	}
	out.text = r.describe(read)
	return out, nil
}

// impossible says whether a time, in microseconds, is none.
func impossible(micros []byte) bool {
	return len(micros) == 0 || string(micros) == "0" || micros[0] == '-'
}

// describe is a row as the rejects show it.
func (r *tableRows) describe(read sqltable.Row) []byte {
	r.text.Reset()
	r.text.WriteString(r.table.Describe(read.Key))
	for i, value := range read.Values {
		for _, part := range [][]byte{{' '}, []byte(r.flags.names[i].Name), {'='}, value} {
			r.text.Write(part)
		}
	}
	return r.text.Bytes()
}

func (r *tableRows) share() float64 {
	if r.estimate == 0 {
		return -1
	}
	return min(float64(r.at.Rows)/float64(r.estimate), 1)
}
