package report

import (
	"cmp"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
)

// MatrixRow compares the cost of one feature, through one interface and on one size of input, with that of a peer.
type MatrixRow struct {
	Feature   string `json:"feature"`
	Interface string `json:"interface"`
	Size      string `json:"size"`
	Peer      string `json:"peer"`
	// Cost says what was timed, such as "server CPU".
	Cost string `json:"cost"`
	// Ratio holds Liana's cost divided by the peer's, computed for each round.
	Ratio measure.Spread `json:"ratio"`
	// LianaPerRound and PeerPerRound hold the cost of a call in each round.
	LianaPerRound []float64 `json:"liana_us_per_round"`
	PeerPerRound  []float64 `json:"peer_us_per_round"`
	// CheckedRows is the number of rows of answers on which both systems have agreed.
	CheckedRows int `json:"checked_rows"`
	// ServerResident and CommandResident are the peak memory of the largest Liana node, and of the liana command.
	ServerResident  uint64 `json:"server_peak_resident_bytes"`
	CommandResident uint64 `json:"command_peak_resident_bytes,omitempty"`
	// Error says why the row has no results.
	Error string `json:"error,omitempty"`
}

// SortMatrix puts the failed rows first, and then the highest ratios.
func SortMatrix(rows []MatrixRow) {
	slices.SortStableFunc(rows, func(a, b MatrixRow) int {
		switch {
		case a.Error != "" && b.Error == "":
			return -1
		case a.Error == "" && b.Error != "":
			return 1
		}
		return cmp.Compare(b.Ratio.Median, a.Ratio.Median)
	})
}

// writeMatrix writes a table in Markdown.
func (t *tableWriter) writeMatrix(rows []MatrixRow) {
	if len(rows) == 0 {
		return
	}

	t.writeLine("\n| Feature | Interface | Size | Ratio | Liana | Peer | Cost | Server memory | Command memory |")
	t.writeLine("|---|---|---|---|---|---|---|---|---|")
	for _, r := range rows {
		ratio := formatSpread(r.Ratio)
		if r.Error != "" {
			ratio = "failed"
		}

		columns := []string{
			r.Feature, r.Interface, r.Size, ratio, formatCost(r.LianaPerRound),
			formatCost(r.PeerPerRound) + " (" + r.Peer + ")", r.Cost, Bytes(r.ServerResident), Bytes(r.CommandResident),
		}
		t.writeLine("| %s |", strings.Join(columns, " | "))
	}
}

// formatCost formats the median of durations that are given in microseconds. Below 10 µs, it keeps the decimals.
func formatCost(perRound []float64) string {
	median := measure.SpreadOf(perRound).Median
	if median > 0 && median < 10 {
		return Number(median) + " µs"
	}
	return Micros(median)
}
