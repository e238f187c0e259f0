package sqltable

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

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

// findKey selects the key to paginate by: the first unique key whose columns are NOT NULL and
// support exact comparison. With any other key, pagination could skip rows.
func (t *Table) findKey(ctx context.Context) error {
	type part struct{ name, kind string }
	keys := make(map[string][]part)
	var order []string
	unusable := make(map[string]bool)

	reset := func() { clear(keys); clear(unusable); order = nil }
	each := func(v [][]byte) error {
		index := string(v[0])
		if _, known := keys[index]; !known {
			order = append(order, index)
		}
		keys[index] = append(keys[index], part{string(v[1]), string(v[2])})

		_, err := t.db.argument(string(v[2]), []byte("1"))
		nullable := string(v[3]) == "1" || string(v[3]) == "true"
		if nullable || len(v[1]) == 0 || errors.Is(err, errInexactType) {
			unusable[index] = true
		}
		return nil
	}
	if err := t.db.query(ctx, reset, each, t.db.uniqueKeysQuery(), t.schema, t.name); err != nil {
		return err
	}

	for _, index := range order {
		if unusable[index] {
			continue
		}
		for _, p := range keys[index] {
			t.key = append(t.key, t.db.quote(p.name))
			t.keyNames = append(t.keyNames, p.name)
			t.keyTypes = append(t.keyTypes, p.kind)
		}
		return nil
	}
	return errors.New("pagination needs a primary key, or a unique key whose columns are all NOT NULL, " +
		"but there is no usable one; for a view or a parent table, " +
		"name the columns that identify a row in key_columns (--key-columns for a sync)")
}

// HasUniqueKey reports whether the table's key is the given column alone, and a constraint guarantees
// that it is unique.
func (t *Table) HasUniqueKey(column string) bool {
	return !t.uncheckedKey && slices.Equal(t.keyNames, []string{column})
}

// checkKeys returns an error if a row has a NULL in its key, or the same key as the previous row.
func (t *Table) checkKeys(rows []Row) error {
	for i, row := range rows {
		if at := slices.IndexFunc(row.Key, func(value []byte) bool { return value == nil }); at >= 0 {
			return fmt.Errorf("table %s: key columns: column %s is NULL in some rows; choose other columns",
				t.name, t.keyNames[at])
		}
		if i > 0 && slices.EqualFunc(row.Key, rows[i-1].Key, bytes.Equal) {
			return t.duplicateKeyError(row.Key)
		}
	}
	return nil
}

// checkPageBoundary returns an error if a page that starts after key would skip rows. The condition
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

	rows, err := t.read(ctx, strings.Join(alternatives, " OR "), " LIMIT 2", args)
	if err == nil {
		err = t.checkKeys(rows)
	}
	if err == nil && len(rows) > 1 { // The keys differ as text, but are equal in the server's collation.
		err = t.duplicateKeyError(rows[0].Key)
	}
	return err
}

func (t *Table) duplicateKeyError(key Key) error {
	return fmt.Errorf("table %s: key columns: several rows have %s; name columns that together are unique",
		t.name, t.Describe(key))
}
