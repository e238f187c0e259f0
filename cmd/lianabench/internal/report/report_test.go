package report

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
)

func sampleReport() *Report {
	quantiles := func(f float64) []measure.Quantile {
		return []measure.Quantile{
			{Percent: 0, Micros: 100 * f}, {Percent: 50, Micros: 800 * f}, {Percent: 99, Micros: 5000 * f},
			{Percent: 99.9, Micros: 20_000 * f}, {Percent: 99.99, Micros: 30_000 * f},
			{Percent: 100, Micros: 90_000 * f},
		}
	}
	return &Report{
		Title: "A <report> & more", Command: `lianabench run --mix "write"`,
		Started: time.Date(2026, 1, 2, 3, 4, 0, 0, time.UTC), Seconds: 125.5,
		Machine: measure.Machine{
			Cores: 2, CPU: "test", MemoryMiB: 4096, Kernel: "6.1", Go: "go1.26", FileSystem: "ext4",
			FsyncP50us: 500, FsyncP99us: 900,
		},
		Metrics: []Metric{{Name: "failover time", Unit: "s", Value: measure.Spread{Median: 4, Min: 3, Max: 5}}},
		Loads: []Comparison{{Name: "write", Description: "64 callers", Unit: "likes", Rounds: 3, Cells: []Cell{
			{Label: "liana", Target: "liana", PerRound: []float64{20_000, 21_000, 22_000},
				Rate:    measure.Spread{Median: 21_000, Min: 20_000, Max: 22_000},
				Latency: quantiles(1), ServerCPU: measure.Spread{Median: 41, Min: 40, Max: 45},
				PeakResident: 300 << 20,
				Kinds:        []KindLatency{{Kind: "add", Calls: 12_345, P50: 800, P99: 5000}}},
			{Label: "<script>", Target: "x", Rate: measure.Spread{Median: 7000, Min: 6500, Max: 7100},
				Latency: quantiles(3), Errors: 2, FirstError: "boom <b>", Missed: 7},
		}, Ratios: []Ratio{{Name: "liana / x", Rate: measure.Spread{Median: 3, Min: 2.9, Max: 3.1}}}}},
		Systems: []System{{Name: "liana", Settings: []string{"4 shards"}, PeakResident: 400 << 20}},
		Notes:   []string{"a note"},
	}
}

func TestWriteTable(t *testing.T) {
	var b bytes.Buffer
	if err := sampleReport().WriteTable(&b); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"21,000 (20,000–22,000)", "3.00 (2.90–3.10)", "41.0 (40.0–45.0)",
		"2 errors: boom <b>; 7 scheduled calls missed",
		"4.00 (3.00–5.00)", "Note: a note", "fsync of 4 KiB 500 µs"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("the table lacks %q:\n%s", want, b.String())
		}
	}
}

type brokenWriter struct{}

func (brokenWriter) Write([]byte) (int, error) { return 0, errors.New("broken") }

func TestTableReportsAWriteError(t *testing.T) {
	if err := sampleReport().WriteTable(brokenWriter{}); err == nil {
		t.Error("got nil, want an error")
	}
}

func TestJSONRoundTrip(t *testing.T) {
	var b bytes.Buffer
	if err := sampleReport().WriteJSON(&b); err != nil {
		t.Fatal(err)
	}
	var decoded Report
	if err := json.Unmarshal(b.Bytes(), &decoded); err != nil {
		t.Fatal(err)
	}
	if decoded.Loads[0].Cells[0].Rate.Median != 21_000 || decoded.Metrics[0].Value.Median != 4 {
		t.Errorf("%+v", decoded)
	}
}

func TestNumberFormatting(t *testing.T) {
	for v, want := range map[float64]string{0: "0", 0.5: "0.50", 12.34: "12.3", 123.4: "123", 1234: "1,234",
		1234567: "1,234,567", -1234: "-1,234"} {
		if got := Number(v); got != want {
			t.Errorf("Number(%v) = %q, want %q", v, got, want)
		}
	}
	for v, want := range map[float64]string{0: "–", 1.4: "1 µs", 1500: "1.5 ms", 250_000: "250 ms", 2e6: "2.0 s"} {
		if got := Micros(v); got != want {
			t.Errorf("Micros(%v) = %q, want %q", v, got, want)
		}
	}
	for v, want := range map[uint64]string{0: "–", 2048: "2 KiB", 5 << 20: "5 MiB", 3 << 29: "1.50 GiB"} {
		if got := Bytes(v); got != want {
			t.Errorf("Bytes(%v) = %q, want %q", v, got, want)
		}
	}
}

func TestRatiosPairTheRounds(t *testing.T) {
	c := Comparison{Cells: []Cell{{Label: "a"}, {Label: "b"}}}
	a, b := &c.Cells[0], &c.Cells[1]
	a.PerRound, b.PerRound = []float64{2, 20}, []float64{1, 10}
	a.ServerCPUPerRound, b.ServerCPUPerRound = []float64{3, 30}, []float64{1, 10}
	a.ClientCPUPerRound, b.ClientCPUPerRound = []float64{4, 40}, []float64{1, 10}
	a.P999PerRound, b.P999PerRound = []float64{5, 50}, []float64{1, 10}
	c.SetRatios()

	always := func(v float64) measure.Spread { return measure.Spread{Median: v, Min: v, Max: v} }
	want := Ratio{Name: "a / b", Rate: always(2), ServerCPU: always(3), ClientCPU: always(4), P999: always(5)}
	if len(c.Ratios) != 1 || c.Ratios[0] != want {
		t.Errorf("got %+v, want %+v", c.Ratios, want)
	}
}
