package graph

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A schema stores the offsets of each time zone that it names. Only resolveZones reads the zone database, on the one
// node that turns a schema file into a new version.

const (
	// maxZones keeps a schema well below its limit of 512 KiB. A zone with summer time takes 6 KB.
	maxZones = 50

	// zoneChangeLead is how long after a schema change the new offsets of a zone begin at the earliest. All shards have
	// adopted the schema by then, and no period that has a value gets another start.
	zoneChangeLead = time.Hour

	// utcOffsetLayout is the format of the option utc_offset.
	utcOffsetLayout = "-07:00"
)

type zoneDoc struct {
	Name string `yaml:"name" json:"name,omitempty" level:"2"`
	ID   uint16 `yaml:"-" json:"id,omitempty" level:"2"`
	// Refresh replaces the future offsets with those of the zone database.
	Refresh bool `yaml:"refresh,omitempty" json:"-"`
	// Offsets is part of a schema file, so that a tool, or a cluster that imports an export, has the same dates.
	Offsets string `yaml:"offsets,omitempty" json:"offsets,omitempty" level:"2"`
}

// A zoneSet holds the time zones of a schema, ordered by name.
type zoneSet []*Zone

func parseZones(docs []zoneDoc) (zones zoneSet, _ error) {
	for _, doc := range docs {
		z, err := ParseZone(doc.Name, doc.Offsets)
		if err != nil {
			return nil, schemaErrorf("time_zones[%.64s].offsets: %v", doc.Name, err)
		}

		z.id = doc.ID
		zones = append(zones, z)
	}
	return zones, nil
}

func (zones zoneSet) find(name string) (*Zone, bool) {
	i, found := slices.BinarySearchFunc(zones, name, func(z *Zone, name string) int {
		return strings.Compare(z.Name, name)
	})
	if !found {
		return nil, false
	}
	return zones[i], true
}

// Zone finds a time zone by name.
func (s *Schema) Zone(name string) (*Zone, bool) { return s.zones.find(name) }

func (s *Schema) zoneDocs() (docs []zoneDoc) {
	for _, z := range s.zones {
		docs = append(docs, zoneDoc{Name: z.Name, ID: z.id, Offsets: z.Offsets()})
	}
	return docs
}

// resolveZones gives doc, the successor of s, the offsets and the ID of each zone that it lists or uses. now is in Unix
// microseconds.
func (s *Schema) resolveZones(doc *schemaDoc, now int64) error {
	listed := doc.TimeZones
	doc.TimeZones = nil
	doc.LastZoneID = s.lastZoneID

	has := func(name string) bool {
		return slices.ContainsFunc(doc.TimeZones, func(z zoneDoc) bool { return z.Name == name })
	}
	add := func(path string, declared zoneDoc) error {
		if len(doc.TimeZones) == maxZones {
			return schemaErrorf("%s: too many time zones (allowed: at most %d)", path, maxZones)
		}

		z, err := s.resolveZone(declared, now)
		if err != nil {
			return schemaErrorf("%s: %v", path, err)
		}

		id := z.id
		if id == 0 {
			if doc.LastZoneID == maxZoneID {
				return schemaErrorf("%s: all %d IDs of time zones have been used; use utc_offset", path, maxZoneID)
			}
			doc.LastZoneID++
			id = doc.LastZoneID
		}
		doc.TimeZones = append(doc.TimeZones, zoneDoc{Name: z.Name, ID: id, Offsets: z.Offsets()})
		return nil
	}

	for _, declared := range listed {
		path := fmt.Sprintf("time_zones[%.64s]", declared.Name)
		if has(declared.Name) {
			return schemaErrorf("%s: the zone is listed twice; remove one entry", path)
		}
		if err := add(path, declared); err != nil {
			return err
		}
	}

	for _, use := range doc.zoneOptions() {
		if use.value != "" && !has(use.value) {
			if err := add(use.key, zoneDoc{Name: use.value}); err != nil {
				return err
			}
		}
	}

	slices.SortFunc(doc.TimeZones, func(a, b zoneDoc) int { return strings.Compare(a.Name, b.Name) })
	return nil
}

