package report

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
)

func TestMatrixIsMarkdownWithTheWorstRowFirst(t *testing.T) {
	r := Report{Matrix: []MatrixRow{
		{
			Feature: "Feed", Interface: "Go", Size: "20 notes", Peer: "PostgreSQL", Cost: "server CPU",
			Ratio:         measure.Spread{Median: 0.5, Min: 0.4, Max: 0.6},
			LianaPerRound: []float64{4, 6, 5}, PeerPerRound: []float64{10, 10, 10}, ServerResident: 100 << 20,
		},
		{
			Feature: "Export", Interface: "CLI", Size: "9 edges", Peer: "PostgreSQL", Cost: "elapsed time",
			Ratio:         measure.Spread{Median: 300, Min: 300, Max: 300},
			LianaPerRound: []float64{3e6}, PeerPerRound: []float64{1e4},
			ServerResident: 200 << 20, CommandResident: 40 << 20,
		},
		{Feature: "GET", Interface: "RESP", Size: "1 key", Peer: "Redis", Cost: "server CPU", Error: "no leader"},
	}}
	SortMatrix(r.Matrix)

	var out strings.Builder
	if err := r.WriteTable(&out); err != nil {
		t.Fatal(err)
	}

	const want = `
| Feature | Interface | Size | Ratio | Liana | Peer | Cost | Server memory | Command memory |
|---|---|---|---|---|---|---|---|---|
| GET | RESP | 1 key | failed | – | – (Redis) | server CPU | – | – |
| Export | CLI | 9 edges | 300 | 3.0 s | 10.0 ms (PostgreSQL) | elapsed time | 200 MiB | 40 MiB |
| Feed | Go | 20 notes | 0.50 (0.40–0.60) | 5.00 µs | 10 µs (PostgreSQL) | server CPU | 100 MiB | – |
`
	if !strings.HasSuffix(out.String(), want) {
		t.Errorf("got\n%s\nwant it to end with%s", &out, want)
	}
}
