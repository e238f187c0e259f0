package datafile

import (
	"bytes"
	"fmt"
	"regexp"

	"golang.org/x/text/encoding/htmlindex"
)

func hasPrefix(data []byte, prefix string) bool { return bytes.HasPrefix(data, []byte(prefix)) }

// hasParquetMagic also checks for a control character, because a text file could start with "PAR1".
func hasParquetMagic(head []byte) bool {
	return hasPrefix(head, "PAR1") && len(head) > 4 && head[4] < ' ' && head[4] != '\t'
}

const (
	convertRemedy = "convert it to CSV, JSON Lines or Parquet"
	dumpRemedy    = "load it into a database, and then export the table as CSV or copy it with `liana migrate`"
	edgeRemedy    = "convert it to a list with one edge per line"
)

func pipeRemedy(command string) string {
	return "run `" + command + "` and pipe its output to this command, with - as the file"
}

// binaryFormats lists the unsupported formats that have a magic number.
var binaryFormats = []struct {
	offset              int
	magic, name, remedy string
}{
	{0, "\xfd7zXZ\x00", "compressed with xz", pipeRemedy("xz -dc FILE")},
	{0, "\x04\x22\x4d\x18", "compressed with LZ4", pipeRemedy("lz4 -dc FILE")},
	{0, "\x1f\x9d", "compressed with compress (.Z)", pipeRemedy("gzip -dc FILE")},
	{0, "\x1f\x8b", "compressed twice", pipeRemedy("gzip -dc FILE")},
	{0, "\xff\x06\x00\x00sNaPpY", "compressed with Snappy", "decompress it first"},
	{
		0, "PK\x03\x04", "a ZIP archive or a spreadsheet (.xlsx, .ods)",
		"extract the data file, or save the sheet as CSV",
	},
	{0, "7z\xbc\xaf\x27\x1c", "a 7-Zip archive", "extract the data file"},
	{0, "Rar!\x1a\x07", "a RAR archive", "extract the data file"},
	{257, "ustar\x00", "a tar archive", pipeRemedy("tar -xOf FILE MEMBER")},
	{257, "ustar  \x00", "a tar archive", pipeRemedy("tar -xOf FILE MEMBER")},
	{0, "\xd0\xcf\x11\xe0", "an Excel workbook (.xls)", "save the sheet as CSV"},
	{0, "SQLite format 3\x00", "an SQLite database", pipeRemedy("sqlite3 -csv -header FILE QUERY")},
	{0, "PGDMP\x01", "a pg_dump archive", dumpRemedy},
	{0, "PGCOPY\n\xff", "PostgreSQL's binary COPY format", "run COPY with FORMAT csv"},
	{0, "REDIS00", "a Redis RDB file", "load it into Redis, and copy the keys with `liana migrate`"},
	{0, "Obj\x01", "an Avro file", convertRemedy},
	{0, "ARROW1\x00", "an Arrow or Feather file", convertRemedy},
	{0, "\x93NUMPY", "a NumPy array", convertRemedy},
	{0, "\x89HDF", "an HDF5 file", convertRemedy},
	{0, "\xff\xfe\x00\x00", "encoded as UTF-32", pipeRemedy("iconv -f UTF-32 -t UTF-8 FILE")},
	{0, "\x00\x00\xfe\xff", "encoded as UTF-32", pipeRemedy("iconv -f UTF-32 -t UTF-8 FILE")},
}