// zoneOptions returns the path and the value of each time_zone option.
func (doc *schemaDoc) zoneOptions() (options []setting) {
	for _, v := range doc.Vertices {
		for _, m := range v.Metrics {
			if m.Periods != nil {
				path := fmt.Sprintf("vertices[%s].metrics[%s].periods.time_zone", v.Name, m.Name)
				options = append(options, setting{path, m.Periods.TimeZone})
			}
		}
	}
	for _, r := range doc.Rankings {
		options = append(options, setting{"rankings[" + r.Name + "].time_zone", r.TimeZone})
	}
	return options
}

// resolveZone returns the zone that the successor of s has for a declaration. A stored zone keeps its ID and its past.
func (s *Schema) resolveZone(declared zoneDoc, now int64) (z *Zone, err error) {
	stored, isStored := s.Zone(declared.Name)
	switch {
	case !validZoneName.MatchString(declared.Name):
		return nil, unknownZoneError(declared.Name)
	case declared.Offsets != "" && !declared.Refresh:
		z, err = ParseZone(declared.Name, declared.Offsets)
	case isStored && !declared.Refresh:
		return stored, nil
	default:
		z, err = LoadZone(declared.Name)
	}
	if err != nil || !isStored {
		return z, err
	}

	earliest := time.UnixMicro(now).Add(zoneChangeLead).Truncate(time.Minute).UnixMicro()
	if at, differs := stored.firstDifference(z); differs && at < earliest && !declared.Refresh {
		return nil, fmt.Errorf("the offsets differ from the stored ones at %s, but only those from %s on can change; "+
			"remove offsets to keep the stored ones", formatInUTC(at), formatInUTC(earliest))
	}
	return stored.withOffsetsFrom(earliest, z), nil
}

func formatInUTC(t int64) string { return time.UnixMicro(t).UTC().Format(time.RFC3339) }

// calendar returns the calendar for the options time_zone and utc_offset of the definition at path.
func (zones zoneSet) calendar(path string, step time.Duration, timeZone, utcOffset string) (Calendar, error) {
	if timeZone == "" {
		zoned, err := time.Parse(utcOffsetLayout, cmp.Or(utcOffset, "+00:00"))
		_, seconds := zoned.Zone()
		if err != nil || max(seconds, -seconds) > maxUTCOffsetSeconds {
			return Calendar{}, schemaErrorf(`%s.utc_offset: invalid offset %.64q (allowed: "-18:00" to "+18:00"); `+
				"for a named zone, use time_zone", path, utcOffset)
		}
		return Calendar{Step: step, Offset: time.Duration(seconds) * time.Second}, nil
	}

	z, ok := zones.find(timeZone)
	switch {
	case utcOffset != "":
		return Calendar{}, schemaErrorf("%s: time_zone and utc_offset exclude each other; remove one", path)
	case !ok:
		return Calendar{}, schemaErrorf("%s.time_zone: %.64q is missing under time_zones", path, timeZone)
	}
	return z.Calendar(step), nil
}

// dropsZones reports whether s lacks a zone of old.
func (s *Schema) dropsZones(old *Schema) bool {
	return slices.ContainsFunc(old.zones, func(z *Zone) bool {
		_, kept := s.Zone(z.Name)
		return !kept
	})
}

// diffZones is the part of Diff and DiffByName that describes time zones.
func (s *Schema) diffZones(old *Schema) (lines []string) {
	for _, z := range s.zones {
		before, ok := old.Zone(z.Name)
		if !ok {
			lines = append(lines, "+ add time zone "+z.Name)
		} else if at, differs := before.firstDifference(z); differs {
			lines = append(lines, fmt.Sprintf("~ change time zone %s: other offsets from %s", z.Name, formatInUTC(at)))
		}
	}

	for _, z := range old.zones {
		if _, ok := s.Zone(z.Name); !ok {
			lines = append(lines, "- drop time zone "+z.Name)
		}
	}
	return lines
}
