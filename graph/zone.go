package graph

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"sort"
	"strings"
	"time"
	_ "time/tzdata" // LoadZone must work in a container that has no zone files.
)

const (
	// lastZoneYear is the last year for which LoadZone records the changes of a zone.
	lastZoneYear = 2099

	// shiftLayout shows both when an offset begins and what it is.
	shiftLayout = "2006-01-02T15:04-07:00"

	// startOf2020 limits the history of a zone that matters for periods of hours, which are kept for only months.
	startOf2020 = 1_577_836_800e6

	maxZoneName = 64 // bytes
)

var validZoneName = regexp.MustCompile(fmt.Sprintf(`^[A-Za-z][\w/+-]{0,%d}$`, maxZoneName-1))

// A Zone is a named time zone with all of its offsets from UTC. It is immutable.
//
// Unlike a time.Location, it can be stored. Replicas that read it from the schema therefore agree on every date, even
// if the zone databases of their machines differ.
type Zone struct {
	Name string

	id     uint16  // unique in the history of a cluster's schema, or 0 outside of a schema
	shifts []shift // in ascending order; the first is at 0 and also holds before, and the last holds forever
}

// A shift is the beginning of an offset. Both fields are whole minutes, in microseconds.
type shift struct {
	at     int64 // since 1970
	offset int64 // east of UTC
}

// LoadZone reads a zone, such as Europe/Berlin, from the zone database of this process. The state machine must never
// call it.
func LoadZone(name string) (*Zone, error) {
	location, err := time.LoadLocation(name)
	if err != nil || name == "" || name == "Local" {
		return nil, unknownZoneError(name)
	}

	z := &Zone{Name: name}
	for t := time.Unix(0, 0).In(location); t.Year() <= lastZoneYear; {
		_, seconds := t.Zone()
		offset := (time.Duration(seconds) * time.Second).Truncate(time.Minute)
		z.add(shift{at: t.Truncate(time.Minute).UnixMicro(), offset: offset.Microseconds()})

		_, end := t.ZoneBounds()
		if end.IsZero() {
			break
		}
		if !end.After(t) { // On the last day of a leap year, ZoneBounds can return an end that has passed.
			end = t.Add(day)
		}
		t = end
	}
	return z, nil
}

func unknownZoneError(name string) error {
	return fmt.Errorf("unknown time zone %.64q (allowed: an IANA name with its capitals, such as Europe/Berlin; "+
		"a fixed offset belongs in utc_offset)", name)
}

// ParseZone is the inverse of Zone.Offsets.
func ParseZone(name, offsets string) (*Zone, error) {
	z := &Zone{Name: name}
	previous := int64(math.MinInt64)
	for text := range strings.FieldsSeq(offsets) {
		t, err := time.Parse(shiftLayout, text)
		_, seconds := t.Zone()
		if err != nil || max(seconds, -seconds) > maxUTCOffsetSeconds {
			return nil, fmt.Errorf("invalid change of the offset %.64q (allowed: the local time at which an offset "+
				"of up to 18 hours begins, such as 2026-03-29T03:00+02:00)", text)
		}
		if t.UnixMicro() <= previous {
			return nil, fmt.Errorf("%s is not later than the change before it; list them in ascending order", text)
		}

		previous = max(t.UnixMicro(), 0)
		z.add(shift{at: t.UnixMicro(), offset: int64(seconds) * time.Second.Microseconds()})
	}

	if len(z.shifts) == 0 {
		return nil, fmt.Errorf("time zone %.64q has no offsets; list one, such as 1970-01-01T01:00+01:00", name)
	}
	return z, nil
}

// add appends s to a zone that is being built, unless it keeps the offset.
func (z *Zone) add(s shift) {
	if len(z.shifts) == 0 {
		z.shifts = []shift{{offset: s.offset}}
	} else if z.lastOffset() != s.offset {
		z.shifts = append(z.shifts, s)
	}
}

func (z *Zone) lastOffset() int64 { return z.shifts[len(z.shifts)-1].offset }

// Calendar returns the periods of z that have the given length.
func (z *Zone) Calendar(step time.Duration) Calendar {
	c := Calendar{Step: step, Zone: z}
	if !c.FollowsZone() {
		c.Offset = (time.Duration(z.lastOffset())*time.Microsecond%step + step) % step
	}
	return c
}

// Offsets lists the local times at which the offsets of z begin, separated by spaces.
func (z *Zone) Offsets() string {
	texts := make([]string, len(z.shifts))
	for i, s := range z.shifts {
		texts[i] = timeAtOffset(s.at, s.offset).Format(shiftLayout)
	}
	return strings.Join(texts, " ")
}

// timeAtOffset returns t in the fixed zone that is offset east of UTC. Both are in microseconds.
func timeAtOffset(t, offset int64) time.Time {
	if offset == 0 {
		return time.UnixMicro(t).UTC()
	}
	return time.UnixMicro(t).In(time.FixedZone("", int(offset/time.Second.Microseconds())))
}

// shiftIndex returns the index of the shift that holds at t.
func (z *Zone) shiftIndex(t int64) int {
	return sort.Search(len(z.shifts)-1, func(i int) bool { return z.shifts[i+1].at > t })
}

// offsetAt returns the offset at t. Both are in microseconds.
func (z *Zone) offsetAt(t int64) int64 { return z.shifts[z.shiftIndex(t)].offset }

// shiftsIn returns the changes of the offset that happen after since, and not after until.
func (z *Zone) shiftsIn(since, until int64) []shift {
	return slices.Clip(z.shifts[z.shiftIndex(since)+1 : z.shiftIndex(max(since, until))+1])
}

// firstTimeAt returns the first time at which the clocks of z show at least wall, which counts the microseconds since
// they showed 1970. That is the earlier time if they show it twice, and the end of the gap if they skip it.
func (z *Zone) firstTimeAt(wall int64) int64 {
	i := z.shiftIndex(wall - maxUTCOffsetSeconds*time.Second.Microseconds())
	t := wall - z.shifts[i].offset
	for _, next := range z.shifts[i+1:] {
		if t < next.at {
			break
		}
		t = max(wall-next.offset, next.at)
	}
	return t
}

// isAlignedTo reports whether all recent and future days of z begin together with a period of c, which must have
// periods of a constant length that divides a day.
func (z *Zone) isAlignedTo(c Calendar) bool {
	return !slices.ContainsFunc(z.shifts[z.shiftIndex(startOf2020):], func(s shift) bool {
		return (s.offset-c.Offset.Microseconds())%c.Step.Microseconds() != 0
	})
}

// firstDifference returns the first time at which z and other have different offsets, if there is one.
func (z *Zone) firstDifference(other *Zone) (at int64, differs bool) {
	at = math.MaxInt64
	for _, s := range slices.Concat(z.shifts, other.shifts) {
		if z.offsetAt(s.at) != other.offsetAt(s.at) {
			at = min(at, s.at)
		}
	}
	return at, at != math.MaxInt64
}

// withOffsetsFrom returns a copy of z that has the offsets of newer from the time t on.
func (z *Zone) withOffsetsFrom(t int64, newer *Zone) *Zone {
	joined := &Zone{Name: z.Name, id: z.id, shifts: slices.Clone(z.shifts[:z.shiftIndex(t-1)+1])}
	joined.add(shift{at: t, offset: newer.offsetAt(t)})
	for _, s := range newer.shiftsIn(t, math.MaxInt64) {
		joined.add(s)
	}
	return joined
}
