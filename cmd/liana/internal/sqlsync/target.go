package sqlsync

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Target is a table, or the shards of one, to keep equal to Liana. It has count columns if VertexType is set,
// and edges otherwise. The fields correspond to the flags of "liana sync mysql".
type Target struct {
	URLs []string
	// TableOptions need not be compiled.
	migrate.TableOptions
	ShardRule    string
	InsertValues []string // COLUMN=SQL
	Policy       string   // "stop" or "skip"
	Full         bool
	TrustLiana   bool
}

// key holds the values of the key columns: the ID of a vertex, or the source, the destination and possibly
// the destination type of an edge.
type key [3]string

// column is an element of --columns.
type column struct{ role, name string }

// A layout is a Target whose flags have been parsed.
type layout interface {
	// columns returns the columns to read, and how many of the first ones form the key.
	columns() (all []sqltable.Column, keys int)
	// bind resolves the names in the flags.
	bind(schema *graph.Schema, cutovers []*lianav1.Cutover, types []sqltable.ColumnType) (mapping, error)
}

// A mapping relates rows to the data in Liana. It is immutable. The values of a key are the texts of the other
// columns, in a form that is equal exactly if the row needs no update.
type mapping interface {
	// identity changes if the data behind the names may have changed without a change in the logs.
	identity() string
	// filter returns a request for the changes that matter.
	filter() *lianav1.WatchRequest
	// markDirty adds the keys that a change affects.
	markDirty(c *lianav1.Change, dirty map[key]bool)
	// read returns the values of the keys that should have a row. token is the consistency token of a watch.
	read(ctx context.Context, client lianav1.GraphClient, keys []key, token string) (map[key][]string, error)
	// edit returns the edit that gives rows the values, which are nil if there should be no row.
	edit(values []string, rows []sqltable.Row) sqltable.Edit
	// compare reports every key whose rows may differ from Liana.
	compare(ctx context.Context, c *comparison) error
}

// Validate returns a usage error if the fields are invalid.
func (t *Target) Validate() error {
	_, err := t.parse()
	return err
}

func (t *Target) parse() (layout, error) {
	isSharded := len(t.URLs) > 1 || sqltable.IsPattern(t.Table)
	switch {
	case len(t.URLs) == 0 || t.Table == "" || len(t.Columns) == 0:
		return nil, cli.Usagef("a URL, --table and --columns are required, for example: mysql://app@db/shop " +
			"--table notes --vertex-type note --columns vertex_id=id,count:like:in=like_count")
	case len(t.Columns) > sqltable.MaxWrittenColumns:
		return nil, cli.Usagef("--columns: got %d columns, but the limit is %d; divide them between two targets",
			len(t.Columns), sqltable.MaxWrittenColumns)
	case isSharded && t.ShardRule == "":
		return nil, cli.Usagef("--shard-rule is required with several URLs or a pattern in --table, " +
			`as in --shard-rule "CONCAT('likes_', user_id %% 256)"`)
	case slices.ContainsFunc(t.IDWrappers, func(name string) bool { return name != "none" }):
		return nil, cli.Usagef("--id-wrapper: a sync reads and writes only plain IDs; " +
			"remove the wrappers from the table first")
	}
	if err := migrate.CheckPolicy(t.Policy); err != nil {
		return nil, err
	}

	for i, address := range t.URLs {
		u, _, err := t.ParseURL("mysql", address)
		if err != nil {
			return nil, err
		}
		if slices.Contains(t.URLs[:i], address) {
			return nil, cli.Usagef("URL: %s%s is given twice; give the URL of each shard once", u.Host, u.Path)
		}
	}

	if _, err := t.insertValues(); err != nil {
		return nil, err
	}
	columns, err := parseColumns(t.Columns)
	if err != nil {
		return nil, err
	}

	if t.VertexType != "" || slices.ContainsFunc(columns, func(c column) bool { return c.role == "vertex_id" }) {
		return parseCounts(t, columns)
	}
	return parseEdges(t, columns)
}

