package sqltable

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Origin says where a row was changed. It is the "source" object of a Debezium event.
type Origin struct {
	// Schema is empty in MySQL.
	DB, Schema, Table string
	// ServerID and GTID identify the MySQL server that first executed the change. Both are unset in a
	// snapshot, and GTID is also unset if the server does not use GTIDs.
	ServerID uint32 `json:"server_id"`
	GTID     string
}

// serverIdentity holds the variables server_id, server_uuid and gtid_executed of a MySQL server. MariaDB has
// only the first. The zero value accepts every origin.
type serverIdentity struct{ id, uuid, executed string }

// hasExecuted reports whether the server made a change itself, or received it before it became the primary.
func (s serverIdentity) hasExecuted(o Origin) bool {
	if o.GTID != "" && s.uuid != "" {
		return strings.HasPrefix(o.GTID, s.uuid+":") || containsGTID(s.executed, o.GTID)
	}
	return s.id == "" || o.ServerID == 0 || s.id == strconv.FormatUint(uint64(o.ServerID), 10)
}

// containsGTID reports whether a set such as "UUID:1-5:7:TAG:1-2,UUID:1" contains a GTID, which has the
// form "UUID:N" or "UUID:TAG:N".
func containsGTID(set, gtid string) bool {
	split := strings.LastIndexByte(gtid, ':') + 1
	n, err := strconv.ParseUint(gtid[split:], 10, 64)
	if err != nil {
		return false
	}

	for member := range strings.SplitSeq(set, ",") {
		uuid, intervals, _ := strings.Cut(strings.TrimSpace(member), ":")
		prefix := uuid + ":"
		for interval := range strings.SplitSeq(intervals, ":") {
			from, to, _ := strings.Cut(interval, "-")
			first, firstErr := strconv.ParseUint(from, 10, 64)
			last, lastErr := strconv.ParseUint(cmp.Or(to, from), 10, 64)
			if firstErr != nil || lastErr != nil { // A tag applies to the intervals after it.
				prefix = uuid + ":" + interval + ":"
			} else if prefix == gtid[:split] && first <= n && n <= last {
				return true
			}
		}
	}
	return false
}

// tableName identifies a table within its server. It is in lowercase.
type tableName struct{ database, schema, name string }

func foldName(database, schema, name string) tableName {
	return tableName{strings.ToLower(database), strings.ToLower(schema), strings.ToLower(name)}
}

// TablesOf returns the indexes of the tables in which a change may have been made, or an error if the set has
// none. There are several if their names are equal and the origin does not tell their servers apart. TablesOf
// identifies the servers as of the last check that they are primaries.
func (s *Set) TablesOf(o Origin) (tables []int, _ error) {
	schema := cmp.Or(o.Schema, o.DB)
	named := s.byName[foldName(o.DB, schema, o.Table)]
	for _, t := range named {
		if t.db.identity.hasExecuted(o) {
			tables = append(tables, t.index)
		}
	}
	if len(tables) > 0 {
		return tables, nil
	}

	if len(named) > 0 {
		return nil, fmt.Errorf("the event is for table %s.%s on another server (server_id %d, GTID %q); "+
			"give the URL of the primary of every shard", schema, o.Table, o.ServerID, o.GTID)
	}
	return nil, fmt.Errorf("the event is for table %s.%s in database %q, which is not part of the source; "+
		"check --topic, and select all shards with the URLs and a pattern in --table", schema, o.Table, o.DB)
}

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
	return s.requirePrimary(ctx, func(*Table) bool { return true })
}

// RequireLookupsFromPrimary is like RequirePrimary, but checks only the tables that a lookup has read since the
// last check. Its cost therefore does not depend on the size of the set.
func (s *Set) RequireLookupsFromPrimary(ctx context.Context) error {
	return s.requirePrimary(ctx, func(t *Table) bool { return t.lookedUp })
}

func (s *Set) requirePrimary(ctx context.Context, selected func(*Table) bool) error {
	return s.eachDatabase(ctx, func(ctx context.Context, d *Database, tables []*Table) error {
		tables = slices.DeleteFunc(tables, func(t *Table) bool { return !selected(t) })
		if len(tables) == 0 {
			return nil
		}

		replica, err := d.isReplica(ctx, tables)
		if err != nil {
			return fmt.Errorf("checking that the server is not a replica: %w", err)
		}
		if replica {
			return errors.New("the server is a replica, so it may lack rows whose edges must not be deleted; " +
				"use the primary, or add --assume-primary if the application writes only to this server")
		}

		for _, t := range tables {
			t.lookedUp = false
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

// isMySQLReplica also updates d.identity, because a failover can put another server behind the address. It
// ignores read_only, which many replicas lack, and which a primary may have during a cutover.
func (d *Database) isMySQLReplica(ctx context.Context) (bool, error) {
	replica := false
	// Only MySQL executes the comment. A replica that shares its primary's storage sets innodb_read_only.
	const variables = "SELECT @@innodb_read_only + 0, @@server_id /*!50700 , @@server_uuid, @@global.gtid_executed */"
	err := d.query(ctx, func() {}, func(values [][]byte) error {
		replica = string(values[0]) != "0"
		d.identity = serverIdentity{id: string(values[1])}
		if len(values) > 2 {
			d.identity.uuid = string(values[2])
			d.identity.executed = string(values[3])
		}
		return nil
	}, variables)
	if err != nil {
		return false, err
	}

	statement := "SHOW REPLICA STATUS"
	privilege := "REPLICATION CLIENT"
	if d.identity.uuid == "" {
		statement = "SHOW ALL SLAVES STATUS"
		privilege = "SLAVE MONITOR"
	}

	eachChannel := func([][]byte) error {
		replica = true
		return nil
	}
	err = d.query(ctx, func() {}, eachChannel, statement)
	if hasErrorNumber(err, mysqlParseError) { // MySQL is older than 8.0.22.
		err = d.query(ctx, func() {}, eachChannel, "SHOW SLAVE STATUS")
	}
	if hasErrorNumber(err, mysqlAccessDenied) {
		return false, fmt.Errorf("the account needs GRANT %s ON *.*: %w", privilege, err)
	}
	return replica, err
}
