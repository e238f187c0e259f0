// Package sqltable reads tables from live MySQL, MariaDB and PostgreSQL servers. A [Set] reads the
// shards of a table as one, and a [Writer] changes their rows in MySQL.
//
// It uses keyset pagination on the primary key, another unique NOT NULL key, or columns that the
// caller names. Each page is a separate query, so no locks or transactions are held, and a server
// restart repeats only one page.
//
// A new row is missed if the scan has already passed its key; "liana migrate verify" finds such rows.
//
// Rows hold values as a file would. A date without a zone is text that the caller converts, and an ID that is stored
// as a binary UUID is the text of that UUID, in rows and in filters alike.
package sqltable

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"net/url"
	"strconv"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

const (
	// queryTimeout stops a query that would put too much load on the server.
	queryTimeout = time.Minute
	// retryTimeout limits how long an unavailable server is retried.
	retryTimeout = 2 * time.Minute
	// offsetLayout formats an offset from UTC.
	offsetLayout = "-07:00"
)

// Database is a connection pool that retries queries across server restarts.
type Database struct {
	// Address is "host:port/database".
	Address string
	// Offset is the offset from UTC that the sessions of MySQL were given, such as "+08:00", or "". The text of a
	// TIMESTAMP in a Key depends on it.
	Offset string

	db *sql.DB
	dialect
	// zone is the argument of Open.
	zone *time.Location
	// convertsText is true if PostgreSQL stores text in another encoding than UTF-8.
	convertsText bool
	// logf receives notices for the user, such as retries.
	logf func(format string, args ...any)
}

// dialect hides the differences between MySQL and PostgreSQL.
type dialect interface {
	// quote quotes an identifier.
	quote(name string) string
	// placeholder returns the placeholder for argument n, starting at 1.
	placeholder(n int) string
	// keyAfter returns the condition "key > values" and its arguments.
	keyAfter(key []string, values []any) (condition string, args []any)
	// selectValue returns the expression that reads a column. It makes a date ISO 8601 text, which has an offset
	// unless zoneless reports that the column type has no time zone.
	selectValue(column, sqlType string) (expression string, zoneless bool)
	// toText returns an expression that converts a column of any type to text.
	toText(column, sqlType string) string
	// argument converts a value that was read as text to a query argument that equals the stored
	// value exactly.
	argument(sqlType string, value []byte) (any, error)
	// lookupArgument converts arbitrary text to a query argument for an equality test on a column of
	// type sqlType. It fails if such a column cannot hold the value.
	lookupArgument(sqlType, value string) (any, error)
	// bytewise wraps a column in an SQL expression so that comparisons distinguish case, accents and
	// trailing spaces.
	bytewise(column, sqlType string) string
	// uniqueKeysQuery selects (index, column, type, nullable) for the unique indexes of a table,
	// starting with the primary key.
	uniqueKeysQuery() string
	// columnsQuery selects (name, type, collation, ignores case) for the columns of a table. Its arguments are the
	// schema and the name.
	columnsQuery() string
	// currentSchema returns an expression for the default schema.
	currentSchema() string
	// locationQuery selects (server, schema, is foreign, is parent) for a table. server is a text that identifies the
	// server and the database at any address. The arguments are the schema, which is NULL for the default, and the
	// name.
	locationQuery() string
	// rowEstimateQuery selects the approximate number of rows in a table.
	rowEstimateQuery() string
	// isTransient reports whether a failed query should be retried.
	isTransient(err error) bool
	// isDenied reports whether a query failed because the account lacks a privilege.
	isDenied(err error) bool
	// timeZoneQuery selects a description of the session's time zone.
	timeZoneQuery() string
}

