package sqltable

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// RequireSameTables returns an error if the pattern now matches other tables than it did in OpenSet. A row
// that has moved to a new table would otherwise appear to be deleted.
func (s *Set) RequireSameTables(ctx context.Context) error {
	if !IsPattern(s.pattern) {
		return nil
	}
	return s.eachDatabase(ctx, func(ctx context.Context, d *Database, tables []*Table) error {
		names, err := d.matchTables(ctx, s.pattern)
		if err != nil {
			return err
		}

		const changed = "the tables that match %q have changed: %s is %s; run the command again"
		known := make(map[string]bool)
		for _, t := range tables {
			known[t.Name()] = true
			if _, found := slices.BinarySearch(names, t.Name()); !found {
				return fmt.Errorf(changed, s.pattern, t.Name(), "gone")
			}
		}
		for _, name := range names {
			if !known[name] {
				return fmt.Errorf(changed, s.pattern, name, "new")
			}
		}
		return nil
	})
}

// RequirePrimary returns an error if one of the servers is a replica, or if that cannot be determined.
func (s *Set) RequirePrimary(ctx context.Context) error {
	return s.eachDatabase(ctx, func(ctx context.Context, d *Database, tables []*Table) error {
		replica, err := d.isReplica(ctx, tables)
		if err != nil {
			return fmt.Errorf("checking that the server is not a replica: %w", err)
		}
		if replica {
			return errors.New("the server is a replica, so it may lack rows whose edges must not be deleted; " +
				"use the primary; only if the application writes to no other server, confirm that with " +
				"assume_primary: true (--assume-primary for a sync)")
		}
		return nil
	})
}

func (d *Database) isReplica(ctx context.Context, tables []*Table) (bool, error) {
	if d.dialect == (mysqlDialect{}) {
		return d.isMySQLReplica(ctx)
	}
	var names []string
	for _, t := range tables {
		names = append(names, t.qualifiedName())
	}
	// A logical replica is not in recovery, but subscribes to the table or to its partitions.
	text, err := d.queryValue(ctx, `SELECT pg_is_in_recovery() OR EXISTS (SELECT FROM pg_subscription_rel
		WHERE ARRAY[srrelid::regclass, pg_partition_root(srrelid)] && $1::text[]::regclass[])`, names)
	return text == "true", err
}

// These are MySQL's error numbers for invalid syntax and for a missing privilege.
const mysqlParseError, mysqlAccessDenied = 1064, 1227

// isMySQLReplica ignores read_only, which many replicas lack.
func (d *Database) isMySQLReplica(ctx context.Context) (bool, error) {

	// Only MySQL executes the comment. A replica that shares its primary's storage sets innodb_read_only.
	const variables = "SELECT @@innodb_read_only + 0 /*!50700 , @@server_uuid */"
	settings, err := d.query(ctx, variables)
	if err != nil {
		return false, err
	}
	isReadOnly := string(settings[0][0]) != "0"
	isMariaDB := len(settings[0]) == 1

	statement := "SHOW REPLICA STATUS"
	privilege := "REPLICATION CLIENT"
	if isMariaDB {
		statement = "SHOW ALL SLAVES STATUS"
		privilege = "SLAVE MONITOR"
	}

	channels, err := d.query(ctx, statement)
	if hasErrorNumber(err, mysqlParseError) { // MySQL is older than 8.0.22.
		channels, err = d.query(ctx, "SHOW SLAVE STATUS")
	}
	if hasErrorNumber(err, mysqlAccessDenied) {
		return false, fmt.Errorf("the account needs GRANT %s ON *.*: %w", privilege, err)
	}
	return isReadOnly || len(channels) > 0, err
}
