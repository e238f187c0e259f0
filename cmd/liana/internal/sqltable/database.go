// Package sqltable reads tables of MySQL, MariaDB and PostgreSQL servers that are in use:
// page by page in the order of a unique key, each page a short query of its own.
package sqltable

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/retry"
)

const (
	// How long a page may take: a query that takes longer hurts the server.
	queryTimeout = time.Minute
	// How long a server may be away before reading is given up.
	retryTimeout = 2 * time.Minute
)

// Database is a connection to a database of a server. It survives restarts of the server.
type Database struct {
	db *sql.DB
	dialect
	// Says what happens to the connection, for people.
	logf func(format string, args ...any)
}

// dialect is in what the servers differ.
type dialect interface {
	// quote makes a name of a part of a statement.
	quote(name string) string
	// placeholder is the place of the n-th argument, from 1.
	placeholder(n int) string
	// keyAfter is the condition that the key lies above the values, and its arguments.
	keyAfter(key []string, values []any) (condition string, args []any)
	// toMicros turns a column of dates into microseconds since 1970 in UTC; NULL or 0 is
	// a time that cannot be told. zoneless says that the column does not know its time
	// zone. Other columns stay as they are.
	toMicros(column, sqlType string) (expression string, zoneless bool)
	// argument is a value of a key column, as it was read, in a form that compares exactly.
	argument(sqlType string, value []byte) (any, error)
	// uniqueKeysQuery yields rows of index, column, type and whether the column may be NULL, of
	// all unique indexes of a table, the primary key first.
	uniqueKeysQuery() string
	// rowEstimateQuery yields about how many rows a table has.
	rowEstimateQuery() string
	// isTransient says whether an error passes by itself.
	isTransient(err error) bool
	// timeZoneQuery yields the time zone of the session in words.
	timeZoneQuery() string
}

// Open opens the database that a URL names, such as mysql://app@db.example:3306/shop or
// postgres://app@db.example/shop?sslmode=verify-full. The password is apart, so that no
// URL on a command line has one. timeZone is that of columns without one; empty: the server's.
func Open(ctx context.Context, address *url.URL, password, timeZone string, logf func(string, ...any)) (*Database, error) {
	d := &Database{logf: logf}
	var err error
	switch address.Scheme {
	case "mysql":
		d.dialect = mysqlDialect{}
		d.db, err = openMySQL(address, password, timeZone)
	case "postgres", "postgresql":
		d.dialect = postgresDialect{}
		d.db, err = openPostgres(address, password, timeZone)
	default:
		return nil, fmt.Errorf("want a URL that begins with mysql:// or postgres://, got %q", address.Scheme+"://")
	}
	if err != nil {
		return nil, err
	}
	d.db.SetMaxOpenConns(2)
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	if err := d.db.PingContext(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("connecting to %s: %w", address.Host, err), d.db.Close())
	}
	return d, nil
}

// Zone tells the time zone in which dates without one are read.
func (d *Database) Zone(ctx context.Context) (string, error) {
	return d.queryValue(ctx, d.timeZoneQuery())
}

// queryValue is the answer of a statement with one row of one column.
func (d *Database) queryValue(ctx context.Context, statement string, args ...any) (text string, err error) {
	each := func(values []sql.RawBytes) error { text = string(values[0]); return nil }
	err = d.query(ctx, func() { text = "" }, each, statement, args...)
	return text, err
}

// Close ends all connections.
func (d *Database) Close() error { return d.db.Close() }

// query runs a statement and hands each row to each, whose values are valid until it
// returns. While the server is away it tries again, from the first row on: begin is
// called before each attempt.
func (d *Database) query(ctx context.Context, reset func(), each func([]sql.RawBytes) error, statement string, args ...any) error {
	policy := retry.Policy{Retryable: d.isTransient, Timeout: retryTimeout, OnFirstRetry: func(err error) {
		d.logf("the database is unavailable (%v); retrying for up to %s", err, retryTimeout)
	}}
	return policy.Do(ctx, func() error {
		reset()
		return d.queryOnce(ctx, each, statement, args...)
	})
}

func (d *Database) queryOnce(ctx context.Context, each func([]sql.RawBytes) error, statement string, args ...any) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	rows, err := d.db.QueryContext(ctx, statement, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return err
	}
	values := make([]sql.RawBytes, len(columns))
	dest := make([]any, len(columns))
	for i := range values {
		dest[i] = &values[i]
	}
	for rows.Next() {
		if err := rows.Scan(dest...); err != nil {
			return err
		}
		if err := each(values); err != nil {
			return err
		}
	}
	return rows.Err()
}
