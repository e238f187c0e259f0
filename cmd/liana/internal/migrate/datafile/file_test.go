package datafile

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/deprecated"
	"golang.org/x/text/encoding/unicode"
)

func openTemp(t *testing.T, content string, opts Options) (*File, error) {
	t.Helper()
	name := filepath.Join(t.TempDir(), "data")
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	opts.Nulls = []string{`\N`, "NULL"}
	f, err := Open(name, nil, opts)
	if err == nil {
		t.Cleanup(func() { _ = f.Close() })
	}
	return f, err
}

// readFile describes the records after a position. It selects the named columns, or all of them.
func readFile(t *testing.T, f *File, at Bookmark, names ...string) (records []string, ends []Bookmark) {
	t.Helper()
	s := Selection{Width: len(f.Names)}
	if names == nil {
		names = f.Names
	}
	for i, name := range names {
		s.Columns = append(s.Columns, Column{Name: name, Index: i})
	}
	r, err := f.Read(s, at)
	if err != nil {
		return []string{err.Error()}, nil
	}
	for {
		var record Record
		err := r.Next(&record)
		if errors.Is(err, io.EOF) {
			return records, ends
		}
		var fields []string
		if bad, ok := errors.AsType[*RecordError](err); ok {
			fields, record.Fields = []string{"rejected: " + bad.Error()}, nil
		} else if err != nil {
			t.Fatal(err)
		}
		for _, field := range record.Fields {
			if field == nil {
				field = []byte("<null>")
			}
			fields = append(fields, string(field))
		}
		records, ends = append(records, strings.Join(fields, "+")), append(ends, record.After)
	}
}

// checkRecords also verifies that reading can resume after each record.
func checkRecords(t *testing.T, f *File, want []string, names ...string) {
	t.Helper()
	matches := func(got, want string) bool {
		if reason, ok := strings.CutPrefix(want, "rejected: "); ok {
			return strings.HasPrefix(got, "rejected: ") && strings.Contains(got, reason)
		}
		return got == want
	}
	got, ends := readFile(t, f, Bookmark{}, names...)
	if !slices.EqualFunc(got, want, matches) {
		t.Fatalf("got  %q\nwant %q", got, want)
	}
	for i, end := range ends {
		if rest, _ := readFile(t, f, end, names...); !slices.Equal(rest, got[i+1:]) {
			t.Errorf("after record %d: got %q, want %q", i+1, rest, got[i+1:])
		}
	}
}

func gzipText(text string) string {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, _ = w.Write([]byte(text))
	_ = w.Close()
	return out.String()
}