// textFormats lists the unsupported formats that could be mistaken for delimited text.
var textFormats = []struct {
	start        *regexp.Regexp
	name, remedy string
}{
	// These remedies avoid jq, because its versions before 1.7 round long IDs without a warning.
	{
		regexp.MustCompile(`^\s*\[\s*\{`), "a JSON document instead of JSON Lines",
		pipeRemedy(`python3 -c 'import json, sys; [print(json.dumps(r)) for r in json.load(sys.stdin)]' < FILE`),
	},
	{
		regexp.MustCompile(`^\s*(\[\s*[\[\]]|\{[ \t\r]*\n|\[\s*["\d-][^\[\]\n]*,[^\[\]\n]*\]\r?(\n|$))`),
		"JSON that does not have one object per line",
		"convert it to CSV or to that form, but not with jq before 1.7, which rounds long IDs",
	},
	{regexp.MustCompile(`^\s*<(\?xml|(?i:!doctype|html)|graphml|gexf)`), "XML or HTML", convertRemedy},
	{
		// The row with the size of the matrix has three numbers. Some publishers turn it into a comment.
		regexp.MustCompile(`^%%?MatrixMarket.*\n(%.*\n)*\s*\d+[ \t]+\d+[ \t]+\d+\s`), "a Matrix Market file",
		"if its first row is the size of the matrix, " + pipeRemedy("grep -v ^% FILE | tail -n +2") +
			"; if that row is an edge, omit the tail",
	},
	{regexp.MustCompile(`^(%.*\n)*\*(?i:vertices|network)\s`), "a Pajek file", edgeRemedy},
	{regexp.MustCompile(`^(Creator .*\n)?\s*graph\s*\[`), "a GML file", edgeRemedy},
	{regexp.MustCompile(`^(c( .*)?\n)*p [a-z]+ \d+ \d+\s`), "a DIMACS file", edgeRemedy},
	{
		regexp.MustCompile(`^((.*\n)?[-+]*-\+-[-+]*\r?\n| [^\n,\t]* \| )`), "a table that is formatted for a terminal",
		"use `psql --csv` or `mysql --batch`",
	},
	{regexp.MustCompile(`^version https://git-lfs`), "a Git LFS pointer", "run `git lfs pull`"},
	{regexp.MustCompile(`^[^\n"]*\x00`), "binary data of an unknown format", convertRemedy},
}

// jsonLinesStart requires a key, because the first value of a CSV file could be a GUID in braces.
var jsonLinesStart = regexp.MustCompile(`^\s*\{\s*["}]`)

func unsupported(file, format, remedy string) error {
	return fmt.Errorf("%s is %s, which is not supported; %s", file, format, remedy)
}

// sqlStatement matches a line that starts a statement of a dump. It may be any line, because each tool puts other
// comments and warnings before the first statement.
var sqlStatement = regexp.MustCompile(`(?mi)^[ \t]*(` +
	`(INSERT|REPLACE)( +IGNORE)? +INTO +\S+\s*(\(|VALUES)|CREATE +TABLE +[^(\n]+\s*\(|COPY .* FROM stdin|` +
	`(CREATE +DATABASE|DROP +TABLE|SET +\w+ ?=|PRAGMA +\w+=).*;)`)

// isSQLDump ignores statements that may be part of a value, because they are in quotes or in tab-separated text.
func isSQLDump(head []byte) bool {
	firstLine, _, _ := bytes.Cut(head, []byte("\n"))
	if bytes.Contains(bytes.TrimSpace(firstLine), []byte("\t")) {
		head = firstLine
	}
	return sqlStatement.Match(quotedText.ReplaceAll(head, []byte("x")))
}

func checkTextFormat(file string, head []byte) error {
	if isSQLDump(head) {
		return unsupported(file, "an SQL dump", dumpRemedy)
	}

	for _, f := range textFormats {
		if f.start.Match(head) {
			return unsupported(file, f.name, f.remedy)
		}
	}
	return nil
}

// detectEncoding returns the name of the text encoding, or "" for UTF-8. A byte order mark takes
// precedence over label. It returns an error for a known binary format.
func detectEncoding(file string, head []byte, label string) (string, error) {
	for _, f := range binaryFormats {
		if len(head) > f.offset && hasPrefix(head[f.offset:], f.magic) {
			return "", unsupported(file, f.name, f.remedy)
		}
	}

	switch {
	case hasPrefix(head, byteOrderMark):
		return "", nil
	case hasPrefix(head, "\xff\xfe"):
		return "utf-16le", nil
	case hasPrefix(head, "\xfe\xff"):
		return "utf-16be", nil
	case label != "":
		return encodingName(label)
	case len(head) >= 4 && head[0] != 0 && head[1] == 0 && head[2] != 0 && head[3] == 0:
		return "", fmt.Errorf("%s appears to be UTF-16 without a byte order mark; use --encoding utf-16le", file)
	case len(head) >= 4 && head[0] == 0 && head[1] != 0 && head[2] == 0 && head[3] != 0:
		return "", fmt.Errorf("%s appears to be UTF-16 without a byte order mark; use --encoding utf-16be", file)
	}
	return "", nil
}

// encodingName returns the canonical name of an encoding, or "" for UTF-8.
func encodingName(label string) (string, error) {
	encoding, err := htmlindex.Get(label)
	if err != nil {
		return "", err
	}
	name, err := htmlindex.Name(encoding)
	if name == "utf-8" {
		name = ""
	}
	return name, err
}
