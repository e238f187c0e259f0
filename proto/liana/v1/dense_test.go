package lianav1

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
)

var sampleShape = DenseShape{Rows: 2, Counts: 1, Metrics: 1, Windows: 1, ViewerEdges: 2, TopLabels: 1, Details: true}

// samplePage encodes a page of sampleShape whose last metric has the given value.
func samplePage(t testing.TB, metric int64) []byte {
	var table DenseTable
	table.Reset(sampleShape)
	copy(table.Values(0), []int64{1, 2})
	copy(table.Values(1), []int64{3, metric})
	copy(table.Values(2), []int64{5, 6})
	table.Edges(1).Set(1)

	labels := table.Labels(0)
	for _, name := range []string{"a", "b", "cd"} {
		labels.AddName(name)
	}
	labels.AddPair(2, 9)
	labels.AddPair(0, 8)
	labels.EndRow(7)
	labels.EndRow(0)

	for column := range sampleShape.ViewerEdges {
		err := table.AddDetails(column, func(_ int, buf []byte) (int64, []byte, error) {
			buf, err := proto.MarshalOptions{}.MarshalAppend(buf, &EdgeDetails{ExpireAt: 12})
			return 11, buf, err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return table.Append(nil)
}

func TestDenseTableFollowsTheFormat(t *testing.T) {
	want := strings.ReplaceAll("04"+
		"01000000 02000000 03000000 ffffffff 05000000 06000000"+ // values
		"00 02"+ // edges
		"07000000 0161 0162 026364"+ // names
		"00000000 02000000 02000000 07000000 00000000"+ // offsets and other
		"02000000 09000000 00000000 08000000"+ // pairs
		"00000000 00000000 00000000"+ // the details of the first column
		"00000000 00000000 0a000000 0b00000000000000 200c", " ", "")
	if got := hex.EncodeToString(samplePage(t, 1<<32-1)); got != want {
		t.Errorf("the page is\n%s, want\n%s", got, want)
	}
}

func TestExpandRestoresEveryColumn(t *testing.T) {
	for _, metric := range []int64{4, 1<<32 - 1, 1 << 32, -1} {
		got := &GetVerticesResponse{Dense: samplePage(t, metric), MetricWindows: []*WindowColumn{{}}}
		if err := got.Expand(sampleShape); err != nil {
			t.Fatal(err)
		}

		want := &GetVerticesResponse{
			Counts:        []*ValueColumn{{Values: []int64{1, 2}}},
			Metrics:       []*ValueColumn{{Values: []int64{3, metric}}},
			MetricWindows: []*WindowColumn{{Values: []int64{5, 6}}},
			ViewerEdges: []*ViewerEdgeColumn{
				{Exists: []bool{false, false}},
				{Exists: []bool{false, true}, Details: []*EdgeDetails{{Time: 11, ExpireAt: 12}}},
			},
			TopLabels: []*LabelsColumn{{
				Labels:       []string{"cd", "a"},
				Offsets:      []uint32{0, 2, 2},
				LabelIndexes: []uint32{0, 1},
				Counts:       []uint64{9, 8},
				Other:        []uint64{7, 0},
			}},
		}
		if !proto.Equal(got, want) {
			t.Errorf("the page is %v, want %v", got, want)
		}
	}
}

func TestParseDenseRejectsWrongSizes(t *testing.T) {
	page := samplePage(t, 4)
	for n := range len(page) {
		if _, err := ParseDense(page[:n], sampleShape); err == nil {
			t.Errorf("the first %d of %d bytes were accepted", n, len(page))
		}
	}
	if _, err := ParseDense(append(page, 0), sampleShape); err == nil {
		t.Error("an extra byte was accepted")
	}
}

func TestDensePageIsReadWithoutAllocating(t *testing.T) {
	data := samplePage(t, 4)
	var sum int64
	allocs := testing.AllocsPerRun(10, func() {
		p, _ := ParseDense(data, sampleShape)
		labels, details := p.Labels(0), p.Details(1)
		name, _ := labels.Pair(0)
		time, _ := details.At(1)
		sum = p.Counts(0).At(1) + p.Metrics(0).At(1) + p.Windows(0).At(1) + int64(name) + time
	})
	if want := int64(2 + 4 + 6 + 2 + 11); sum != want || allocs != 0 {
		t.Errorf("read a sum of %d with %v allocations, want %d with none", sum, allocs, want)
	}
}

// FuzzParseDense checks that every part of an accepted page can be read.
func FuzzParseDense(f *testing.F) {
	for _, page := range [][]byte{samplePage(f, 4), samplePage(f, -1)} {
		for i := range page {
			damaged := slices.Clone(page)
			damaged[i] ^= 0x81
			f.Add(damaged, uint8(2), uint8(2), uint8(1))
		}
	}

	f.Fuzz(func(t *testing.T, data []byte, rows, edges, labels uint8) {
		shape := sampleShape
		shape.Rows, shape.ViewerEdges, shape.TopLabels = int(rows), int(edges), int(labels)
		p, err := ParseDense(data, shape)
		if err != nil {
			return
		}

		for column := range shape.ViewerEdges {
			details := p.Details(column)
			for row := range shape.Rows {
				if _, message := details.At(row); !bytes.Contains(data, message) {
					t.Fatalf("row %d has details from outside the page", row)
				}
			}
		}

		resp := &GetVerticesResponse{Dense: data, MetricWindows: []*WindowColumn{{}}}
		if resp.Expand(shape) != nil {
			return // The message of an edge is damaged.
		}
		for _, c := range resp.TopLabels {
			if !slices.IsSorted(c.Offsets) || int(c.Offsets[rows]) != len(c.Counts) {
				t.Fatalf("a column with %d pairs has the offsets %v", len(c.Counts), c.Offsets)
			}
		}
	})
}