func TestDelimitedConventions(t *testing.T) {
	utf16 := func(order unicode.Endianness, bom unicode.BOMPolicy) string {
		text, _ := unicode.UTF16(order, bom).NewEncoder().String("1\t2\r\n3\t4\r\n")
		return text
	}
	bzip2Data, _ := base64.StdEncoding.DecodeString("QlpoMTFBWSZTWZO3DQwAAAJYAAAQAAQ8ACAAMMAIabKIIyeLuSKcKEhJ24aGAA==")
	encoder, _ := zstd.NewWriter(nil)
	defer encoder.Close()
	twoRows := []string{"1+2", "3+4"}
	for name, c := range map[string]struct {
		text string
		opts Options
		want []string
	}{
		"SNAP":              {text: "# Nodes: 4, Edges: 2\n# From\tTo\n1\t2\n# more\n#\n3\t4\n", want: twoRows},
		"KONECT":            {text: "% sym \"unweighted\n% 1 2\n%%\n 1  2 \n  \n3 \t4\n", want: twoRows},
		"spaces and tabs":   {text: "1 2\t3\n", want: []string{"1+2+3"}},
		"quotes and spaces": {text: "\"a b\"  \"c,d\" \n", want: []string{"a b+c,d"}},
		"MovieLens":         {text: "1::2\n3::4", want: twoRows},
		"decimal comma":     {text: "1;2,5\n3;4\n5;6\n", want: []string{"1+2,5", "3+4", "5+6"}},
		"bad first row": {
			text: "1\n1|2\n3|4\n", want: []string{"1", "rejected: 2 fields", "rejected: 2 fields"},
		},
		"Excel":                 {text: "\ufeffsep=;\r\n1;2\r\n;\r\n3;4\r\n", want: twoRows},
		"CR":                    {text: "1,2\r\r3,4\r", want: twoRows},
		"CR CR LF":              {text: "1,2\r\r\n3,4\r\r\n", want: twoRows},
		"quoted CR":             {text: "\"a\rb\",2\n3,4\n", want: []string{"a\rb+2", "3+4"}},
		"hashtag after comment": {text: "# tags\na,1\n#go,2\n", want: []string{"a+1", "#go+2"}},
		"hashtag first": {
			text: "#go,1\na,2\n", opts: Options{Comment: "none"}, want: []string{"#go+1", "a+2"},
		},
		"other comments": {text: "//a\n1,2\n//b\n3,4\n", opts: Options{Comment: "//"}, want: twoRows},
		"GUID":           {text: "{3f2b},1\n", want: []string{"{3f2b}+1"}},
		"NULL": {
			text: "\\N,NULL,\n\"NULL\",NULL,\"\"\n", want: []string{"<null>+<null>+", "NULL+<null>+"},
		},
		"ambiguous backslash": {
			text: "1\t\\N\na\\\\b\t2\n", want: []string{"1+<null>", "rejected: --quoting backslash"},
		},
		"backslash escapes": {
			text: "a\\tb\\\\\t\\N\n\"c\\\nd\\\te\t\\\\N\n1\t\\", opts: Options{Quoting: "backslash"},
			want: []string{"a\tb\\+<null>", "\"c\nd\te+\\N", "rejected: truncated"},
		},
		"MySQL escapes in CSV": {
			text: `"a\\b",1` + "\n" + `a\b,"{""k"":""\\""}"`,
			want: []string{"rejected: --quoting enclosed", `a\b+{"k":"\\"}`},
		},
		"enclosed": {
			text: `"a,\"b\\",\N` + "\n\"NULL\",\"c\\\nd\"\n\"e,1\n\"e\"f,1\n",
			opts: Options{Quoting: "enclosed", Delimiter: ","},
			want: []string{`a,"b\+<null>`, "NULL+c\nd", "rejected: closing quote", "rejected: closing quote"},
		},
		"undeclared enclosure": {
			text: "a,1\n\"b\",2\n", opts: Options{Quoting: "backslash"},
			want: []string{"a+1", "rejected: --quoting enclosed"},
		},
		"MySQL CR in values": {
			text: "a\rb\t1\n2\tc\r\n3\t4\n", opts: Options{Quoting: "backslash"},
			want: []string{"a\rb+1", "2+c\r", "3+4"},
		},
		"MySQL CRLF": {
			text: "1\t2\r\n3\t4\\\r\r\n", opts: Options{Quoting: "backslash"}, want: []string{"1+2", "3+4\r"},
		},
		"MySQL CR in CSV": {text: "\"a\\\rb\",1\r\n", want: []string{"rejected: ambiguous"}},
		"MySQL line break": {
			text: "1\t2\na\\\nb\t2\n3\t4\n", want: []string{"1+2", "rejected: ambiguous", "3+4"},
		},
		"enclosed line break": {
			text: "1,2\r\n\"a\nb\",2\r\n", opts: Options{Quoting: "enclosed"},
			want: []string{"1+2", "rejected: closing quote", "rejected: not quoted"},
		},
		"concatenated files":  {text: "\ufeff1,2\n\ufeff3,4\n", want: twoRows},
		"UTF-16LE":            {text: utf16(unicode.LittleEndian, unicode.UseBOM), want: twoRows},
		"compressed UTF-16BE": {text: gzipText(utf16(unicode.BigEndian, unicode.UseBOM)), want: twoRows},
		"UTF-16 without mark": {
			text: utf16(unicode.LittleEndian, unicode.IgnoreBOM), opts: Options{Encoding: "utf-16le"}, want: twoRows,
		},
		"Latin-1": {
			text: "caf\xe9,1\n\xe9,2\n", opts: Options{Encoding: "latin1"}, want: []string{"café+1", "é+2"},
		},
		"damaged UTF-8": {
			text: "caf\xe9,1\n", opts: Options{Encoding: "utf-8"}, want: []string{"rejected: --encoding"},
		},
		"invalid in an encoding": {
			text: "a,1\nb,\x81\n", opts: Options{Encoding: "shift_jis"},
			want: []string{"a+1", "rejected: not valid shift_jis"},
		},
		"spaces":        {text: " 1 ,\t2\u3000\n \n , \n\"\",\"\"\n \"3\" , 4\n", want: twoRows},
		"quoted spaces": {text: "\" a \", NULL \n b, \n", want: []string{" a +<null>", "b+"}},
		"spaces in a dump": {
			text: "a \t b\n", opts: Options{Quoting: "backslash"}, want: []string{"a + b"},
		},
		"rows end with a delimiter": {
			text: "1,2\n3,4,\n3,4,\n1,2,x\n", want: []string{"1+2", "3+4", "3+4", "rejected: 3 fields"},
		},
		"one row ends with a delimiter": {
			text: "1,2\n3,4\n3,4\n1,234,\n", want: []string{"1+2", "3+4", "3+4", "rejected: 3 fields"},
		},
		"header ends with a delimiter": {text: "1,2,\n3,4\n", want: []string{"rejected: 3 fields", "3+4"}},
		"title": {
			text: "a \"title; of, sorts\n\n1|2\n3|4\n", opts: Options{SkipLines: 1}, want: twoRows,
		},
		"bzip2": {text: string(bzip2Data), want: twoRows},
		"zstd":  {text: string(encoder.EncodeAll([]byte("1,2\n3,4\n"), nil)), want: twoRows},
	} {
		t.Run(name, func(t *testing.T) {
			f, err := openTemp(t, c.text, c.opts)
			if err != nil {
				t.Fatal(err)
			}
			checkRecords(t, f, c.want)
		})
	}
}

