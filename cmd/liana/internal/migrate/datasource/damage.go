package datasource

import (
	"regexp"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/export"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Spreadsheets, data frames and text decoders damage values in recognizable ways. The result is often
// still a valid string, but storing it would merge different vertices or split one in two. Every source
// therefore rejects such values, unless the user passes --allow-damaged or the source is an export.

var (
	// scientificNumber requires a fraction or a plus sign, because 1e234567 is also a hexadecimal ID.
	scientificNumber = regexp.MustCompile(`^-?\d([.,]\d+[eE]\+?|[eE]\+)\d{1,3}$|^-?\d\.\d+E\d+[DF]$`)
	// wholeFloat matches what pandas writes for a column of integers that has a missing value.
	wholeFloat = regexp.MustCompile(`^-?\d+\.0+$`)

	spreadsheetErrors = []string{"#DIV/0!", "#ERROR!", "#N/A", "#NAME?", "#NULL!", "#NUM!", "#REF!", "#VALUE!"}
	// missingValues are what programs print instead of an ID that they do not have.
	missingValues = []string{"null", "None", "undefined", "<NA>", "<nil>", "[object Object]"}
)

// Each of these constants describes one kind of damage and its remedy. It follows the value in a message.
const (
	floatDamage = "is a floating-point number, which may have lost digits; " +
		"export the column from the original data as text or as integers"
	formulaDamage = "is the error value of a spreadsheet; export the column from the original data as text"
	missingDamage = "stands for a missing value; correct the row, or omit it with --policy skip"
	escapeDamage  = "has an apostrophe that keeps a spreadsheet from evaluating it; " +
		"export the original data as JSON Lines or Parquet"
	encodingDamage = "contains U+FFFD, which stands for a character that another tool could not decode; " +
		"export the original data as UTF-8"
)

// looksLikeFloat reports whether text looks like an integer that was converted to floating point.
func looksLikeFloat(text string) bool {
	if !strings.ContainsAny(text, ".,+") { // Most IDs need no regular expression.
		return text == "NaN"
	}
	return scientificNumber.MatchString(text) || wholeFloat.MatchString(text)
}

// textDamage describes the damage to free text, such as a property. It returns "" if it sees none.
func textDamage(text string) string {
	if strings.Contains(text, "\ufffd") {
		return encodingDamage
	}
	return ""
}

// idDamage is like textDamage for a vertex ID or a counter key.
func idDamage(id string) string {
	switch {
	case looksLikeFloat(id):
		return floatDamage
	case slices.Contains(spreadsheetErrors, id):
		return formulaDamage
	case export.IsEscapedCell(id):
		return escapeDamage
	case slices.Contains(missingValues, id):
		return missingDamage
	}
	return textDamage(id)
}

// labelDamage is like idDamage, but accepts a rating such as 4.0 and a word such as None.
func labelDamage(label string) string {
	damage := idDamage(label)
	if damage == missingDamage || wholeFloat.MatchString(label) {
		return ""
	}
	return damage
}

// rejectDamaged returns a *rowError if describe finds damage in the value of a role.
func (s optionSyntax) rejectDamaged(role, value string, describe func(string) string) error {
	damage := describe(value)
	if damage == "" {
		return nil
	}
	return rejectf("%s: %.80q %s, or use %s to store it as it is", role, value, damage, s.enable("allow-damaged"))
}

// rejectDamagedID returns a *rowError if a vertex ID is visibly damaged, unless the other IDs show that it is data.
func (f idFormat) rejectDamagedID(role, vertexType, id string) error {
	err := f.syntax.rejectDamaged(role, id, idDamage)
	if err != nil && f.census.isData(vertexType, id) {
		return nil
	}
	return err
}

// rejectDamagedEdge returns a *rowError if any text of an edge is visibly damaged.
func (m *Mapping) rejectDamagedEdge(edge *lianav1.Mutation) error {
	s := m.syntax
	if m.vertices.hasStringIDs { // Integer IDs have been parsed.
		if err := m.ids.rejectDamagedID("src", m.From, edge.SrcId); err != nil {
			return err
		}
		if err := m.ids.rejectDamagedID("dst", edge.DstType, edge.DstId); err != nil {
			return err
		}
	}

	for _, label := range edge.Labels {
		if err := s.rejectDamaged("label", label, labelDamage); err != nil {
			return err
		}
	}

	for name, value := range edge.Properties {
		if err := s.rejectDamaged("property name", name, textDamage); err != nil {
			return err
		}
		if err := s.rejectDamaged("property", value, textDamage); err != nil {
			return err
		}
	}
	return nil
}

// rejectDamagedCounter returns a *rowError if the key or the vertex ID of a counter is visibly damaged.
func (f idFormat) rejectDamagedCounter(ref *lianav1.CounterRef) error {
	if ref.Vertex != nil {
		return f.rejectDamagedID("vertex", ref.Vertex.Type, ref.Vertex.Id)
	}
	return f.syntax.rejectDamaged("key", ref.Key, idDamage)
}
