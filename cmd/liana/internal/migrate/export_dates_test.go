package migrate_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"
)

// These are the step and the keep of the metric in testdata/exports/schema.yaml.
const (
	exportedStep = 30 * 24 * time.Hour
	exportedKeep = 3650 * 24 * time.Hour
)

// exportedDates holds the periods.since of that metric, and the start and the end of its only period, in microseconds.
var exportedDates = []int64{1702944000000000, 1705536000000000, 1708128000000000}

// A dateShift moves exportedDates by whole periods, because a cluster does not keep a period forever.
type dateShift time.Duration

// usableShifts returns the shift that makes the period recent, and none at all while a cluster still keeps it.
func usableShifts() map[string]dateShift {
	age := time.Since(time.UnixMicro(exportedDates[0]))
	shifts := map[string]dateShift{"recent": dateShift(age.Truncate(exportedStep) - 3*exportedStep)}
	if age < exportedKeep-exportedStep {
		shifts["original"] = 0
	}
	return shifts
}

func (s dateShift) of(micros int64) int64 { return micros + time.Duration(s).Microseconds() }

// forward shifts the dates in an export or in its schema.
func (s dateShift) forward(text string) string {
	inSchema := func(micros int64) string { return time.UnixMicro(micros).UTC().Format(time.RFC3339) }
	pairs := []string{inSchema(exportedDates[0]), inSchema(s.of(exportedDates[0]))}
	for _, date := range exportedDates {
		pairs = append(pairs, fmt.Sprint(date), fmt.Sprint(s.of(date)))
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// back reverses the shift in the result of canonicalExport.
func (s dateShift) back(text []byte) []byte {
	var pairs []string
	for _, date := range exportedDates {
		pairs = append(pairs, fmt.Sprint(s.of(date)), fmt.Sprint(date))
	}
	return []byte(strings.NewReplacer(pairs...).Replace(string(text)))
}

// copyExports returns a directory with the exports of dir, in which the counters have the shifted dates.
func (s dateShift) copyExports(t *testing.T, dir string) string {
	t.Helper()
	if s == 0 {
		return dir
	}

	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}

	for _, format := range exportFormats {
		name := filepath.Join(copied, "counters."+format)
		contents := readExportFile(t, name)
		shifted := []byte(s.forward(contents))
		if format == "parquet" {
			shifted = s.forwardParquet(t, contents)
		}
		if err := os.WriteFile(name, shifted, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return copied
}

func (s dateShift) forwardParquet(t *testing.T, contents string) []byte {
	t.Helper()
	schema, rows := readParquet(t, contents)
	for _, row := range rows {
		for i, v := range row {
			if v.Kind() == parquet.Int64 && slices.Contains(exportedDates, v.Int64()) {
				row[i] = parquet.Int64Value(s.of(v.Int64())).Level(v.RepetitionLevel(), v.DefinitionLevel(), v.Column())
			}
		}
	}

	var out bytes.Buffer
	w := parquet.NewGenericWriter[any](&out, schema)
	if _, err := w.WriteRows(rows); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}
