package sqltable

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// Filter selects the rows that have all of the given values. Its keys are column indexes.
type Filter map[int]string

// Count returns the number of distinct values of a column in the rows that match filter.
func (t *Table) Count(ctx context.Context, column int, filter Filter) (uint64, error) {
	where, args, err := t.whereOne(ctx, filter)
	if err != nil {
		return 0, err
	}
	if where == "" {
		return 0, nil
	}

	text, err := t.db.queryValue(ctx, fmt.Sprintf("SELECT COUNT(DISTINCT %s)%s",
		t.db.bytewise(t.names[column], t.types[column]), t.from(where)), args...)
	if err != nil {
		return 0, fmt.Errorf("counting rows in table %s: %w", t.name, err)
	}
	return strconv.ParseUint(text, 10, 64)
}

// Distinct is like Count, but returns the distinct values themselves, as text. limit caps their number.
func (t *Table) Distinct(ctx context.Context, column int, filter Filter, limit int) ([]string, error) {
	where, args, err := t.whereOne(ctx, filter)
	if err != nil {
		return nil, err
	}
	if where == "" {
		return nil, nil
	}

	statement := fmt.Sprintf("SELECT DISTINCT %s%s AND %s IS NOT NULL LIMIT %d",
		t.db.bytewise(t.names[column], t.types[column]), t.from(where), t.names[column], limit)
	records, err := t.db.query(ctx, statement, args...)
	if err != nil {
		return nil, fmt.Errorf("reading table %s: %w", t.name, err)
	}

	var values []string
	for _, r := range records {
		values = append(values, string(t.ids[column].decode(r[0])))
	}
	return values, nil
}

// whereOne is like where for a statement that has a single filter.
func (t *Table) whereOne(ctx context.Context, filter Filter) (condition string, args []any, _ error) {
	filters, err := t.holdable(ctx, filter)
	if err != nil {
		return "", nil, err
	}
	return t.where(nil, filters...)
}

// where returns an SQL condition for the rows that match any of the filters, or "" if no row can
// match. It appends the condition's arguments to args.
func (t *Table) where(args []any, filters ...Filter) (condition string, _ []any, _ error) {
	var alternatives []string
nextFilter:
	for _, filter := range filters {
		var terms []string
		extended := args
		for _, column := range slices.Sorted(maps.Keys(filter)) {
			values, err := t.lookupArguments(column, filter[column])
			if err != nil {
				return "", nil, err
			}
			if len(values) == 0 {
				continue nextFilter // The column cannot hold this value.
			}

			// Compare the column twice: the plain comparison can use an index, and the bytewise one is exact.
			name := t.names[column]
			var operands []string
			operands, extended = t.bindValues(column, values, extended)
			terms = append(terms, equalsAny(name, operands))

			if exact := t.db.bytewise(name, t.types[column]); exact != name {
				var placeholders []string
				for _, value := range values {
					extended = append(extended, value)
					placeholders = append(placeholders, t.db.placeholder(len(extended)))
				}
				terms = append(terms, equalsAny(exact, placeholders))
			}
		}

		alternatives = append(alternatives, strings.Join(terms, " AND "))
		args = extended
	}
	return strings.Join(alternatives, " OR "), args, nil
}

// equalsAny returns the condition that operand equals one of the values. It avoids a list of one value, because
// MySQL spends most of the time of a lookup on parsing and planning it.
func equalsAny(operand string, values []string) string {
	if len(values) == 1 {
		return operand + " = " + values[0]
	}
	return operand + " IN (" + strings.Join(values, ", ") + ")"
}

// encodings returns the forms in which a column may store a Filter's value.
func (t *Table) encodings(column int, value string) (stored []string) {
	texts := []string{value}
	if encodings := t.columns[column].Encodings; encodings != nil {
		texts = encodings(value)
	}
	for _, text := range texts {
		stored = append(stored, t.ids[column].encode(text)...)
	}
	return stored
}

// lookupArguments returns a query argument for each encoding of a value that a column can hold. It fails if the
// column's type cannot be compared exactly. A lookup on such a column could miss existing rows, and a repair would
// then delete their edges.
func (t *Table) lookupArguments(column int, value string) (args []any, _ error) {
	for _, text := range t.encodings(column, value) {
		arg, err := t.db.lookupArgument(t.types[column], text)
		if errors.Is(err, errInexactType) {
			return nil, fmt.Errorf("table %s: rows cannot be looked up by column %s: "+
				"its type %s does not support exact equality comparisons", t.name, t.names[column], t.types[column])
		}
		if err == nil {
			args = append(args, arg)
		}
	}
	return args, nil
}

// Sample returns up to limit consecutive rows, starting at a random key.
func (t *Table) Sample(ctx context.Context, limit int) ([]Row, error) {
	start, err := t.randomStart(ctx)
	if err != nil || start == nil {
		return t.Page(ctx, nil, limit)
	}
	rows, err := t.read(ctx, t.key[0]+" >= "+t.db.placeholder(1), t.orderBy()+fmt.Sprintf(" LIMIT %d", limit),
		[]any{start})
	if err == nil && len(rows) == 0 { // The random key is greater than that of every selected row.
		return t.Page(ctx, nil, limit)
	}
	return rows, err
}

// randomStart returns a random value for the first key column: a number between its minimum and
// maximum, a UUID for text types, or bytes for binary types. It returns nil for other types.
func (t *Table) randomStart(ctx context.Context) (any, error) {
	sqlType := strings.ToLower(t.keyTypes[0])
	switch {
	case strings.Contains(sqlType, "char"), sqlType == "text", sqlType == "uuid":
		a, b := rand.Uint64(), rand.Uint64()
		return fmt.Sprintf("%08x-%04x-%04x-%04x-%012x", uint32(a), uint16(a>>32), uint16(a>>48), uint16(b), b>>16), nil
	case strings.Contains(sqlType, "binary"), sqlType == "bytea":
		return binary.BigEndian.AppendUint64(nil, rand.Uint64()), nil
	case !strings.Contains(sqlType, "int") && sqlType != "numeric":
		return nil, nil
	}

	var bounds [2]float64
	for i, order := range []string{"", " DESC"} {
		text, err := t.db.queryValue(ctx, "SELECT "+t.key[0]+t.from("")+" ORDER BY "+t.key[0]+order+" LIMIT 1")
		if err != nil {
			return nil, err
		}
		if bounds[i], err = strconv.ParseFloat(text, 64); err != nil {
			return nil, nil // The table is empty.
		}
	}

	return t.db.argument(t.keyTypes[0],
		strconv.AppendFloat(nil, math.Floor(bounds[0]+rand.Float64()*(bounds[1]-bounds[0])), 'f', 0, 64))
}
