package datasource

import (
	"fmt"
	"strings"
	"testing"
)

func TestSelectsRowsJudgesValues(t *testing.T) {
	// series returns 1,000 values. Every nth is formatted from its number, and the others are usual.
	series := func(format string, n int, usual string) string {
		var values []string
		for i := 1; i <= 1000; i++ {
			if i%n == 0 {
				values = append(values, fmt.Sprintf(format, i))
			} else {
				values = append(values, usual)
			}
		}
		return strings.Join(values, "|")
	}
	const date = "2024-03-01 10:00:00.%d"

	for _, c := range []struct {
		name, values   string
		mayBeKey, want bool
	}{
		{"flag", "0|1|1", false, true},
		{"flag in two rows", "0|1", true, true},
		{"states that do not repeat", "1|2|3", false, true},
		{"words", "liked|canceled", false, true},
		{"Chinese words", "正常|已取消", false, true},
		{"class names", `App\V2\Post|App\V2\Post|App\V2\Comment`, false, true},
		{"long codes", "1000000001|1000000002|1000000001", false, true},
		{"deletion time", series(date, 1000, "NULL"), false, true},
		{"mostly deleted", series(date, 1, "") + "|NULL", false, true},
		{"zero date", series(date, 2, "0000-00-00 00:00:00"), false, true},
		{"epoch date", series(date, 2, "1970-01-01 08:00:00"), false, true},
		{"last date", series(date, 2, "9999-12-31 23:59:59"), false, true},
		{"default date", series(date, 9, "2000-01-01 00:00:00"), false, true},
		{"zero or Unix time", series("1700000%03d", 7, "0"), false, true},
		{"zero or the row's ID", series("%d", 2, "0"), false, true},
		{"zero or the ID in three rows", "0|2|3", false, true},
		{"deletion token", series("token-%d", 5, "alive"), false, true},

		{"constant", "0|0|0", false, false},
		{"row numbers", "1|2|3", true, false},
		{"index of a data frame", "0|1|2", true, false},
		{"IDs", series("%d", 1, ""), false, false},
		{"long IDs in a few rows", "900001|900002", false, false},
		{"update times", series(date, 1, ""), false, false},
		{"times of two batches", "2024-01-01|2024-01-01|2024-01-02", false, false},
		{"Unix times", "1700000000|1700000000|1700000500", false, false},
		{"addresses", "10.0.0.1|10.0.0.1|::1|NULL|10.0.0.2/32", false, false},
	} {
		column := &ignoredColumn{mayBeKey: c.mayBeKey}
		for value := range strings.SplitSeq(c.values, "|") {
			if value == "NULL" {
				column.add(nil)
			} else {
				column.add([]byte(value))
			}
		}
		if got := column.selectsRows(); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
	}
}
