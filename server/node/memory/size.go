package memory

import (
	"fmt"
	"math"
	"strconv"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/dustin/go-humanize"
)

// Size is an amount of memory in bytes. Its text form is "auto" or a number with an optional unit,
// such as "1GiB" or "1.5GB".
type Size int64

const (
	// Auto selects half of the memory of the machine or container.
	Auto Size = 0
	// Min and Max are the limits of a node's memory setting.
	Min Size = 256 << 20
	Max Size = 16 << 40
)

// String returns the exact size in the largest binary unit that divides it.
func (s Size) String() string {
	if s == Auto {
		return "auto"
	}
	units := []string{"B", "KiB", "MiB", "GiB", "TiB"}
	for len(units) > 1 && s%1024 == 0 {
		s = s / 1024
		units = units[1:]
	}
	return strconv.FormatInt(int64(s), 10) + units[0]
}

// MarshalText implements encoding.TextMarshaler.
func (s Size) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Size) UnmarshalText(text []byte) error {
	if string(text) == "auto" {
		*s = Auto
		return nil
	}
	n, err := humanize.ParseBytes(string(text))
	if err != nil || n == 0 || n > math.MaxInt64 {
		return fmt.Errorf(`memory: %q (allowed: "auto" or a size such as 512MiB or 8GiB)`, text)
	}
	*s = Size(n)
	return nil
}

// resolve replaces Auto with a size for this machine.
func (s Size) resolve() Size {
	if s != Auto {
		return s
	}
	return autoSize(memlimit.FromSystem, memlimit.FromCgroup)
}

// autoSize returns half of the lowest known limit. The other half is left for the operating
// system's file cache, which serves the reads that miss the block cache.
func autoSize(limits ...memlimit.Provider) Size {
	lowest := uint64(math.MaxUint64)
	for _, limit := range limits {
		if n, err := limit(); err == nil {
			lowest = min(lowest, n)
		}
	}
	if lowest == math.MaxUint64 {
		return 1 << 30
	}
	const mib = 1 << 20
	return min(max(Size(lowest/2/mib*mib), Min), Max)
}
