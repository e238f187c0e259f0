package sqltable

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// errInexactType is returned for column types whose values do not survive a round trip as text.
var errInexactType = errors.New("the column type cannot be compared exactly")

// Column is a column to read.
type Column struct {
	Name string
	// IsTime is true if the column holds a time, and IsID if it holds an ID that rows are looked up by.
	IsTime, IsID bool
	// Format is the format of an ID in a binary column. If it is empty, the values must show it.
	Format IDFormat
	// Encodings, if non-nil, returns all texts that the column may have for the value in a Filter.
	Encodings func(value string) []string
}

// Row is a table row. Values are in the server's text format, and nil is NULL.
type Row struct {
	Position
	Values [][]byte
	// Others holds the values of the columns that were passed to [Table.ReadEnds].
	Others [][]byte
	// Excluded is true if the row does not satisfy Selection.Where. Only [Set.FindAll] and [Table.ReadEnds] return
	// such rows.
	Excluded bool
}

// Key holds the values of a row's unique key.
type Key [][]byte

// Selection describes what to read from a table or view.
type Selection struct {
	// Table is "name" or "schema.name". Both parts may have the wildcards of [path.Match].
	Table   string
	Columns []Column
	// Where, if not empty, is an SQL condition. The rows that do not satisfy it are ignored, but see
	// Row.Excluded.
	Where string
	// KeyColumns, if not empty, names the columns to paginate by. Together they must be unique and
	// not NULL in the selected rows. The default is the primary key, or else the first unique key
	// whose columns are NOT NULL.
	KeyColumns []string
	// AllowRepeats accepts rows that are equal in the key and in all values that are read. A reader gets at least
	// one of them. A table that has only Columns then needs no key.
	AllowRepeats bool
	// ShardedBy, if not empty, is the element of Columns whose value alone selects the table of a row, at all
	// times. It needs an index, and must be in the filter of every Lookup.
	ShardedBy string
}

// Table reads selected rows and columns of a SQL table or view, in key order.
type Table struct {
	db *Database
	// index is the position of the table in its Set.
	index int
	// server identifies the server and the database at any of its addresses.
	server, schema, name string
	// isParent is true if the table also returns the rows of others, by inheritance or with the engine MERGE. Its
	// keys do not hold for all of those rows together.
	isParent bool
	// condition is Selection.Where.
	condition string
	// These are the quoted names, plain names and types of the key columns.
	key, keyNames, keyTypes []string
	// uncheckedKey is true if no constraint guarantees that the key is unique and not NULL.
	uncheckedKey bool
	// allowRepeats is Selection.AllowRepeats.
	allowRepeats bool
	// Keyless is true if the table has no key, and is paginated by all of its columns instead.
	Keyless bool
	// These are the quoted names, types and SELECT expressions of the requested columns.
	names, types, expressions []string
	// columns is Selection.Columns.
	columns []Column
	// definition is equal for tables that have the same key, and the same columns with the same types.
	definition string
	// ignoresCase says for each requested column whether it treats different texts as equal.
	ignoresCase []bool
	// collations holds the collation of each requested column, or "".
	collations []string
	// ids holds the conversion of each requested column.
	ids []binaryIDs
	// Zoneless lists the time columns whose type has no time zone.
	Zoneless []string
}

