package api

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph/snapshot"
)

func TestVertexTableJoinsPages(t *testing.T) {
	values := []snapshot.ExportedValue{
		{ID: 7, Metric: 1, Value: 10},
		{ID: 7, Metric: 2, Value: 20},
		{ID: 8, Metric: 3, Value: 30}, // No column has this metric.
		{ID: 9, Metric: 1, Value: 40},
		{ID: 9, Metric: 2, Value: 50},
	}

	for end := range len(values) + 1 {
		table := &vertexTable{width: 2, columns: map[snapshot.ExportedValue][]int{{Metric: 1}: {0}, {Metric: 2}: {1}}}
		var rows []vertexRow
		for _, page := range []snapshot.ExportPage{{Values: values[:end]}, {}, {Values: values[end:], Done: true}} {
			rows = append(rows, table.add(page)...)
		}

		if got, want := fmt.Sprint(rows), "[{7 [10 20]} {9 [40 50]}]"; got != want {
			t.Errorf("with %d values in the first page, got the rows %s, want %s", end, got, want)
		}
	}
}
