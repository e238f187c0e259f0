package sqltable

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// MySQL knows zones by name only if its optional zone tables are loaded, so a session gets the offset that the zone
// has at present. NOW() is then the application's time, and no local time occurs twice. The checks in this file refuse
// the cases in which the session's zone would select the wrong values of a TIMESTAMP column.

var (
	// dateLiteral matches a date in an SQL condition. The groups are the day, and the time of day if there is one.
	dateLiteral = regexp.MustCompile(`['"](\d{4}-\d\d?-\d\d?)[ T]?([\d:.]*)['"]`)
	// nullTest matches a use of a column that does not depend on a time zone.
	nullTest = regexp.MustCompile(`(?i)\S+\s+IS\s+(NOT\s+)?NULL`)
)

// checkConditionDates returns an error if Selection.Where may compare a TIMESTAMP column of MySQL with a date that
// has another offset than the session.
func (t *Table) checkConditionDates(column string) error {
	condition := nullTest.ReplaceAllString(t.condition, "")
	name := regexp.MustCompile(`(?i)(^|\W)` + regexp.QuoteMeta(column) + `(\W|$)`)
	if !name.MatchString(condition) {
		return nil
	}

	for _, match := range dateLiteral.FindAllStringSubmatch(condition, -1) {
		for _, layout := range []string{"2006-1-2 ", "2006-1-2 15:04", "2006-1-2 15:04:05"} {
			date, err := time.ParseInLocation(layout, match[1]+" "+match[2], t.db.zone)
			if err != nil || date.Format(offsetLayout) == t.db.Offset {
				continue
			}
			return fmt.Errorf("where: %s has the offset %s in time_zone, but the server would compare it with the "+
				"TIMESTAMP column %s at the present offset %s; write FROM_UNIXTIME(%d) instead, or %s if you compare "+
				"the date with a DATETIME", match[0], date.Format(offsetLayout), column, t.db.Offset, date.Unix(),
				date.Format("20060102150405"))
		}
	}
	return nil
}

// checkKeyTimes returns an error if a key has a TIMESTAMP of MySQL that stands for two moments, because the server's
// own zone repeats that hour. A page that starts after the key could skip rows.
func (t *Table) checkKeyTimes(ctx context.Context, key Key) error {
	if t.db.zone != nil || t.db.dialect != (mysqlDialect{}) {
		return nil
	}

	for i, sqlType := range t.keyTypes {
		if !strings.EqualFold(sqlType, "timestamp") {
			continue
		}

		repeats, err := t.db.queryValue(ctx, `SELECT FROM_UNIXTIME(at) IN (FROM_UNIXTIME(at - 3600),
			FROM_UNIXTIME(at + 3600)) FROM (SELECT UNIX_TIMESTAMP(?) AS at) liana_key`, string(key[i]))
		if err != nil {
			return err
		}
		if repeats == "1" {
			return fmt.Errorf("table %s: the key %s occurs twice in the server's time zone; set time_zone, or choose "+
				"other columns in key_columns (--key-columns for a sync)", t.name, t.Describe(key))
		}
	}
	return nil
}
