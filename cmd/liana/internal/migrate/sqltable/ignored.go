package sqltable

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// maxIgnoredChars is the number of characters that are read from each value of an ignored column.
const maxIgnoredChars = 64

// ErrColumnsHidden means that the account may read only some columns of a table.
var ErrColumnsHidden = errors.New("the account may not read all columns")

// IgnoredColumn is a column of a table that is not in Selection.Columns. Its values are read as text,
// and long values are truncated.
type IgnoredColumn struct {
	Name string
	// StartsKey is true for the first column of the table's key, and IsKey if the key has no other column.
	StartsKey, IsKey bool
	// InWhere is true if Selection.Where refers to the column.
	InWhere bool

	dialect dialect
	sqlType string
}

// IgnoredColumns returns the columns that are not in Selection.Columns.
func (t *Table) IgnoredColumns(ctx context.Context) ([]IgnoredColumn, error) {
	rows, err := t.db.db.QueryContext(ctx, "SELECT * FROM "+t.qualifiedName()+" WHERE 1 = 0")
	if t.db.isDenied(err) {
		return nil, fmt.Errorf("table %s: %w", t.name, ErrColumnsHidden)
	}
	if err != nil {
		return nil, fmt.Errorf("listing the columns of table %s: %w", t.name, err)
	}
	defer rows.Close()

	all, err := rows.ColumnTypes()
	if err != nil {
		return nil, fmt.Errorf("listing the columns of table %s: %w", t.name, err)
	}

	var columns []IgnoredColumn
	for _, column := range all {
		quoted := t.db.quote(column.Name())
		isColumn := func(name string) bool { return strings.EqualFold(name, quoted) }
		if slices.ContainsFunc(t.names, isColumn) {
			continue
		}

		columns = append(columns, IgnoredColumn{
			Name:      column.Name(),
			StartsKey: isColumn(t.key[0]),
			IsKey:     isColumn(t.key[0]) && len(t.key) == 1,
			InWhere:   t.mentions(column.Name()),
			dialect:   t.db.dialect,
			sqlType:   column.DatabaseTypeName(),
		})
	}
	return columns, nil
}

// conditionToken matches a string, a comment or a name in an SQL condition.
var conditionToken = regexp.MustCompile(`'[^']*'|--.*|/\*(?s:.*?)\*/|"[^"]*"|` + "`[^`]*`" + `|[\pL\pN_$]+`)

// mentions reports whether Selection.Where refers to a column. In MySQL, "cancel" is a string and not a name.
func (t *Table) mentions(column string) bool {
	return slices.ContainsFunc(conditionToken.FindAllString(t.condition, -1), func(token string) bool {
		return strings.EqualFold(token, column) || strings.EqualFold(token, t.db.quote(column))
	})
}

var (
	plainName   = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)
	integerType = regexp.MustCompile(`^(UNSIGNED )?(TINY|SMALL|MEDIUM|BIG)?INT\d?$`)
)

// Condition returns an SQL condition for the rows that have a value in the column. A nil value is NULL.
func (c IgnoredColumn) Condition(value []byte) string {
	name := c.Name
	if !plainName.MatchString(name) {
		name = c.dialect.quote(name)
	}
	if value == nil {
		return name + " IS NULL"
	}
	return name + " = " + c.dialect.literal(c.sqlType, string(value))
}

func (t *Table) ignoredExpressions(columns []IgnoredColumn) []string {
	var expressions []string
	for _, column := range columns {
		text := t.db.toText(t.db.quote(column.Name), column.sqlType)
		expressions = append(expressions, fmt.Sprintf("LEFT(%s, %d)", text, maxIgnoredChars))
	}
	return expressions
}

// ReadEnds returns the first n and the last n rows of the table in key order, with the values of the columns in
// Row.Watched. It includes the rows that Selection.Where excludes, so a condition that few rows satisfy cannot cause
// a scan of the whole table.
func (t *Table) ReadEnds(ctx context.Context, columns []IgnoredColumn, n int) ([]Row, error) {
	expressions := slices.Concat(t.key, t.expressions, t.ignoredExpressions(columns), []string{t.isSelected()})
	list := strings.Join(expressions, ", ")

	read := func(direction string) (rows []Row, err error) {
		var order []string
		for i := range t.key { // In PostgreSQL, an expression of the list could have the name of a key column.
			order = append(order, fmt.Sprint(i+1, direction))
		}
		statement := fmt.Sprintf("SELECT %s FROM %s ORDER BY %s LIMIT %d",
			list, t.qualifiedName(), strings.Join(order, ", "), n)

		each := func(values [][]byte) error { rows = append(rows, t.newMarkedRow(values)); return nil }
		if err := t.db.query(ctx, func() { rows = nil }, each, statement); err != nil {
			return nil, fmt.Errorf("reading table %s: %w", t.name, err)
		}
		return rows, nil
	}

	first, err := read(" ASC")
	if err != nil {
		return nil, err
	}
	if len(first) < n {
		return first, nil
	}

	last, err := read(" DESC")
	if err != nil {
		return nil, err
	}
	overlap := slices.IndexFunc(last, func(row Row) bool {
		return slices.EqualFunc(row.Key, first[n-1].Key, bytes.Equal)
	})
	if overlap >= 0 {
		last = last[:overlap]
	}

	slices.Reverse(last)
	return append(first, last...), nil
}

// Watch makes all later reads return the values of the columns in Row.Watched.
func (t *Table) Watch(columns []IgnoredColumn) { t.watched = t.ignoredExpressions(columns) }
