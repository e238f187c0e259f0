package datafile

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
)

// readAll reads file from the given position, and returns a description and the end position of
// each record. Spaces are kept, because package csv does not quote those at the end of a value.
func readAll(file string, at Bookmark, delimiter string) (texts []string, ends []Bookmark) {
	d := dialect{terminator: '\n', delimiter: delimiter, quoting: quoteCSV, keepSpaces: true}
	switch delimiter {
	case "::":
		d.quoting = quoteNone
	case "\t":
		d.quoting = quoteBackslash
	}
	r := newRecordReader(strings.NewReader(file[at.Offset:]), d, at)
	for {
		var row Record
		err := r.next(&row)
		var bad *RecordError
		switch {
		case errors.Is(err, io.EOF):
			return texts, ends
		case errors.As(err, &bad):
			texts = append(texts, fmt.Sprintf("%d bad: %v", row.Number, err))
		default:
			texts = append(texts, fmt.Sprintf("%d: %q", row.Number, row.Fields))
		}
		ends = append(ends, row.After)
	}
}

// checkResume verifies that reading can resume after any record with the same results.
func checkResume(t *testing.T, file, delimiter string) {
	t.Helper()
	texts, ends := readAll(file, Bookmark{}, delimiter)
	for i, end := range ends {
		if rest, _ := readAll(file, end, delimiter); fmt.Sprint(rest) != fmt.Sprint(texts[i+1:]) {
			t.Fatalf("file %q after record %d (%+v): got\n%s\nwant\n%s", file, i, end, rest, texts[i+1:])
		}
	}
}

// randomFile returns random text that is dense in quotes, delimiters and line breaks.
func randomFile(rng *rand.Rand, n int) string {
	pieces := []string{
		",", "\"", "\"\"", "\n", "\r\n", "\r", "a", "12", "\ufeff", "::", "\n\n", " ", "\t", `\`, ",\"x\",", "\"a\nb\"",
	}
	var file strings.Builder
	for range rng.IntN(n) {
		file.WriteString(pieces[rng.IntN(len(pieces))])
	}
	return file.String()
}

func TestResumeAfterAnyRecord(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 1))
	for range 500 {
		file := randomFile(rng, 40)
		checkResume(t, file, ",")
		checkResume(t, file, "::")
		checkResume(t, file, "\t")
		checkResume(t, file, whitespace)
	}
}

func TestResumeAfterLongLines(t *testing.T) {
	long := strings.Repeat("x", 100_000) // larger than the reader's buffer
	checkResume(t,
		"1,2\n1,"+long+"\n3,4\n\""+long+"\n"+long+"\",5\n6,7\n1,"+strings.Repeat("y", MaxRecordBytes)+"\n8,9", ",")
}

func FuzzRecords(f *testing.F) {
	f.Add("1,2\n\"a\"\"\nb\",3\r\n", ",")
	f.Add("1::2\n", "::")
	f.Add("\ufeff\"\n\"\n\"x", ",")
	f.Fuzz(func(t *testing.T, file, delimiter string) {
		if delimiter != "" && (&Options{Delimiter: delimiter}).validate() == nil {
			checkResume(t, file, delimiter)
		}
	})
}

func TestReadsEncodingCSVOutput(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 7))
	for range 500 {
		var want [][]string
		for range rng.IntN(8) {
			row := []string{"x"} // A record with one empty field would be a blank line.
			for range rng.IntN(4) {
				// Omit \r, because \r\n inside a field may not survive a CSV round trip.
				row = append(row, strings.ReplaceAll(randomFile(rng, 6), "\r", ""))
			}
			want = append(want, row)
		}
		var file bytes.Buffer
		w := csv.NewWriter(&file)
		if err := w.WriteAll(want); err != nil {
			t.Fatal(err)
		}
		texts, _ := readAll(file.String(), Bookmark{}, ",")
		if len(texts) != len(want) {
			t.Fatalf("%q: got %q", file.String(), texts)
		}
		for i, text := range texts {
			if _, fields, _ := strings.Cut(text, ": "); fields != fmt.Sprintf("%q", want[i]) {
				t.Fatalf("%q: got %s, want %q", file.String(), text, want[i])
			}
		}
	}
}
