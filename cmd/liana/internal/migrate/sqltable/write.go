package sqltable

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
)

// ErrLocked means that another Writer with the same name is open.
var ErrLocked = errors.New("another process writes to these tables")

// mysqlNoSuchTable is MySQL's error number for a missing table.
const mysqlNoSuchTable = 1146

// WriteOptions configure a Writer.
type WriteOptions struct {
	// ShardRule is an SQL expression of the ID column that computes the name of a row's table. It may be
	// empty if there is only one table.
	ShardRule string
	// Reject is called, possibly concurrently, for values that a table cannot hold. Write continues without them
	// if the result is nil.
	Reject func(error) error
}

// A Writer updates integer columns of a Set in MySQL or MariaDB. The first column of the Selection is an ID, which
// needs an index, but not a unique one. The Writer sets the other columns, and never inserts or deletes a row.
//
// The rows belong to an application, so a Writer keeps the server from changing their remaining columns, and fails
// if it cannot. It skips the rows that are locked, so that it does not hold some rows while it waits for others.
//
// It holds a named lock on each server, and writes only through the connection that holds the lock. A
// process that has lost its lock therefore cannot overwrite the work of its successor. Scan may run
// concurrently with the other methods.
type Writer struct {
	WriteOptions
	set *Set

	// byName maps each name that ShardRule may return to its table, or to nil if the name is ambiguous.
	byName map[string]*Table
	// These fields are set by Lock.
	name    string
	servers map[*Database]*server
	saves   uint64 // the highest sequence number of a saved state
}

// NewWriter checks that the tables can be written, and that their first rows obey the shard rule. It changes
// nothing. The caller must call Lock before it writes, and Close before it closes the databases.
func NewWriter(ctx context.Context, set *Set, opts WriteOptions) (*Writer, error) {
	w := &Writer{WriteOptions: opts, set: set, servers: map[*Database]*server{}}
	for _, d := range set.Databases {
		d.db.SetMaxOpenConns(3) // One connection each writes, applies the shard rule and scans.
		d.db.SetMaxIdleConns(3)
	}

	err := set.eachDatabase(ctx, func(ctx context.Context, d *Database, tables []*Table) error {
		for _, t := range tables {
			if err := w.checkTable(ctx, t); err != nil {
				return fmt.Errorf("table %s: %w", t.name, err)
			}
		}
		return d.checkStateTable(ctx)
	})
	if err != nil {
		return nil, err
	}

	w.indexNames()
	if err := w.checkRule(ctx); err != nil {
		return nil, err
	}
	return w, nil
}

// checkTable returns an error unless the rows of a table can be looked up and safely updated.
func (w *Writer) checkTable(ctx context.Context, t *Table) error {
	if _, err := t.db.lookupArgument(t.types[0], "1"); errors.Is(err, errInexactType) {
		return fmt.Errorf("rows cannot be looked up by column %s of type %s; use an integer or text column",
			t.names[0], t.types[0])
	}
	if first := w.set.Tables[0]; t.hasIntegerID() != first.hasIntegerID() {
		return fmt.Errorf("the column %s is an integer in only one of %s and %s; make them alike", t.names[0], first, t)
	}

	hasTransactions, err := t.db.queryValue(ctx, `SELECT e.transactions FROM information_schema.tables t
		JOIN information_schema.engines e USING (engine) WHERE table_schema = ? AND table_name = ?`, t.schema, t.name)
	if err != nil {
		return err
	}
	if hasTransactions != "YES" {
		return errors.New("in a view or without transactions, an update could change other columns; " +
			"use an InnoDB table")
	}

	other, err := t.readOtherColumns(ctx, t.db.db)
	if err != nil {
		return err
	}
	assignments := selfAssignments(slices.Concat(t.names[1:], other.automatic))
	if err := t.db.prepare(ctx, "UPDATE "+t.qualifiedName()+" SET "+strings.Join(assignments, ", ")); err != nil {
		return t.explainDenial(err, other)
	}

	err = t.db.prepare(ctx, "SELECT 1 FROM "+t.qualifiedName()+" FOR UPDATE SKIP LOCKED")
	if hasErrorNumber(err, mysqlParseError) {
		return errors.New("the server cannot skip locked rows; use MySQL 8.0, MariaDB 10.6 or a later version")
	}
	return err
}

