package datasource

import (
	"cmp"
	"encoding/json/v2"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const attributeRoles = "label, labels (a JSON array), expire_at (with the same unit suffixes as time)"

// compileAttributes records which attributes the roles provide.
func (m *Mapping) compileAttributes(roles []string) error {
	count := func(prefix string) int {
		return len(slices.DeleteFunc(slices.Clone(roles), func(r string) bool { return !strings.HasPrefix(r, prefix) }))
	}
	labels := count("label")
	expiries := count("expire_at")
	if slices.Contains(roles, "label") && strings.Contains(m.Label, "=") {
		if err := m.parseLabelValues(); err != nil {
			return err
		}
	} else if m.Label != "" {
		labels++
	}

	if labels > 1 || expiries > 1 {
		return cli.Usagef("%s: want at most one expire_at column, and only one of the roles label and labels, "+
			"or else %s; got %q", m.syntax.name("columns"), m.syntax.setting("label", "NAME"), m.Columns)
	}
	m.provides.LabelRows = m.Label != "" || slices.Contains(roles, "label")
	m.provides.Properties = count("prop") > 0
	m.provides.Labels = labels > 0
	m.provides.Expiry = expiries > 0
	return nil
}

// parseLabelValues reads m.Label as LABEL=VALUE pairs.
func (m *Mapping) parseLabelValues() error {
	m.labelOf = make(map[string]string)
	for entry := range strings.SplitSeq(m.Label, ",") {
		label, value, found := strings.Cut(entry, "=")
		if _, repeats := m.labelOf[value]; !found || repeats {
			return cli.Usagef("%s: want LABEL=VALUE pairs with distinct values, as in up=1,down=-1; got %q",
				m.syntax.name("label"), m.Label)
		}
		m.labelOf[value] = label
	}
	return nil
}

// labelColumn parses one label. NULL and an empty label set none.
func (m *Mapping) labelColumn(mutation *lianav1.Mutation, field []byte) error {
	label := string(field)
	if m.labelOf != nil && field != nil {
		var ok bool
		if label, ok = m.labelOf[label]; !ok {
			return rejectf("label: the value %.80q is not listed in %s", field, m.syntax.mention("label"))
		}
	}

	if label != "" {
		mutation.Labels = []string{label}
	}
	return nil
}

// labelsColumn parses a JSON array of strings. An empty field sets no labels.
func labelsColumn(m *lianav1.Mutation, field []byte) error {
	if len(field) == 0 {
		return nil
	}
	if err := json.Unmarshal(field, &m.Labels); err != nil {
		return rejectf("labels: want a JSON array of strings, got %.80q (%s); a single label has the role label",
			field, datafile.DescribeJSONError(err))
	}
	return nil
}

// expiryColumn returns a parser for dates, and for numbers in the given unit. A missing time sets no expiry.
func (m *Mapping) expiryColumn(name string, unit timeUnit) columnParser {
	parser := m.newTimeParser(unit)
	return func(mutation *lianav1.Mutation, field []byte) (err error) {
		// PostgreSQL writes this for "never". Without an expiry of its own, the edge would get that of its type.
		if string(field) == "infinity" {
			field = []byte("9999-12-31T00:00:00Z")
		}
		if isMissingTime(field) {
			return nil
		}
		if mutation.ExpireAt, err = parser.parse(field); err != nil {
			return rejectf("%s: %v", name, err)
		}
		if parser.usedZone && m.assumesUTC {
			return errNeedsZone(name, field, "the expiry")
		}
		if at := mutation.ExpireAt; at < graph.StartOf1971 || at >= graph.StartOf10000 {
			return rejectf("%s: %s is not in the years 1971 to 9999; check the unit "+
				"(expire_at_s, expire_at_ms, expire_at_us or expire_at_ns in %s)",
				name, field, m.syntax.mention("columns"))
		}
		return nil
	}
}

// usesDefaultTime reports whether all edges get the default time instead of the time of the import. If their type
// resolves conflicts by time, the latter would defeat every earlier write and delete of the application.
func (m *Mapping) usesDefaultTime() bool {
	return !m.hasTime && (m.hasChosenDefault || m.def.ConflictWindow > 0)
}

// applyOptions completes a mutation according to the options of its edge type, and checks it against them.
func (m *Mapping) applyOptions(mutation *lianav1.Mutation) error {
	if m.Label != "" && m.labelOf == nil {
		mutation.Labels = []string{m.Label}
	}

	if m.usesDefaultTime() {
		mutation.Time = m.defaultTime
		if mutation.Time == 0 {
			return rejectf("the row has no time, but edge type %q resolves conflicts by time; "+
				"add a time to %s, or use %s", m.Type,
				m.syntax.mention("columns"), m.syntax.mention("default-time"))
		}
	}

	if m.def.Labels == graph.ManyLabels && m.duplicates == "last" {
		if m.provides.LabelRows {
			return rejectf("%s would replace all labels of an edge with the label of one row; "+
				"use %s, which unites them",
				m.syntax.setting("duplicates", "last"), m.syntax.setting("duplicates", "first"))
		}
		mutation.Op = lianav1.MutationOp_UPSERT // An add would keep the stored labels.
	}

	if len(mutation.Labels) == 0 && mutation.ExpireAt == 0 {
		return nil
	}
	props, err := load.EncodeAttributes(mutation)
	if err == nil {
		err = m.def.ValidateAttributes(cmp.Or(mutation.Time, time.Now().UnixMicro()), props)
	}
	if err != nil {
		return rejectf("%v", err)
	}
	return nil
}

// Warning describes what may surprise the user about a mutation, or returns "".
func (m *Mapping) Warning(mutation *lianav1.Mutation) string {
	switch byTime := m.def.ConflictWindow > 0; {
	case m.IsOlderThanTTL(mutation):
		return "skipped, because the edge is older than the ttl of its type"
	case HasExpired(&m.def, mutation.Time, mutation.ExpireAt):
		return "the edge's expire_at has passed, so it is not stored"
	case m.usesDefaultTime():
		return "the source has no timestamp; using " + cli.FormatTime(m.defaultTime)
	case byTime && (m.duplicates == "first" || m.duplicates == "last"):
		return "the edge type resolves conflicts by time, so the newest write wins regardless of " +
			m.syntax.mention("duplicates")
	}
	return ""
}

// IsOlderThanTTL reports whether the ttl of its type would delete an edge at once, although its row has no expiry.
func (m *Mapping) IsOlderThanTTL(mutation *lianav1.Mutation) bool {
	return mutation.ExpireAt == 0 && HasExpired(&m.def, mutation.Time, 0)
}

// HasExpired reports whether an edge is overdue. Its time and its expiry are 0 if it has none.
func HasExpired(def *graph.EdgeTypeDef, edgeTime, expireAt int64) bool {
	if expireAt == 0 && edgeTime != 0 && def.TTL > 0 {
		expireAt = edgeTime + def.TTL.Microseconds()
	}
	return expireAt != 0 && expireAt <= time.Now().UnixMicro()
}

// Def returns the definition of the edge type. The source must have been prepared.
func (m *Mapping) Def() *graph.EdgeTypeDef { return &m.def }

// Attributes says which attributes of an edge the rows of a mapping provide.
type Attributes struct {
	Properties, Labels, Expiry bool
	// LabelRows is true if a row has one label, and not all labels of its edge.
	LabelRows bool
}

// Attributes returns the attributes that the rows provide.
func (m *Mapping) Attributes() Attributes { return m.provides }
