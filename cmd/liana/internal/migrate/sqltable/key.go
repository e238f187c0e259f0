package sqltable

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// maxRepeats limits the rows with the same key that are compared at the end of a page.
const maxRepeats = 10_000

var errNoKey = errors.New("pagination needs a primary key, or a unique key whose columns are all NOT NULL, " +
	"but there is no usable one; for a table without a key, a view or a parent table, " +
	"name the columns that identify a row in key_columns (--key-columns for a sync)")

// chooseKey sets the key to paginate by. If names is empty, it uses one of the table's unique keys.
func (t *Table) chooseKey(ctx context.Context, names []string) (err error) {
	if len(names) == 0 {
		return t.findKey(ctx)
	}
	t.keyNames = names
	t.uncheckedKey = true
	if t.key, t.keyTypes, err = t.describeColumns(ctx, names); err != nil {
		return fmt.Errorf("key columns: %w", err)
	}
	for i, sqlType := range t.keyTypes {
		if _, err := t.db.argument(sqlType, []byte("1")); errors.Is(err, errInexactType) {
			return fmt.Errorf("key columns: column %s has type %s, which cannot be used for pagination; "+
				"use an integer, VARCHAR or UUID column",
				names[i], sqlType)
		}
	}
	return nil
}

// uniqueKeys returns the result of dialect.uniqueKeysQuery for the keys that hold for all rows.
func (t *Table) uniqueKeys(ctx context.Context) ([]record, error) {
	if t.isParent {
		return nil, nil
	}
	return t.db.query(ctx, t.db.uniqueKeysQuery(), t.schema, t.name)
}

// findKey selects the key to paginate by: the first unique key whose columns are NOT NULL and
// support exact comparison. With any other key, pagination could skip rows.
func (t *Table) findKey(ctx context.Context) error {
	records, err := t.uniqueKeys(ctx)
	if err != nil {
		return err
	}

	unusable := make(map[string]bool)
	for _, v := range records {
		_, err := t.db.argument(string(v[2]), []byte("1"))
		nullable := isTrue(v[3])
		if nullable || len(v[1]) == 0 || errors.Is(err, errInexactType) {
			unusable[string(v[0])] = true
		}
	}

	usable := slices.DeleteFunc(records, func(v record) bool { return unusable[string(v[0])] })
	for _, v := range usable {
		if index, name, sqlType := v[0], string(v[1]), string(v[2]); bytes.Equal(index, usable[0][0]) {
			t.key = append(t.key, t.db.quote(name))
			t.keyNames = append(t.keyNames, name)
			t.keyTypes = append(t.keyTypes, sqlType)
		}
	}
	if len(usable) > 0 {
		return nil
	}

	if !t.allowRepeats {
		return errNoKey
	}
	return t.useAllColumns(ctx)
}

// useAllColumns makes the requested columns the key of a join table, such as one that JPA generates for a list. It
// refuses a table with other columns, because one of them may give the order in which the rows of an edge count.
func (t *Table) useAllColumns(ctx context.Context) error {
	if err := t.chooseKey(ctx, t.columnNames()); err != nil {
		return errors.Join(errNoKey, err)
	}

	others, err := t.OtherColumns(ctx)
	if err != nil || len(others) > 0 {
		return errors.Join(errNoKey, err)
	}
	t.Keyless = true
	return nil
}

// keyExpressions returns the SELECT expressions of a Key.
func (t *Table) keyExpressions() []string {
	expressions := slices.Clone(t.key)
	for i, sqlType := range t.keyTypes {
		if t.db.dialect == (mysqlDialect{}) && isNumbered(sqlType) {
			expressions[i] += " + 0"
		}
	}
	return expressions
}

// KeyNames returns the names of the columns by which the table is paginated.
func (t *Table) KeyNames() []string { return t.keyNames }

// HasUniqueKey reports whether the table's key is the given column alone, and a constraint guarantees
// that it is unique.
func (t *Table) HasUniqueKey(column string) bool {
	return !t.uncheckedKey && slices.Equal(t.keyNames, []string{column})
}

// checkKeys returns an error if a row has a NULL in its key, or has the key of the previous row without repeating it.
func (t *Table) checkKeys(rows []Row) error {
	for i, row := range rows {
		if at := slices.IndexFunc(row.Key, func(value []byte) bool { return value == nil }); at >= 0 {
			return fmt.Errorf("table %s: key columns: column %s is NULL in some rows; correct or exclude "+
				"those rows, or choose other columns in key_columns (--key-columns for a sync)", t.name, t.keyNames[at])
		}
		if i > 0 && slices.EqualFunc(row.Key, rows[i-1].Key, bytes.Equal) && !t.isRepeat(row, rows[i-1]) {
			return t.duplicateKeyError(row.Key)
		}
	}
	return nil
}

// isRepeat reports whether a reader that gets one of two rows may miss the other.
func (t *Table) isRepeat(a, b Row) bool {
	return t.allowRepeats && slices.EqualFunc(a.Values, b.Values, bytes.Equal)
}

// checkPageBoundary returns an error if a page that starts after key would skip rows other than repeats. The condition
// "greater than key" omits other rows with an equal key, and rows for which the comparison reaches
// a NULL. Checking each boundary can use an index, unlike checking the whole table in advance.
func (t *Table) checkPageBoundary(ctx context.Context, key []any) error {
	var alternatives []string
	var args []any
	for equal := range len(key) + 1 {
		var terms []string
		for i := range equal {
			args = append(args, key[i])
			terms = append(terms, t.key[i]+" = "+t.db.placeholder(len(args)))
		}
		if equal < len(key) {
			terms = append(terms, t.key[equal]+" IS NULL")
		}
		alternatives = append(alternatives, strings.Join(terms, " AND "))
	}

	rows, err := t.read(ctx, strings.Join(alternatives, " OR "), fmt.Sprintf(" LIMIT %d", maxRepeats), args)
	if err != nil {
		return err
	}
	if err := t.checkKeys(rows); err != nil {
		return err
	}

	// Keys that differ as text may be equal in the server's collation.
	for i := 1; i < len(rows); i++ {
		if !t.isRepeat(rows[0], rows[i]) || len(rows) == maxRepeats {
			return t.duplicateKeyError(rows[0].Key)
		}
	}
	return nil
}

func (t *Table) duplicateKeyError(key Key) error {
	return fmt.Errorf("table %s: key columns: several rows have %s; name columns that together are unique",
		t.name, t.Describe(key))
}
