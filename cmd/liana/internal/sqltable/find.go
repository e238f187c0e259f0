package sqltable

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
)

// Find returns the rows that match any tuple in values. Each tuple has one value for each column
// index in columns.
func (t *Table) Find(ctx context.Context, columns []int, values [][]uint64) ([]Row, error) {
	var alternatives []string
	var args []any
	for _, combination := range values {
		var terms []string
		var termArgs []any
		for i, column := range columns {
			arg, inRange, err := t.integerArgument(column, combination[i])
			if err != nil {
				return nil, err
			}
			if !inRange {
				break
			}
			termArgs = append(termArgs, arg)
			terms = append(terms, t.names[column]+" = "+t.db.placeholder(len(args)+len(termArgs)))
		}
		if len(terms) == len(columns) {
			alternatives, args = append(alternatives, "("+strings.Join(terms, " AND ")+")"), append(args, termArgs...)
		}
	}
	if len(alternatives) == 0 {
		return nil, nil
	}
	return t.read(ctx, " WHERE "+strings.Join(alternatives, " OR ")+" ORDER BY "+strings.Join(t.key, ", "), args)
}

// Count runs SELECT COUNT(DISTINCT a) WHERE b = value. The parameters distinctColumn and where are
// the indexes of columns a and b.
func (t *Table) Count(ctx context.Context, distinctColumn, where int, value uint64) (uint64, error) {
	arg, inRange, err := t.integerArgument(where, value)
	if err != nil || !inRange {
		return 0, err
	}
	text, err := t.db.queryValue(ctx, fmt.Sprintf("SELECT COUNT(DISTINCT %s) FROM %s WHERE %s = %s",
		t.names[distinctColumn], t.qualifiedName(), t.names[where], t.db.placeholder(1)), arg)
	if err != nil {
		return 0, fmt.Errorf("counting rows in table %s: %w", t.name, err)
	}
	return strconv.ParseUint(text, 10, 64)
}

// Distinct is like Count, but returns up to limit of the distinct values themselves, as text.
func (t *Table) Distinct(ctx context.Context, distinctColumn, where int, value uint64, limit int) ([]string, error) {
	arg, inRange, err := t.integerArgument(where, value)
	if err != nil || !inRange {
		return nil, err
	}
	var values []string
	each := func(row []sql.RawBytes) error { values = append(values, string(row[0])); return nil }
	statement := fmt.Sprintf("SELECT DISTINCT %[1]s FROM %[2]s WHERE %[3]s = %[4]s AND %[1]s IS NOT NULL LIMIT %[5]d",
		t.names[distinctColumn], t.qualifiedName(), t.names[where], t.db.placeholder(1), limit)
	if err := t.db.query(ctx, func() { values = nil }, each, statement, arg); err != nil {
		return nil, fmt.Errorf("reading table %s: %w", t.name, err)
	}
	return values, nil
}

// integerArgument converts value for comparison with a column. inRange is false if the column
// cannot hold it. An inexact column type is an error, because a lookup could miss existing rows and
// a repair would then delete their edges.
func (t *Table) integerArgument(column int, value uint64) (arg any, inRange bool, err error) {
	arg, err = t.db.argument(t.types[column], strconv.AppendUint(nil, value, 10))
	if errors.Is(err, errInexactType) {
		return nil, false, fmt.Errorf("table %s: rows cannot be looked up by column %s: its type %s does not compare exactly",
			t.name, t.names[column], t.types[column])
	}
	return arg, err == nil, nil
}

// Sample returns up to limit consecutive rows, starting at a random key.
func (t *Table) Sample(ctx context.Context, limit int) ([]Row, error) {
	start, err := t.randomStart(ctx)
	if err != nil || start == nil {
		return t.Page(ctx, nil, limit)
	}
	return t.read(ctx, fmt.Sprintf(" WHERE %s >= %s ORDER BY %s LIMIT %d",
		t.key[0], t.db.placeholder(1), strings.Join(t.key, ", "), limit), []any{start})
}

// randomStart returns a random value for the first key column: a number between its minimum and
// maximum, or a UUID for text types. It returns nil for other types.
func (t *Table) randomStart(ctx context.Context) (any, error) {
	sqlType := strings.ToLower(t.keyTypes[0])
	switch {
	case strings.Contains(sqlType, "char"), sqlType == "text", sqlType == "uuid":
		a, b := rand.Uint64(), rand.Uint64()
		return fmt.Sprintf("%08x-%04x-%04x-%04x-%012x", uint32(a), uint16(a>>32), uint16(a>>48), uint16(b), b>>16), nil
	case !strings.Contains(sqlType, "int") && sqlType != "numeric":
		return nil, nil
	}
	var bounds [2]float64
	for i, order := range []string{"", " DESC"} {
		text, err := t.db.queryValue(ctx, "SELECT "+t.key[0]+" FROM "+t.qualifiedName()+" ORDER BY "+t.key[0]+order+" LIMIT 1")
		if err != nil {
			return nil, err
		}
		if bounds[i], err = strconv.ParseFloat(text, 64); err != nil {
			return nil, nil // The table is empty.
		}
	}
	return t.db.argument(t.keyTypes[0], strconv.AppendFloat(nil, math.Floor(bounds[0]+rand.Float64()*(bounds[1]-bounds[0])), 'f', 0, 64))
}
