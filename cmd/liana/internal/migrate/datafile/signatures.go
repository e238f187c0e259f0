package datafile

import (
	"bytes"
	"fmt"
	"regexp"
)

func hasPrefix(data []byte, prefix string) bool { return bytes.HasPrefix(data, []byte(prefix)) }

// hasParquetMagic also checks for a control character, because a text file could start with "PAR1".
func hasParquetMagic(head []byte) bool {
	return hasPrefix(head, "PAR1") && len(head) > 4 && head[4] < ' ' && head[4] != '\t'
}

func unsupported(file, format, remedy string) error {
	return fmt.Errorf("%s is %s, which is not supported; %s", file, format, remedy)
}

// checkNotSpreadsheet returns an error if the bytes of a file start as those of an Excel workbook do.
func checkNotSpreadsheet(file string, head []byte) error {
	if hasPrefix(head, "PK\x03\x04") || hasPrefix(head, "\xd0\xcf\x11\xe0") {
		return unsupported(file, "a spreadsheet (.xlsx, .xls, .ods) or a ZIP archive",
			"save the sheet as CSV, or extract the data file")
	}
	return nil
}

var (
	// jsonLinesStart requires a key, because the first value of a CSV file could be a GUID in braces.
	jsonLinesStart = regexp.MustCompile(`^\s*\{\s*["}]`)
	// jsonDocumentStart matches an array, or an object that spans several lines. As CSV, the line [1,7] would have
	// the string IDs "[1" and "7]".
	jsonDocumentStart = regexp.MustCompile(
		`^\s*(\[\s*[{\[\]]|\{[ \t\r]*\n|\[\s*["\d-][^\[\]\n]*,[^\[\]\n]*\]\r?(\n|$))`)
	// matrixMarketStart ends within the row that has the size of the matrix, which could pass for an edge.
	matrixMarketStart = regexp.MustCompile(`^%%?MatrixMarket.*\n(%.*\n)*\s*\d+[ \t]+\d+[ \t]+\d`)
	binaryStart       = regexp.MustCompile(`^[^\n"]*\x00`)

	// sqlStatement matches text that starts with a statement of a dump.
	sqlStatement = regexp.MustCompile(`(?i)^[ \t]*(` +
		`(INSERT|REPLACE)( +IGNORE)? +INTO +\S+\s*(\(|VALUES)|CREATE +TABLE +[^(\n]+\s*\(|COPY .* FROM stdin|` +
		`(CREATE +DATABASE|DROP +TABLE|SET +\w+ ?=|PRAGMA +\w+=).*;)`)
)

// isSQLDump ignores statements that may be part of a value, because they are in quotes or in tab-separated text.
func isSQLDump(head []byte) bool {
	firstLine, _, _ := bytes.Cut(head, []byte("\n"))
	if bytes.Contains(bytes.TrimSpace(firstLine), []byte("\t")) {
		head = firstLine
	}

	// Any line may start the first statement, because each tool puts other comments and warnings before it. An
	// unanchored expression would take many times as long as this loop.
	for rest := quotedText.ReplaceAll(head, []byte("x")); len(rest) > 0; _, rest, _ = bytes.Cut(rest, []byte("\n")) {
		if sqlStatement.Match(rest) {
			return true
		}
	}
	return false
}

// checkTextFormat returns an error if the decoded start of a file could be mistaken for rows.
func checkTextFormat(file string, head []byte, opts Options) error {
	switch matrix := matrixMarketStart.Find(head); {
	case isSQLDump(head):
		return unsupported(file, "an SQL dump",
			"load it into a database, and then export the table as CSV or copy it with `liana migrate`")

	case binaryStart.Match(head):
		return fmt.Errorf("%s is not text, because it starts with %.16q; if it is UTF-16, add --encoding utf-16le or "+
			"--encoding utf-16be; if it is an archive, or has another compression than gzip, bzip2 or zstd, "+
			"extract the data; otherwise convert it to CSV, JSON Lines or Parquet", file, head)

	case jsonDocumentStart.Match(head):
		// Versions of jq before 1.7 round long IDs without a warning.
		return unsupported(file, "JSON that does not have one object per line", "for an array of objects, run "+
			"`python3 -c 'import json, sys; [print(json.dumps(r)) for r in json.load(sys.stdin)]' < FILE` "+
			"and pipe its output to this command, with - as the file")

	case matrix != nil && opts.SkipLines == 0:
		comments := bytes.Count(matrix, []byte("\n"))
		return fmt.Errorf("%s is a Matrix Market file; add --skip-lines %d if its first row is the size of the "+
			"matrix, or --skip-lines %d if that row is an edge", file, comments+1, comments)
	}
	return nil
}