func TestUnsupportedFilesAreNamed(t *testing.T) {
	for text, want := range map[string]string{
		"\xfd7zXZ\x00\x00":                   "is not text",
		gzipText(`{"id": "a", "n": 1}`)[:20]: "truncated",
		"PK\x03\x04\x14":                     "spreadsheet",
		gzipText("a" + strings.Repeat("\x00", 256) + "ustar\x0000"): "extract the data",
		"\xff\xfe\x00\x001\x00\x00\x00":                             "is not text",
		"1\x00,\x002\x00":                                           "--encoding utf-16le",
		"\xd3\xc3\xbb\xa7,1\n":                                      `gb18030 (Chinese, including GBK): "用户"`,
		"-- MySQL dump\n\n/*!40101 SET x */;\nDROP TABLE likes;\n":  "SQL dump",
		"--\n-- PostgreSQL\n--\n\nSET statement_timeout = 0;\n":     "SQL dump",
		"[\n {\"src\": 1}\n]\n":                                     "one object per line",
		"%%MatrixMarket matrix coordinate pattern general\n3 3 1\n": "--skip-lines 2",
		"PAR1\x15\x00\x00\x00\x00\x00\x00\x00\x00":                  "truncated or corrupt Parquet",
		gzipText("PAR1\x15"):                                        "cannot be read as a stream",
		"auth0|1,2\nauth0|3,4\n":                                    "choose one with --delimiter",
		"#go,1\na,2\n":                                              "may be a comment or a row",
		"#golang,1\n7,2\n":                                          "may be a comment or a row",
		"#go,1\n# note\n7,2\n":                                      "may be a comment or a row",
		"#go,\"a,b\"\n7,2\n":                                        "may be a comment or a row",
		"#dst,src\n7,2\n":                                           "may be a comment or a row",
		"%1 2\n3 4\n":                                               "may be a comment or a row",
		"#go,1\n#rust,2\n":                                          "may be a comment or a row",
		strings.Repeat("#go\t1\n", HeadBytes/5):                     "may be a comment or a row",
		"# go,1\n# rust,2\n":                                        "no rows were read",
	} {
		if _, err := openTemp(t, text, Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80q: got error %v, want %q", text, err, want)
		}
	}
}

func TestJSONLines(t *testing.T) {
	f, err := openTemp(t, `{"a": {"id": 18446744073709551614}, "b.c": "x\ty"}

{"a": null, "b.c": ""}
{"a": {"id": {"$oid": "1"}}}
{"a":
[1]
{"b.c": "`+"\xff"+`"}
{"b.c": "\ud83d"}
{"b.c": "\uFFFD"}
{"b.c": "1", "b.c": "2"}
{"b": {"c": true, "d": "\ud83d"}}`, Options{Encoding: "utf-8"})
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{"a", "a.id", "a.id.$oid", "b", "b.c", "b.d"}; !slices.Equal(f.Names, want) {
		t.Errorf("got names %q, want %q", f.Names, want)
	}
	checkRecords(t, f, []string{"18446744073709551614+x\ty", "<null>+", "rejected: a.id.KEY", "rejected: invalid JSON",
		"rejected: not a JSON object", "rejected: not valid UTF-8", "rejected: surrogate", "<null>+\ufffd",
		"rejected: occurs twice", "<null>+true"}, "a.id", "b.c")
}