func parseColumns(pairs []string) ([]column, error) {
	var columns []column
	for _, pair := range pairs {
		split := strings.LastIndexByte(pair, '=') // The role of a count may have a label after another "=".
		if split <= 0 || split == len(pair)-1 {
			return nil, cli.Usagef("--columns: want ROLE=COLUMN, such as src=user_id, got %q", pair)
		}

		c := column{role: pair[:split], name: pair[split+1:]}
		if slices.ContainsFunc(columns, func(other column) bool { return strings.EqualFold(other.name, c.name) }) {
			return nil, cli.Usagef("--columns: the column %s is given twice", c.name)
		}
		columns = append(columns, c)
	}
	return columns, nil
}

func (t *Target) insertValues() ([]sqltable.Assignment, error) {
	var assignments []sqltable.Assignment
	for _, pair := range t.InsertValues {
		name, expression, _ := strings.Cut(pair, "=")
		if name == "" || expression == "" {
			return nil, cli.Usagef("--insert-value: want COLUMN=SQL, such as deleted_at=NULL, got %q", pair)
		}
		assignments = append(assignments, sqltable.Assignment{Column: name, Expression: expression})
	}
	return assignments, nil
}

// label names the target in messages and metrics.
func (t *Target) label() string {
	if t.VertexType != "" {
		return t.Table + " (" + t.VertexType + " counts)"
	}
	return t.Table + " (" + strings.TrimSpace(t.Mapping.Type+" "+t.Mapping.Label) + " edges)"
}

// storedName names the lock and the saved position. Targets that write other rows or columns of the same
// table have other names.
func (t *Target) storedName(l layout) string {
	var names []string
	columns, _ := l.columns()
	for _, c := range columns {
		names = append(names, c.Name)
	}
	return fmt.Sprintf("%.50s %s", t.Table, digest([]string{t.Table, t.Where, t.Mapping.To}, names))
}

// digest is part of the stored format. If it changed, an upgrade would compare all rows, and the processes of
// two versions would not share a lock.
func digest(lists ...[]string) string {
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%q", lists)))
}

// tables holds the open tables of a Target.
type tables struct {
	*sqltable.Writer
	set       *sqltable.Set
	databases []*sqltable.Database
}

func (t *Target) open(ctx context.Context, l layout, logf func(string, ...any)) (_ *tables, err error) {
	out := new(tables)
	defer func() {
		if err != nil {
			out.close()
		}
	}()

	// All processes take the locks in the same order, so one of them gets all.
	for _, address := range slices.Sorted(slices.Values(t.URLs)) {
		u, password, err := t.ParseURL("mysql", address)
		if err != nil {
			return nil, err
		}
		database, err := sqltable.Open(ctx, u, password, t.TimeZone, logf)
		if err != nil {
			return nil, err
		}
		out.databases = append(out.databases, database)
	}

	columns, keys := l.columns()
	out.set, err = sqltable.OpenSet(ctx, out.databases, sqltable.Selection{
		Table:      t.Table,
		Columns:    columns,
		Where:      t.Where,
		KeyColumns: t.KeyColumns,
	})
	if err != nil {
		return nil, err
	}
	if !t.AssumePrimary {
		if err := out.set.RequirePrimary(ctx); err != nil {
			return nil, err
		}
	}

	opts := sqltable.WriteOptions{Keys: keys, ShardRule: t.ShardRule}
	if opts.InsertValues, err = t.insertValues(); err != nil {
		return nil, err
	}
	if out.Writer, err = sqltable.NewWriter(ctx, out.set, opts); err != nil {
		return nil, err
	}

	// Edge tables are first written after the cutover, when it is too late to learn that there is no way back.
	if err := out.CheckPrivileges(ctx, t.VertexType == ""); err != nil {
		return nil, err
	}
	return out, nil
}

func (t *tables) close() {
	if t.Writer != nil {
		t.Writer.Close()
	}
	for _, database := range t.databases {
		_ = database.Close() // Every write has been committed or has failed.
	}
}

// names returns the names of the tables. They omit the servers, whose addresses may change in a failover.
func (t *tables) names() []string {
	var names []string
	for _, table := range t.set.Tables {
		names = append(names, table.Name())
	}
	slices.Sort(names)
	return names
}

// checkID returns an error unless a column holds an ID exactly as Liana formats it. A lookup by the ID would
// not find the row otherwise.
func checkID(text string, stringIDs bool) error {
	id, err := cli.CanonicalID(text, stringIDs)
	if err != nil {
		return err
	}
	if id != text {
		return errors.New("an integer ID has leading zeros")
	}
	return nil
}
