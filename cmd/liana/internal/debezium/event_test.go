package debezium

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/migrate"
	"github.com/lianadb/liana/cmd/liana/internal/sqltable"
)

func TestDecodeValueIsExact(t *testing.T) {
	for _, c := range []struct{ sqlType, value, want string }{
		{"BIGINT", `9007199254740993`, "9007199254740993"},
		{"BIGINT", `-1`, "-1"},
		{"UNSIGNED BIGINT", `-1`, "18446744073709551615"},
		{"UNSIGNED BIGINT", `"AP//////////"`, "18446744073709551615"},
		{"NUMERIC", `"BNI="`, "1234"},
		{"NUMERIC", `"1234"`, "1234"}, // This is also valid Base64.
		{"NUMERIC", `"AA=="`, "0"},
		{"NUMERIC", `"+y4="`, "-1234"},
		{"NUMERIC", `123456789012345678901234567890`, "123456789012345678901234567890"},
		{"NUMERIC", `{"scale": 0, "value": "IAAAAAAAAQ=="}`, "9007199254740993"},
		{"VARCHAR", `"BNI="`, "BNI="},
		{"TEXT", `"a\u00e9\n"`, "aé\n"},
		{"VARBINARY", `"YWJj"`, "abc"},
		{"BOOL", `true`, "true"},
		{"NUMERIC", `9.007199254740992E15`, "error"},
		{"NUMERIC", `7.0`, "error"},
		{"NUMERIC", `{"scale": 2, "value": "BNI="}`, "error"},
		{"NUMERIC", `"1.5"`, "error"},
		{"BYTEA", `"?"`, "error"},
		{"TEXT", `"\ud83d"`, "error"},
		{"TEXT", "\"\xe9\"", "error"},
		{"TEXT", `[1]`, "error"},
		{"TEXT", `{}`, "error"},
	} {
		got, err := decodeValue([]byte(c.value), c.sqlType)
		if err != nil {
			got = "error"
		}
		if got != c.want {
			t.Errorf("%s %s: got %q and error %v, want %q", c.sqlType, c.value, got, err, c.want)
		}
	}
}

func decodeLike(value []byte) ([]migrate.Change, error) {
	e, err := decodeEnvelope(value)
	if err != nil {
		return nil, err
	}
	return e.keys([]string{"u", "n"}, func(origin sqltable.Origin) (migrate.Location, error) {
		if origin.Table != "likes" {
			return migrate.Location{}, fmt.Errorf("the event is for table %q, not %q", origin.Table, "likes")
		}
		return migrate.Location{KeyTypes: []string{"UNSIGNED BIGINT", "NUMERIC"}, Tables: []int{7}}, nil
	})
}

func TestDecodeEventReturnsOldAndNewKeys(t *testing.T) {
	event := func(op, before, after string) string {
		return fmt.Sprintf(`{"op": %q, "before": %s, "after": %s, "source": {"table": "likes"}}`, op, before, after)
	}
	const row, moved = `{"u": 1, "n": 2, "other": [1.5]}`, `{"u": 1, "n": 3}`
	for value, want := range map[string]string{
		event("r", "null", row):                                      "[{[1 2 ] true [7]}]",
		event("u", row, moved):                                       "[{[1 2 ] false [7]} {[1 3 ] true [7]}]",
		event("u", row, row):                                         "[{[1 2 ] true [7]}]",
		event("d", row, "null"):                                      "[{[1 2 ] false [7]}]",
		event("u", row, `{"u": null, "n": 2}`):                       "[{[1 2 ] false [7]}]",
		`{"schema": {}, "payload": ` + event("c", "null", row) + `}`: "[{[1 2 ] true [7]}]",

		event("t", "null", "null"):     "truncated",
		event("c", "null", `{"u": 1}`): "column n: the event lacks it",
		row:                            "ExtractNewRecordState",
		"\x00\x00\x00\x00\x01avro":     "not a Debezium change event",
		"":                             "not a Debezium change event",
		strings.Replace(event("c", "null", row), "likes", "votes", 1): `for table "votes", not "likes"`,
	} {
		keys, err := decodeLike([]byte(value))
		if got := fmt.Sprint(keys, err); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", value, got, want)
		}
	}
}

func FuzzDecodeEvent(f *testing.F) {
	f.Add([]byte(`{"payload": {"after": {"u": -1, "n": {"scale": 0, "value": "BNI="}}, "source": {"table": "likes"}}}`))
	f.Fuzz(func(t *testing.T, value []byte) {
		keys, err := decodeLike(value)
		if len(keys) > 2 {
			t.Errorf("got %v, want at most two keys", keys)
		}
		if err != nil && keys != nil {
			t.Errorf("got %v and error %v", keys, err)
		}
	})
}
