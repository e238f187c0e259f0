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

// maxOtherChars is the number of characters that are read from each value of an OtherColumn.
const maxOtherChars = 64

// ErrColumnsHidden means that the account may read only some columns of a table.
var ErrColumnsHidden = errors.New("the account may not read all columns")

// OtherColumn is a column of a table that is not in Selection.Columns. Its values are read as text,
// and long values are truncated.
type OtherColumn struct {
	Name string
	// IsKey is true if the column alone is the table's key.
	IsKey bool
	// InWhere is true if Selection.Where refers to the column.
	InWhere bool

	sqlType string
}

// OtherColumns returns the columns that are not in Selection.Columns.
func (t *Table) OtherColumns(ctx context.Context) ([]OtherColumn, error) {
	all, err := t.columnTypes(ctx, "*")
	if t.db.isDenied(err) {
		return nil, fmt.Errorf("table %s: %w", t.name, ErrColumnsHidden)
	}
	if err != nil {
		return nil, fmt.Errorf("listing the columns of table %s: %w", t.name, err)
	}

	var columns []OtherColumn
	for _, column := range all {
		quoted := t.db.quote(column.Name())
		isColumn := func(name string) bool { return strings.EqualFold(name, quoted) }
		if slices.ContainsFunc(t.names, isColumn) {
			continue
		}

		inWhere, _ := t.mentions(column.Name())
		columns = append(columns, OtherColumn{
			Name:    column.Name(),
			IsKey:   isColumn(t.key[0]) && len(t.key) == 1,
			InWhere: inWhere,
			sqlType: column.DatabaseTypeName(),
		})
	}
	return columns, nil
}

// conditionToken matches a string, a comment or a name in an SQL condition, and any = or IN that follows it.
var conditionToken = regexp.MustCompile(
	`('[^']*'|--.*|/\*(?s:.*?)\*/|"[^"]*"|` + "`[^`]*`" + `|[\pL\pN_$]+)(\s*=|\s+(?i:IN)\b)?`)

// mentions reports whether Selection.Where refers to a column, and whether it compares the column with given values,
// as in kind = 1. In MySQL, "cancel" is a string and not a name.
func (t *Table) mentions(column string) (found, byValue bool) {
	for _, match := range conditionToken.FindAllStringSubmatch(t.condition, -1) {
		if strings.EqualFold(match[1], column) || strings.EqualFold(match[1], t.db.quote(column)) {
			found = true
			byValue = byValue || match[2] != ""
		}
	}
	return found, byValue
}

// IsUniqueBy reports whether the table has a unique key that consists of requested columns with the given indexes,
// and of columns that Selection.Where compares with given values. Rows that agree in the former are then different
// kinds of things. A key with any other column, such as a time or a version, allows several versions of one thing.
func (t *Table) IsUniqueBy(ctx context.Context, columns []int) (bool, error) {
	records, err := t.uniqueKeys(ctx)
	if err != nil {
		return false, fmt.Errorf("listing the keys of table %s: %w", t.name, err)
	}

	// Each map is indexed by the name of a key. A key without a requested column, such as a row number, says nothing.
	hasRequested, hasOther := make(map[string]bool), make(map[string]bool)
	for _, values := range records {
		key, name := string(values[0]), string(values[1])
		if slices.ContainsFunc(columns, func(i int) bool { return strings.EqualFold(t.columns[i].Name, name) }) {
			hasRequested[key] = true
		} else if _, byValue := t.mentions(name); !byValue {
			hasOther[key] = true
		}
	}

	for key := range hasRequested { // any order: one such key suffices
		if !hasOther[key] {
			return true, nil
		}
	}
	return false, nil
}

// ReadEnds returns the first n and the last n rows of the table in key order, with the values of the columns in
// Row.Others. It includes the rows that Selection.Where excludes, so a condition that few rows satisfy cannot cause
// a scan of the whole table.
func (t *Table) ReadEnds(ctx context.Context, columns []OtherColumn, n int) ([]Row, error) {
	list := t.selectList()
	for _, column := range columns {
		list += fmt.Sprintf(", LEFT(%s, %d)", t.db.toText(t.db.quote(column.Name), column.sqlType), maxOtherChars)
	}
	list += ", " + t.isSelected()

	read := func(direction string) (rows []Row, err error) {
		var order []string
		for i := range t.key { // In PostgreSQL, an expression of the list could have the name of a key column.
			order = append(order, fmt.Sprint(i+1, direction))
		}
		statement := fmt.Sprintf("SELECT %s FROM %s ORDER BY %s LIMIT %d",
			list, t.qualifiedName(), strings.Join(order, ", "), n)

		records, err := t.db.query(ctx, statement)
		if err != nil {
			return nil, fmt.Errorf("reading table %s: %w", t.name, err)
		}

		for _, values := range records {
			rows = append(rows, t.newMarkedRow(values))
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