// Open connects to a URL such as mysql://app@db.example:3306/shop or
// postgres://app@db.example/shop?sslmode=verify-full. zone applies to the dates and to NOW() in a condition or a
// view. If it is nil, the server's zone does. The name of a fixed zone must be its offset, as in +08:00.
func Open(
	ctx context.Context, address *url.URL, password string, zone *time.Location, logf func(string, ...any),
) (*Database, error) {
	d := &Database{Address: address.Host + address.Path, zone: zone, logf: logf}
	var err error
	switch address.Scheme {
	case "mysql":
		d.dialect = mysqlDialect{}
		if zone != nil {
			d.Offset = time.Now().In(zone).Format(offsetLayout)
		}
		d.db, err = openMySQL(address, password, d.Offset)
	case "postgres", "postgresql":
		d.dialect = postgresDialect{}
		d.db, err = openPostgres(address, password)
	default:
		return nil, fmt.Errorf("want a URL that begins with mysql:// or postgres://, got %q", address.Scheme+"://")
	}
	if err != nil {
		return nil, err
	}
	d.db.SetMaxOpenConns(2)

	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	if err := d.checkSession(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("connecting to %s: %w", address.Host, err), d.db.Close())
	}
	return d, nil
}

// Zone describes the time zone of the session.
func (d *Database) Zone(ctx context.Context) (string, error) {
	return d.queryValue(ctx, d.timeZoneQuery())
}

// queryValue runs a statement that returns a single value. The value is "" if there is no row.
func (d *Database) queryValue(ctx context.Context, statement string, args ...any) (string, error) {
	records, err := d.query(ctx, statement, args...)
	if len(records) == 0 {
		return "", err
	}
	return string(records[0][0]), nil
}

// Close closes all connections.
func (d *Database) Close() error { return d.db.Close() }

// record holds the values of one row of a result. A value is nil if and only if it is NULL.
type record = [][]byte

// query is like queryAll, but it retries while the server is unavailable.
func (d *Database) query(ctx context.Context, statement string, args ...any) (records []record, _ error) {
	err := d.withRetry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		return d.inSession(ctx, func(ctx context.Context, q querier) (err error) {
			records, err = scanAll(ctx, q, statement, args...)
			return err
		})
	})
	return records, err
}

func (d *Database) withRetry(ctx context.Context, do func() error) error {
	policy := cli.RetryPolicy{
		Retryable: d.isTransient,
		Timeout:   retryTimeout,
		OnFirstRetry: func(err error) {
			d.logf("the database is unavailable (%v); retrying for up to %s", err, retryTimeout)
		},
	}
	return policy.Do(ctx, do)
}

// queryAll runs a statement, and returns all of its rows or an error.
func queryAll(ctx context.Context, q querier, statement string, args ...any) ([]record, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return scanAll(ctx, q, statement, args...)
}

// scanAll is like queryAll, but has no time limit of its own.
func scanAll(ctx context.Context, q querier, statement string, args ...any) (records []record, _ error) {
	rows, err := q.QueryContext(ctx, statement, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	columns, err := rows.ColumnTypes()
	if err != nil {
		return nil, err
	}
	dest := make([]any, len(columns))
	scanned := make([]textValue, len(columns))
	for i, column := range columns {
		scanned[i].isFloat32 = column.DatabaseTypeName() == "FLOAT4"
		dest[i] = &scanned[i]
	}

	for rows.Next() {
		if err := rows.Scan(dest...); err != nil {
			return nil, err
		}

		values := make([][]byte, len(columns))
		for i := range values {
			values[i] = scanned[i].text
		}
		records = append(records, values)
	}
	if err := rows.Err(); err != nil {
		return nil, err
	}
	return records, nil
}

// textValue scans any value as text, and NULL as nil.
type textValue struct {
	text []byte
	// isFloat32 is true for PostgreSQL's REAL, which the driver returns as a float64.
	isFloat32 bool
}

// Scan implements sql.Scanner. Package sql would format a large float, such as a Unix time, with an
// exponent. Scan does so only from the magnitude at which the float may be a rounded integer.
func (v *textValue) Scan(src any) error {
	exactBelow := float64(1 << 53)
	if v.isFloat32 {
		exactBelow = 1 << 24
	}
	if f, ok := src.(float64); ok && math.Abs(f) < exactBelow {
		v.text = strconv.AppendFloat(nil, f, 'f', -1, 64)
		return nil
	}
	if t, ok := src.(time.Time); ok { // The driver returns it in the zone of this machine.
		src = t.UTC()
	}

	var text sql.Null[[]byte]
	err := text.Scan(src)
	v.text = text.V
	return err
}
