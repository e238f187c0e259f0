package sqltable

import (
	"context"
	"database/sql/driver"
	"fmt"
	"strings"
	"time"

	"github.com/lianadb/liana/kv/wait"
)

// MarkerColumn is the only column of a marker table, and its primary key.
const MarkerColumn = "liana_marker"

// WriteMarkers inserts rows into a marker table of each database. The name of the table may include a schema.
// values returns the rows for the database at an address.
func (s *Set) WriteMarkers(ctx context.Context, table string, values func(address string) []string) error {
	return s.eachDatabase(ctx, func(ctx context.Context, d *Database, _ []*Table) error {
		if err := d.insertMarkers(ctx, table, values(d.Address)); err != nil {
			return fmt.Errorf("writing to --marker-table: %w; run CREATE TABLE %s (%s VARCHAR(64) PRIMARY KEY), "+
				"and grant the account INSERT on it", err, table, MarkerColumn)
		}
		return nil
	})
}

func (d *Database) insertMarkers(ctx context.Context, table string, values []string) error {
	var name []string
	for part := range strings.SplitSeq(table, ".") {
		name = append(name, d.quote(part))
	}

	var rows []string
	var args []any
	for i, value := range values {
		rows = append(rows, "("+d.placeholder(i+1)+")")
		args = append(args, value)
	}

	tx, err := d.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()

	if d.dialect == (postgresDialect{}) { // Its sessions are read-only by default.
		if _, err := tx.ExecContext(ctx, "SET TRANSACTION READ WRITE"); err != nil {
			return err
		}
	}

	statement := fmt.Sprintf("INSERT INTO %s (%s) VALUES %s",
		strings.Join(name, "."), MarkerColumn, strings.Join(rows, ","))
	if _, err := tx.ExecContext(ctx, statement, args...); err != nil {
		return err
	}
	return tx.Commit()
}

// AwaitWriters waits until every transaction that has written to one of the tables has ended. Neither a paused
// application nor a revoked permission guarantees that. In MySQL, new writes to the tables wait meanwhile.
func (s *Set) AwaitWriters(ctx context.Context) error {
	return s.eachDatabase(ctx, func(ctx context.Context, d *Database, tables []*Table) error {
		var names []string
		for _, t := range tables {
			names = append(names, t.qualifiedName())
		}

		await := d.lockMySQLTables
		if d.dialect == (postgresDialect{}) {
			await = d.awaitPostgresWriters
		}
		if err := await(ctx, names); err != nil {
			return fmt.Errorf("waiting for the open transactions that have written to the tables: %w", err)
		}
		return nil
	})
}

// mysqlDatabaseAccessDenied is MySQL's error number for a missing privilege on a database.
const mysqlDatabaseAccessDenied = 1044

// CheckAwaitWriters returns an error if the account lacks a privilege for AwaitWriters. It blocks no writes.
func (s *Set) CheckAwaitWriters(ctx context.Context) error {
	return s.eachDatabase(ctx, func(ctx context.Context, d *Database, tables []*Table) error {
		if d.dialect != (mysqlDialect{}) {
			return nil
		}

		for i, t := range tables {
			if i > 0 && t.schema == tables[i-1].schema {
				continue
			}

			// The server checks the privilege before it notices that the table does not exist.
			err := d.lockMySQLTables(ctx, []string{d.quote(t.schema) + ".liana_absent_table"})
			if hasErrorNumber(err, mysqlDatabaseAccessDenied) {
				return d.errGrant("LOCK TABLES", t.schema, err)
			}
		}
		return nil
	})
}

// lockMySQLTables takes a read lock on the tables, and releases it at once.
func (d *Database) lockMySQLTables(ctx context.Context, names []string) error {
	conn, err := d.db.Conn(ctx)
	if err != nil {
		return err
	}
	// The connection must not return to the pool, because it may still hold the locks.
	defer conn.Raw(func(any) error { return driver.ErrBadConn })

	// A waiting lock blocks writers, so the server must give up even if it does not notice that the client has.
	timeout := queryTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(time.Until(deadline), 0)
	}

	for _, statement := range []string{
		fmt.Sprint("SET autocommit = 0, lock_wait_timeout = ", int(timeout.Seconds())+1),
		"LOCK TABLES " + strings.Join(names, " READ, ") + " READ",
		"UNLOCK TABLES",
	} {
		if _, err := conn.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// awaitPostgresWriters polls the locks that writers hold. Taking a lock would need a privilege to write.
func (d *Database) awaitPostgresWriters(ctx context.Context, names []string) error {
	const statement = `SELECT EXISTS (SELECT FROM pg_locks
		WHERE mode = 'RowExclusiveLock' AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
			AND ARRAY[relation::regclass, pg_partition_root(relation)] && $1::text[]::regclass[])`
	for {
		hasWriter, err := d.queryValue(ctx, statement, names)
		if err != nil {
			return err
		}
		if hasWriter == "false" {
			return nil
		}

		if err := wait.Sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}