// openTable opens a table or view for reading.
func (d *Database) openTable(ctx context.Context, s Selection) (*Table, error) {
	t := &Table{db: d, name: s.Table, condition: s.Where, columns: s.Columns, allowRepeats: s.AllowRepeats}
	if schema, rest, found := strings.Cut(s.Table, "."); found {
		t.schema = schema
		t.name = rest
	}

	err := t.findColumns(ctx)
	if err == nil {
		err = t.locate(ctx)
	}
	if err == nil {
		err = t.checkCondition(ctx)
	}
	if err == nil {
		err = t.chooseKey(ctx, s.KeyColumns)
	}
	if err == nil {
		err = t.readDefinition(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("table %s: %w", s.Table, err)
	}
	return t, nil
}

// locate records the server and the schema to which the server resolves the table's name.
func (t *Table) locate(ctx context.Context) error {
	schema := sql.NullString{String: t.schema, Valid: t.schema != ""}
	records, err := t.db.query(ctx, t.db.locationQuery(), schema, t.name)
	if err != nil {
		return err
	}

	if len(records) == 0 {
		return errors.New("the server's catalog does not list the table, so its keys and types are unknown; " +
			"give the address of the server itself instead of a proxy")
	}

	values := records[0]
	if isTrue(values[2]) {
		return errors.New("the server of a foreign table could hide rows with row-level security; " +
			"give the URL of that server instead")
	}
	t.server = string(values[0])
	t.schema = string(values[1])
	t.isParent = isTrue(values[3])
	return nil
}

// isTrue reports whether a value is the true of either server.
func isTrue(value []byte) bool { return string(value) == "1" || string(value) == "true" }

func (t *Table) readDefinition(ctx context.Context) error {
	records, err := t.db.query(ctx, t.db.columnsQuery(), t.schema, t.name)
	if err != nil {
		return err
	}

	t.ignoresCase = make([]bool, len(t.columns))
	t.collations = make([]string, len(t.columns))
	t.ids = make([]binaryIDs, len(t.columns))
	t.definition = fmt.Sprintf("%q %q %q %q", t.key, t.keyTypes, t.types, records)
	for _, values := range records {
		name, sqlType := string(values[0]), string(values[1])
		for i, column := range t.columns {
			if !strings.EqualFold(column.Name, name) {
				continue
			}

			t.collations[i] = string(values[2])
			if !column.IsID {
				continue
			}

			t.ignoresCase[i] = isTrue(values[3])
			t.ids[i] = newBinaryIDs(column.Format, sqlType)
			if column.Format != t.ids[i].format {
				return fmt.Errorf("the format %s needs a binary column of at least %d bytes, but %s has the type %s; "+
					"remove the format", column.Format, uuidBytes, name, sqlType)
			}
		}

		if t.db.Offset != "" && strings.HasPrefix(sqlType, "timestamp") {
			if err := t.checkConditionDates(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// Name returns "schema.name".
func (t *Table) Name() string { return t.schema + "." + t.name }

// String returns the address of the database and the name of the table.
func (t *Table) String() string { return t.db.Address + " " + t.Name() }

func (t *Table) qualifiedName() string {
	if t.schema != "" {
		return t.db.quote(t.schema) + "." + t.db.quote(t.name)
	}
	return t.db.quote(t.name)
}

// from returns the FROM and WHERE clauses for the selected rows that also satisfy condition, which
// may be empty.
func (t *Table) from(condition string) string {
	return " FROM " + t.qualifiedName() + " WHERE " + t.restrict(cmp.Or(condition, "1 = 1"))
}

// restrict returns a condition for the selected rows that also satisfy condition.
func (t *Table) restrict(condition string) string {
	if t.condition == "" {
		return condition
	}

	// The line break ends a trailing SQL comment in the user's condition.
	return "(" + t.condition + "\n) AND (" + condition + ")"
}

// isSelected returns an expression that is 1 for the rows that satisfy Selection.Where, and otherwise 0.
func (t *Table) isSelected() string {
	return "CASE WHEN (" + cmp.Or(t.condition, "1 = 1") + "\n) THEN 1 ELSE 0 END"
}

// selectList returns the expressions whose values newRow expects.
func (t *Table) selectList() string {
	return strings.Join(slices.Concat(t.keyExpressions(), t.expressions), ", ")
}

func (t *Table) newRow(values [][]byte) Row {
	for i, ids := range t.ids {
		values[len(t.key)+i] = ids.decode(values[len(t.key)+i])
	}

	position := Position{Table: t.index, Key: values[:len(t.key):len(t.key)]}
	end := len(t.key) + len(t.expressions)
	return Row{Position: position, Values: values[len(t.key):end:end], Others: values[end:]}
}

// newMarkedRow is like newRow, but the last value is that of isSelected.
func (t *Table) newMarkedRow(values [][]byte) Row {
	last := len(values) - 1
	row := t.newRow(values[:last])
	row.Excluded = string(values[last]) != "1"
	return row
}

func (t *Table) orderBy() string { return " ORDER BY " + strings.Join(t.key, ", ") }

// checkCondition has the server parse the user's condition. It tries the condition without
// parentheses too, because text such as "a) OR (b" would escape from them and break pagination.
func (t *Table) checkCondition(ctx context.Context) error {
	if t.condition == "" {
		return nil
	}
	for _, from := range []string{" FROM " + t.qualifiedName() + " WHERE " + t.condition + "\n", t.from("")} {
		if _, err := t.db.queryValue(ctx, "SELECT 1"+from+" LIMIT 0"); err != nil {
			return fmt.Errorf("where: want an SQL condition, such as \"deleted_at IS NULL\": %w", err)
		}
	}
	return nil
}

// describeColumns checks that the columns exist, and returns their quoted names and their types.
func (t *Table) describeColumns(ctx context.Context, names []string) (quoted, types []string, err error) {
	for _, name := range names {
		quoted = append(quoted, t.db.quote(name))
	}

	columns, err := t.columnTypes(ctx, strings.Join(quoted, ", "))
	if err != nil {
		return nil, nil, err
	}
	for _, column := range columns {
		types = append(types, column.DatabaseTypeName())
	}
	return quoted, types, nil
}

// columnTypes describes the columns of a SELECT list without reading a row.
func (t *Table) columnTypes(ctx context.Context, list string) (columns []*sql.ColumnType, _ error) {
	err := t.db.inSession(ctx, func(ctx context.Context, q querier) error {
		rows, err := q.QueryContext(ctx, "SELECT "+list+" FROM "+t.qualifiedName()+" WHERE 1 = 0")
		if err != nil {
			return err
		}

		columns, err = rows.ColumnTypes()
		return errors.Join(err, rows.Close())
	})
	return columns, err
}

// columnNames returns the names of the requested columns, without quotes.
func (t *Table) columnNames() (names []string) {
	for _, column := range t.columns {
		names = append(names, column.Name)
	}
	return names
}

// findColumns records the names, types and SELECT expressions of the requested columns.
func (t *Table) findColumns(ctx context.Context) (err error) {
	if t.names, t.types, err = t.describeColumns(ctx, t.columnNames()); err != nil {
		return err
	}

	for i, column := range t.columns {
		expression, zoneless := t.db.selectValue(t.names[i], t.types[i])
		if column.IsID && t.types[i] == "TIMESTAMP" { // A lookup must be able to pass the value back.
			expression = t.names[i]
		}
		if column.IsTime && zoneless {
			t.Zoneless = append(t.Zoneless, column.Name)
		}
		t.expressions = append(t.expressions, expression)
	}
	return nil
}

// Page returns up to limit rows after a key, or from the start if after is nil. Only an empty page
// marks the end of the table, because a proxy may limit the rows of a result. Page fails instead of skipping rows if
// Selection.KeyColumns turn out to be NULL or not unique.
func (t *Table) Page(ctx context.Context, after Key, limit int) ([]Row, error) {
	condition := ""
	args := []any(nil)
	if after != nil {
		key, err := t.arguments(after)
		if err == nil {
			err = t.checkKeyTimes(ctx, after)
		}
		if err == nil && t.uncheckedKey {
			err = t.checkPageBoundary(ctx, key)
		}
		if err != nil {
			return nil, err
		}
		condition, args = t.db.keyAfter(t.key, key)
	}
	rows, err := t.read(ctx, condition, t.orderBy()+fmt.Sprintf(" LIMIT %d", limit), args)
	if err == nil && t.uncheckedKey {
		err = t.checkKeys(rows)
	}
	return rows, err
}

// read returns the selected rows that satisfy condition. tail is the SQL after the WHERE clause.
func (t *Table) read(ctx context.Context, condition, tail string, args []any) ([]Row, error) {
	records, err := t.db.query(ctx, "SELECT "+t.selectList()+t.from(condition)+tail, args...)
	if err != nil {
		return nil, fmt.Errorf("reading table %s: %w", t.name, err)
	}

	var rows []Row
	for _, values := range records {
		rows = append(rows, t.newRow(values))
	}
	return rows, nil
}

func (t *Table) arguments(key Key) ([]any, error) {
	if len(key) != len(t.key) {
		return nil, fmt.Errorf("table %s: cannot resume: the row key in the checkpoint has %d values, "+
			"but the table's unique key has %d columns", t.name, len(key), len(t.key))
	}
	out := make([]any, len(key))
	for i, value := range key {
		var err error
		if out[i], err = t.db.argument(t.keyTypes[i], value); err != nil {
			return nil, fmt.Errorf("table %s: column %s: %w", t.name, t.keyNames[i], err)
		}
	}
	return out, nil
}

// Estimate returns the approximate number of rows, or 0 if it is unknown.
func (t *Table) Estimate(ctx context.Context) (uint64, error) {
	if t.condition != "" {
		return 0, nil // The server's statistics describe the whole table.
	}
	text, err := t.db.queryValue(ctx, t.db.rowEstimateQuery(), t.schema, t.name)
	if err != nil {
		return 0, fmt.Errorf("table %s: %w", t.name, err)
	}
	rows, _ := strconv.ParseUint(text, 10, 64) // A table without statistics reports -1 or NULL.
	return rows, nil
}

// IgnoresCase reports whether a requested column treats texts as equal that differ in case, and perhaps in accents.
func (t *Table) IgnoresCase(column int) bool { return t.ignoresCase[column] }

// Describe formats a key for messages, such as "id=5".
func (t *Table) Describe(key Key) string {
	var parts []string
	for i, value := range key {
		format := "%s=%s"
		if !isText(string(value)) {
			format = "%s=0x%X"
		}
		parts = append(parts, fmt.Sprintf(format, t.keyNames[i], value))
	}
	return strings.Join(parts, " ")
}