func TestParquetTypes(t *testing.T) {
	type author struct {
		ID uint64 `parquet:"id"`
	}
	type record struct {
		Tags    []string         `parquet:"tags,list"`
		Author  *author          `parquet:"author,optional"`
		UUID    [16]byte         `parquet:"uuid,uuid"`
		Float   float64          `parquet:"float"`
		Decimal int64            `parquet:"decimal,decimal(2:18)"`
		UTC     int64            `parquet:"utc,timestamp(millisecond)"`
		Local   int64            `parquet:"local,timestamp(nanosecond:local)"`
		Date    int32            `parquet:"date,date"`
		Spark   deprecated.Int96 `parquet:"spark"`
	}
	full := record{
		Tags: []string{"a", "b"}, Author: &author{1 << 63}, UUID: [16]byte{0: 0xab, 15: 1}, Float: 51, Decimal: -150,
		UTC: 1500000001250, Local: 1500000001250e6, Date: 17361,
		Spark: deprecated.Int96{1e9, 0, unixEpochJulianDay + 17361},
	}
	var data bytes.Buffer
	if err := parquet.Write(&data, []record{full, {Float: 1 << 60}, full}, parquet.MaxRowsPerRowGroup(2)); err != nil {
		t.Fatal(err)
	}
	f, err := openTemp(t, data.String(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	checkRecords(t, f, []string{"9223372036854775808+51", "<null>+1.152921504606847e+18", "9223372036854775808+51"},
		"author.id", "float")
	for name, want := range map[string]string{
		"uuid": "ab000000-0000-0000-0000-000000000001", "decimal": "-1.50", "utc": "2017-07-14T02:40:01.25Z",
		"local": "2017-07-14T02:40:01.25", "date": "2017-07-14", "spark": "2017-07-14T00:00:01Z",
		"tags.list.element": fmt.Sprintf("column %q is part of a list or map, which is not supported; flatten it first",
			"tags.list.element"),
	} {
		if got, _ := readFile(t, f, Bookmark{}, name); got[0] != want {
			t.Errorf("%s: got %q, want %q", name, got[0], want)
		}
	}
}

func TestSQLDumpsAreNamed(t *testing.T) {
	const table = "CREATE TABLE `likes`  (\n  `id` int NOT NULL,\n  `note` int DEFAULT NULL\n);\n"
	for name, text := range map[string]string{
		"mysqldump":  "mysqldump: [Warning] insecure\n-- MySQL dump\n/*!40101 SET NAMES utf8 */;\n" + table,
		"Navicat":    "/*\n Navicat\n\n Source Server   : local\n Date: 01/02/2024\n*/\n\nSET NAMES utf8mb4;\n" + table,
		"SQLyog":     "/*\r\nSQLyog\r\n*/\r\nUSE `shop`;\r\ninsert  into `likes`(`id`,`note`) values \r\n(1,7);",
		"phpMyAdmin": "-- phpMyAdmin\n\nSET SQL_MODE = \"NO_AUTO_VALUE_ON_ZERO\";\nSTART TRANSACTION;\n",
		"pg_dump":    "--\n\\restrict key\n\nCOPY public.likes (id, note) FROM stdin;\n1\t7\n\\.\n",
		"SQLite":     "INSERT INTO \"likes\" VALUES(1,'a\tb');\n",
		"indented":   "# tables\n\tcreate table if not exists likes\n\t(\n\t    id int\n\t);\n",
	} {
		for _, text := range []string{text, byteOrderMark + text, gzipText(text)} {
			if _, err := openTemp(t, text, Options{}); err == nil || !strings.Contains(err.Error(), "an SQL dump") {
				t.Errorf("%s: got %v for %q", name, err, text)
			}
		}
	}

	for _, text := range []string{"1,7,\"Try this:\n" + table + "\"\n", "1\t7\tTry:\\\n" + table, "create table\n"} {
		if _, err := openTemp(t, text, Options{}); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}
