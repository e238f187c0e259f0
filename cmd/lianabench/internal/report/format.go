package report

import (
	"fmt"
	"math"

	"github.com/dustin/go-humanize"
)

// Number formats v with thousands separators and up to two decimal places.
func Number(v float64) string {
	switch a := math.Abs(v); {
	case a == 0:
		return "0"
	case a < 10:
		return fmt.Sprintf("%.2f", v)
	case a < 100:
		return fmt.Sprintf("%.1f", v)
	}

	return humanize.Commaf(math.RoundToEven(v))
}

// Micros formats a number of microseconds as µs, ms or s. Zero is shown as a dash.
func Micros(us float64) string {
	switch {
	case us == 0:
		return "–"
	case us < 1000:
		return fmt.Sprintf("%.0f µs", us)
	case us < 100_000:
		return fmt.Sprintf("%.1f ms", us/1000)
	case us < 1_000_000:
		return fmt.Sprintf("%.0f ms", us/1000)
	}
	return fmt.Sprintf("%.1f s", us/1e6)
}

// Bytes formats a size as KiB, MiB or GiB. Zero is shown as a dash.
func Bytes(b uint64) string {
	switch v := float64(b); {
	case b == 0:
		return "–"
	case v < 1<<20:
		return fmt.Sprintf("%.0f KiB", v/(1<<10))
	case v < 1<<30:
		return fmt.Sprintf("%.0f MiB", v/(1<<20))
	default:
		return fmt.Sprintf("%.2f GiB", v/(1<<30))
	}
}
