package verify

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
)

// scriptedSource returns the next of its counts and scans for each call.
type scriptedSource struct {
	counts []uint64
	scans  []datasource.Tally
}

func (s *scriptedSource) CountAll(context.Context) (uint64, error) {
	if len(s.counts) == 0 {
		return 0, errors.New("no count")
	}
	n := s.counts[0]
	s.counts = s.counts[1:]
	return n, nil
}

func (s *scriptedSource) Scan(_ context.Context, _ int, tally *datasource.Tally) (datasource.RowReader, error) {
	*tally = s.scans[0]
	s.scans = s.scans[1:]
	return noRows{}, nil
}

type noRows struct{}

func (noRows) Next(context.Context) (datasource.Row, error) { return datasource.Row{}, io.EOF }
func (noRows) Fraction() float64                            { return -1 }

func TestScanIsComparedWithCount(t *testing.T) {
	scan := func(items, digest uint64) datasource.Tally {
		return datasource.Tally{Items: items, Digest: digest, Noun: "row"}
	}
	type scans = []datasource.Tally
	steady := []uint64{900, 900, 900, 900, 900, 900}

	for _, test := range []struct {
		name      string
		source    scriptedSource
		wantError string
	}{
		{"growing", scriptedSource{[]uint64{900}, scans{scan(950, 1)}}, ""},
		{"shrinking", scriptedSource{[]uint64{900, 400}, scans{scan(600, 1)}}, ""},
		{"changing", scriptedSource{steady[:4], scans{scan(890, 1), scan(895, 2)}}, ""},
		{"short once", scriptedSource{steady[:3], scans{scan(899, 1), scan(900, 2)}}, ""},
		{"one row skipped", scriptedSource{steady, scans{scan(899, 1), scan(899, 1), scan(899, 1)}}, "only 899"},
		{"many rows skipped", scriptedSource{steady[:2], scans{scan(300, 1)}}, "only 300"},
		{"failed count", scriptedSource{steady[:1], scans{scan(899, 1)}}, "no count"},
	} {
		t.Run(test.name, func(t *testing.T) {
			first, err := countedScan(t.Context(), &test.source, func(datasource.RowReader) error { return nil })
			if err == nil {
				err = confirmScan(t.Context(), &test.source, first)
			}

			if err == nil && test.wantError != "" {
				t.Errorf("got no error, want %q", test.wantError)
			}
			if err != nil && !strings.Contains(err.Error(), cmp.Or(test.wantError, "no error")) {
				t.Errorf("got the error %v, want %q", err, test.wantError)
			}
			if len(test.source.counts)+len(test.source.scans) > 0 {
				t.Errorf("the source was not asked for %+v", test.source)
			}
		})
	}
}
