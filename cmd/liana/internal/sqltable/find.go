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

// Find returns the rows in which the given columns (by their places) have one of the given
// combinations of values.
func (t *Table) Find(ctx context.Context, columns []int, values [][]uint64) ([]Row, error) {
	var ways []string
	var args []any
	for _, combination := range values {
		var terms []string
		var these []any
		for i, column := range columns {
			arg, holds, err := t.number(column, combination[i])
			if err != nil {
				return nil, err
			}
			if !holds {
				break
			}
			these = append(these, arg)
			terms = append(terms, t.names[column]+" = "+t.db.parameter(len(args)+len(these)))
		}
		if len(terms) == len(columns) {
			ways, args = append(ways, "("+strings.Join(terms, " AND ")+")"), append(args, these...)
		}
	}
	if len(ways) == 0 {
		return nil, nil
	}
	return t.read(ctx, " WHERE "+strings.Join(ways, " OR ")+" ORDER BY "+strings.Join(t.key, ", "), args)
}

// Count returns how many different values a column has in the rows where another one has a
// value.
func (t *Table) Count(ctx context.Context, different, where int, value uint64) (uint64, error) {
	arg, holds, err := t.number(where, value)
	if err != nil || !holds {
		return 0, err
	}
	text, err := t.db.text(ctx, fmt.Sprintf("SELECT COUNT(DISTINCT %s) FROM %s WHERE %s = %s",
		t.names[different], t.from(), t.names[where], t.db.parameter(1)), arg)
	if err != nil {
		return 0, fmt.Errorf("counting in table %s: %w", t.name, err)
	}
	return strconv.ParseUint(text, 10, 64)
}

// Distinct returns up to limit of the values that Count counts, as text.
func (t *Table) Distinct(ctx context.Context, different, where int, value uint64, limit int) ([]string, error) {
	arg, holds, err := t.number(where, value)
	if err != nil || !holds {
		return nil, err
	}
	var values []string
	each := func(row []sql.RawBytes) error { values = append(values, string(row[0])); return nil }
	statement := fmt.Sprintf("SELECT DISTINCT %[1]s FROM %[2]s WHERE %[3]s = %[4]s AND %[1]s IS NOT NULL LIMIT %[5]d",
		t.names[different], t.from(), t.names[where], t.db.parameter(1), limit)
	if err := t.db.query(ctx, func() { values = nil }, each, statement, arg); err != nil {
		return nil, fmt.Errorf("reading table %s: %w", t.name, err)
	}
	return values, nil
}

// number is an argument to compare a column with, or false where the column cannot hold the
// value. A column whose type does not compare exactly is an error: rows that cannot be asked
// for may be there.
func (t *Table) number(column int, value uint64) (arg any, holds bool, err error) {
	arg, err = t.db.argument(t.kinds[column], strconv.AppendUint(nil, value, 10))
	if errors.Is(err, errNoKeyType) {
		return nil, false, fmt.Errorf("table %s: rows cannot be looked up by column %s: its type %s does not compare exactly", t.name, t.names[column], t.kinds[column])
	}
	return arg, err == nil, nil
}

// Sample returns some rows that follow each other, from a random place on.
func (t *Table) Sample(ctx context.Context, limit int) ([]Row, error) {
	start, err := t.randomStart(ctx)
	if err != nil || start == nil {
		return t.Page(ctx, nil, limit)
	}
	return t.read(ctx, fmt.Sprintf(" WHERE %s >= %s ORDER BY %s LIMIT %d",
		t.key[0], t.db.parameter(1), strings.Join(t.key, ", "), limit), []any{start})
}

// randomStart draws a value of the first column of the key: a number between the least and
// the greatest, or a UUID, which is a place among texts too. nil: the type has none.
func (t *Table) randomStart(ctx context.Context) (any, error) {
	kind := strings.ToLower(t.keyKinds[0])
	switch {
	case strings.Contains(kind, "char"), kind == "text", kind == "uuid":
		a, b := rand.Uint64(), rand.Uint64()
		return fmt.Sprintf("%08x-%04x-%04x-%04x-%012x", uint32(a), uint16(a>>32), uint16(a>>48), uint16(b), b>>16), nil
	case !strings.Contains(kind, "int") && kind != "numeric":
		return nil, nil
	}
	var ends [2]float64
	for i, order := range []string{"", " DESC"} {
		text, err := t.db.text(ctx, "SELECT "+t.key[0]+" FROM "+t.from()+" ORDER BY "+t.key[0]+order+" LIMIT 1")
		if err != nil {
			return nil, err
		}
		if ends[i], err = strconv.ParseFloat(text, 64); err != nil {
			return nil, nil // an empty table
		}
	}
	return t.db.argument(t.keyKinds[0], strconv.AppendFloat(nil, math.Floor(ends[0]+rand.Float64()*(ends[1]-ends[0])), 'f', 0, 64))
}