// prepare has the server check the syntax and the privileges of a statement, without running it.
func (d *Database) prepare(ctx context.Context, statement string) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	prepared, err := d.db.PrepareContext(ctx, statement)
	if err != nil {
		return err
	}
	return prepared.Close()
}

// checkStateTable returns an error if the account may not save the state.
func (d *Database) checkStateTable(ctx context.Context) error {
	for _, statement := range []string{selectState, insertState} {
		err := d.prepare(ctx, statement)
		if hasErrorNumber(err, mysqlNoSuchTable) {
			err = d.prepare(ctx, createStateTable)
		}
		if d.isDenied(err) {
			return errStateTable(err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func errStateTable(err error) error {
	return fmt.Errorf("the table liana_sync in the database of the URL, for which the account needs CREATE, "+
		"SELECT, INSERT and UPDATE: %w", err)
}

// Lock makes w the only Writer with a name, which has at most 255 bytes. It fails with ErrLocked if there is
// another, and may then be called again. A server releases the lock if no method is called for idleTimeout, so
// that the lock of a lost machine does not last.
func (w *Writer) Lock(ctx context.Context, name string, idleTimeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	w.name = name
	for _, d := range w.set.Databases {
		if err := w.lock(ctx, d, idleTimeout); err != nil {
			return fmt.Errorf("%s: %w", d.Address, err)
		}
	}
	return nil
}

// connect sets w.servers[d].
func (w *Writer) connect(ctx context.Context, d *Database, idleTimeout time.Duration) error {
	conn, err := d.db.Conn(ctx)
	if err != nil {
		return err
	}
	w.servers[d] = &server{conn: conn, tableTimeouts: map[*Table]time.Time{}, idTimeouts: map[string]time.Time{}}

	// Without strict mode, the server would silently store another value if a column cannot hold the right one.
	// One second is the shortest lock timeout of MySQL.
	settings := fmt.Sprintf("SET SESSION wait_timeout = %d, autocommit = 1, innodb_lock_wait_timeout = 1, "+
		"lock_wait_timeout = 1, sql_mode = CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'STRICT_ALL_TABLES')",
		int(idleTimeout.Seconds()))
	if _, err := conn.ExecContext(ctx, settings); err != nil {
		return err
	}

	// At this level, a statement neither locks gaps nor waits for the rows that it only passes.
	_, err = conn.ExecContext(ctx, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")
	return err
}

func (w *Writer) lock(ctx context.Context, d *Database, idleTimeout time.Duration) error {
	if w.servers[d] == nil {
		if err := w.connect(ctx, d, idleTimeout); err != nil {
			return err
		}
	}

	// The server needs a moment to notice that the previous owner was killed.
	const statement = "SELECT GET_LOCK(CONCAT('liana_sync:', CRC32(DATABASE()), ':', ?), 2) IS TRUE"
	locked := false
	row := w.servers[d].conn.QueryRowContext(ctx, statement, fmt.Sprintf("%.16x", sha256.Sum256([]byte(w.name))))
	if err := row.Scan(&locked); err != nil {
		return err
	}
	if !locked {
		return ErrLocked
	}
	return nil
}

// Close gives up the connections that hold the locks. Closing the databases then releases the locks.
func (w *Writer) Close() {
	for _, s := range w.servers {
		_ = s.conn.Close() // The connection may have failed already.
	}
}

// eachConn calls f concurrently with the locked connection of each database.
func (w *Writer) eachConn(ctx context.Context, f func(context.Context, *Database, *sql.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return w.set.eachDatabase(ctx, func(ctx context.Context, d *Database, _ []*Table) error {
		return f(ctx, d, w.servers[d].conn)
	})
}

// Ping returns an error if a lock has been lost.
func (w *Writer) Ping(ctx context.Context) error {
	return w.eachConn(ctx, func(ctx context.Context, _ *Database, conn *sql.Conn) error {
		return conn.PingContext(ctx)
	})
}

const (
	createStateTable = "CREATE TABLE IF NOT EXISTS liana_sync (name VARBINARY(255) PRIMARY KEY, " +
		"saves BIGINT UNSIGNED NOT NULL, state MEDIUMBLOB NOT NULL)"
	selectState = "SELECT saves, state FROM liana_sync WHERE name = ?"
	insertState = "INSERT INTO liana_sync VALUES (?, ?, ?) " +
		"ON DUPLICATE KEY UPDATE saves = VALUES(saves), state = VALUES(state)"
)

// LoadState returns the oldest state that any database has, or "" if one of them has none. Each database
// stores the state beside its rows, so that a failover or a restore which loses rows also loses the state
// that covers them.
func (w *Writer) LoadState(ctx context.Context) (string, error) {
	type savedState struct {
		saves uint64
		text  string
	}

	states := make([]savedState, len(w.set.Databases))
	err := w.eachConn(ctx, func(ctx context.Context, d *Database, conn *sql.Conn) error {
		s := &states[slices.Index(w.set.Databases, d)]
		row := conn.QueryRowContext(ctx, selectState, w.name)
		err := row.Scan(&s.saves, &s.text)
		if hasErrorNumber(err, mysqlNoSuchTable) {
			_, err = conn.ExecContext(ctx, createStateTable)
		}
		if err != nil && !errors.Is(err, sql.ErrNoRows) {
			return errStateTable(err)
		}
		return nil
	})
	if err != nil {
		return "", err
	}

	oldest := states[0]
	for _, s := range states {
		w.saves = max(w.saves, s.saves)
		if s.saves < oldest.saves {
			oldest = s
		}
	}

	// An empty state also wins if it is newer, because it says that the older states are invalid.
	if slices.ContainsFunc(states, func(s savedState) bool { return s.text == "" }) {
		return "", nil
	}
	return oldest.text, nil
}

// SaveState stores a state in every database. LoadState must have been called. If the error satisfies
// IsLockTimeout, some databases have kept their previous state, and the Writer remains usable.
func (w *Writer) SaveState(ctx context.Context, state string) error {
	w.saves++
	timeouts := make([]error, len(w.set.Databases))
	err := w.eachConn(ctx, func(ctx context.Context, d *Database, conn *sql.Conn) error {
		_, err := conn.ExecContext(ctx, insertState, w.name, w.saves, state)
		if IsLockTimeout(err) { // A failure would cancel the other statements, which closes their connections.
			timeouts[slices.Index(w.set.Databases, d)] = fmt.Errorf("%s: %w", d.Address, err)
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}

	for _, err := range timeouts {
		if err != nil {
			return err
		}
	}
	return nil
}

// IsLockTimeout reports whether a statement has failed because of the locks of another transaction.
func IsLockTimeout(err error) bool {
	const lockWaitTimeout, deadlock, mariaDBStatementTimeout, mysqlStatementTimeout = 1205, 1213, 1969, 3024
	return hasErrorNumber(err, lockWaitTimeout, deadlock, mariaDBStatementTimeout, mysqlStatementTimeout)
}

// IsTransient reports whether a new Writer may succeed where one has failed with err.
func IsTransient(err error) bool {
	// These numbers mean that the server has become read-only, or has closed an idle connection.
	return hasErrorNumber(err, 1290, 1836, 4031) || errors.Is(err, sql.ErrConnDone) ||
		errors.Is(err, context.DeadlineExceeded) || mysqlDialect{}.isTransient(err)
}

func hasErrorNumber(err error, numbers ...uint16) bool {
	serverErr, ok := errors.AsType[*mysql.MySQLError](err)
	return ok && slices.Contains(numbers, serverErr.Number)
}
