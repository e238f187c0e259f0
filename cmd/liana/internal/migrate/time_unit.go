package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

const (
	// sampleTimes is the number of times from which a wrong unit is detected.
	sampleTimes = 1000
	// maxSampleRows limits the search for them, because the first rows may have no time.
	maxSampleRows = 100_000

	allow1970Remedy = "if these times are correct, use --allow-1970"
)

// unitCheck detects a unit that puts the times of a source in 1970.
type unitCheck struct {
	unit timeUnit
	// next returns the time of the next row as the source stores it, or nil if the row has none. It
	// returns io.EOF after the last row.
	next func() ([]byte, error)
	// useUnit returns the flags that select the unit of another time role, such as time_s.
	useUnit func(role string) string
	// remedy is shown if no unit gives a plausible time.
	remedy string
}

// run returns an error if most of the first numeric times are in 1970.
func (c unitCheck) run(ctx context.Context) error {
	var times, numbers, early int
	var example []byte
	for n := 0; n < maxSampleRows && times < sampleTimes && ctx.Err() == nil; n++ {
		field, err := c.next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil && !isRowError(err) {
			return err
		}
		if err != nil || isMissingTime(field) { // The import reports these rows when it reads them again.
			continue
		}
		times++
		if micros, err := parseEpoch(field, c.unit); err == nil && micros > 0 {
			if numbers++; micros < endOf1970 {
				early, example = early+1, append(example[:0], field...)
			}
		}
	}
	if 2*early <= numbers {
		return ctx.Err()
	}
	return c.unitError(example)
}

func (c unitCheck) unitError(example []byte) error {
	remedy := c.remedy
	for _, other := range []string{"time_us", "time_ms", "time_s"} {
		micros, err := parseEpoch(example, timeUnits[other])
		if err == nil && micros >= minPlausibleTime && micros <= time.Now().Add(maxFutureTime).UnixMicro() {
			remedy = fmt.Sprintf("as %s it is %s, so use %s (or --allow-1970 to keep the unit)",
				timeUnits[other].name, cli.FormatTime(micros), c.useUnit(other))
		}
	}
	micros, _ := parseEpoch(example, c.unit)
	return fmt.Errorf("nothing was written, because the times are in 1970: %s as %s is %s; %s",
		example, c.unit.name, cli.FormatTime(micros), remedy)
}
