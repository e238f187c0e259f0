package cli

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"
	"unicode/utf8"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// QuotaZoneHelp explains the optional time zone of a QuotaFlag.
const QuotaZoneHelp = "periods are aligned to UTC unless a zone follows, as in 1d+08:00 or 1d@Europe/Berlin"

var quotaSyntax = regexp.MustCompile(`^(.+)=(\d+)/(\d{1,9})([smhdw])(?:([+-]\d\d:\d\d)|@([^=]+))?$`)

// QuotaFlag is a pflag.Value for NAME=LIMIT/PERIOD. The server checks the ranges of the fields.
type QuotaFlag struct {
	Quota *lianav1.Quota // nil if the flag is not set
	text  string
}

func (f *QuotaFlag) String() string { return f.text }

// Type returns the placeholder for the value in help texts.
func (f *QuotaFlag) Type() string { return "NAME=LIMIT/PERIOD" }

// Set parses the value of the flag.
func (f *QuotaFlag) Set(text string) error {
	if f.Quota != nil {
		return errors.New("a write can have only one quota")
	}

	parts := quotaSyntax.FindStringSubmatch(text)
	if parts == nil || !utf8.ValidString(text) {
		return errors.New("want NAME=LIMIT/PERIOD, such as likes=100/1d, likes=100/1d+08:00 or " +
			"likes=100/1d@Europe/Berlin; the units are s, m, h, d and w")
	}

	limit, err := ParseInt("LIMIT", parts[2])
	if err != nil {
		return err
	}
	periods, _ := strconv.ParseInt(parts[3], 10, 64) // The syntax guarantees a valid number and unit.
	unit, _ := UnitMicros(parts[4], true)

	offset := 0
	if parts[5] != "" {
		zone, err := time.Parse("-07:00", parts[5])
		if err != nil {
			return errors.New("want a UTC offset from -18:00 to +18:00")
		}
		_, offset = zone.Zone()
	}

	f.text = text
	f.Quota = &lianav1.Quota{
		Name:             parts[1],
		Limit:            limit,
		PeriodSeconds:    periods * (unit / 1e6),
		UtcOffsetSeconds: int32(offset),
		TimeZone:         parts[6],
	}
	return nil
}

// AppendQuotaColumns appends the columns for the status of a quota, if any, to a table with one row.
func AppendQuotaColumns(header, row string, status *lianav1.QuotaStatus) (string, string) {
	if status == nil {
		return header, row
	}
	return header + "\tREMAINING\tRESETS", fmt.Sprintf("%s\t%d\t%s", row, status.Remaining, FormatTime(status.ResetAt))
}
