package cli

import (
	"maps"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestParseVertex(t *testing.T) {
	for _, id := range []string{"0", "1", "0042", "-1", " 1 ", "did:plc:abc", "18446744073709551616"} {
		v, err := ParseVertex("SRC", "user:"+id)
		if err != nil || v.Type != "user" || v.Id != id {
			t.Errorf("%s: got %v, %v", id, v, err)
		}
	}
	for _, text := range []string{"", "user", ":1", "user:", "user:\xff"} {
		if v, err := ParseVertex("SRC", text); err == nil {
			t.Errorf("%s: got %v, want an error", text, v)
		}
	}
}

func TestFormatVertexEscapesIDs(t *testing.T) {
	for id, want := range map[string]string{
		"7": "7", "é:a b": "é:a b", "a\tb": `"a\tb"`, "\x1b[2J": `"\x1b[2J"`, "a ": `"a "`, `"a "`: `"\"a \""`,
	} {
		if got := FormatVertex(&pb.Vertex{Type: "user", Id: id}); got != "user:"+want {
			t.Errorf("%q: got %s, want user:%s", id, got, want)
		}
	}
}

func TestParseTime(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 6000, time.UTC)
	const hour = int64(3600e6)
	for text, want := range map[string]int64{
		"now":                              now.UnixMicro(),
		"1970-01-01T00:00:01Z":             1e6,
		"2013-09-01T12:00:00.000001+02:00": time.Date(2013, 9, 1, 10, 0, 0, 1000, time.UTC).UnixMicro(),
		"2013-09-01":                       time.Date(2013, 9, 1, 0, 0, 0, 0, time.UTC).UnixMicro(),
		"2013-09":                          time.Date(2013, 9, 1, 0, 0, 0, 0, time.UTC).UnixMicro(),
		"2013":                             time.Date(2013, 1, 1, 0, 0, 0, 0, time.UTC).UnixMicro(),
		"1365029107000000":                 1365029107000000,
		"1365029107s":                      1365029107000000,
		"1365029107001ms":                  1365029107001000,
		"5us":                              5,
		"0":                                0,
		"-1":                               -1,
		"-1h":                              now.UnixMicro() - hour,
		"-90m":                             now.UnixMicro() - 3*hour/2,
		"-30d":                             now.UnixMicro() - 30*24*hour,
		"-2w":                              now.UnixMicro() - 14*24*hour,
		"-5s":                              now.UnixMicro() - 5e6,
		"+1d":                              now.UnixMicro() + 24*hour,
	} {
		if got, err := parseTime("--time", text, now); err != nil || got != want {
			t.Errorf("%s: got %d, %v, want %d", text, got, err, want)
		}
	}
	for _, text := range []string{
		"", "yesterday", "5h", "5d", "s", "-", "-h", "1.5s", "2013-13-01", "9223372036854775808",
		"9223372036854775807s", "-1y", "1365029107 s", "h5", "1365029107", "1365029107001", "20130901",
	} {
		if got, err := parseTime("--time", text, now); err == nil {
			t.Errorf("%q: got %d, want an error", text, got)
		}
	}
	for _, text := range []string{"0", "-1", "1970-01-01", "1969-12-31T23:59:59Z"} {
		if got, err := ParseEdgeTime("--time", text, now); err == nil {
			t.Errorf("edge time %q: got %d, want an error", text, got)
		}
	}
}

func TestParseProperties(t *testing.T) {
	got, err := ParseProperties([]string{"device=phone", "note=a=b,c", "empty="})
	want := (map[string]string{"device": "phone", "note": "a=b,c", "empty": ""})
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v", got, err)
	}
	for _, pairs := range [][]string{{"x"}, {"=x"}, {"a=1", "a=2"}} {
		if got, err := ParseProperties(pairs); err == nil {
			t.Errorf("%q: got %v, want an error", pairs, got)
		}
	}
}
