package datasource

import (
	"context"
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Some string IDs cannot be judged alone. 19D may be a login or fastjson's form of the number 19, and null may be a
// login or a missing value. A serializer changes all IDs that it writes, so one such value among ordinary names is
// data. An idCensus therefore counts the first IDs of a source before any row is judged.

const (
	// censusPageRows is the size of a page. The census also ends if that many rows have no string ID.
	censusPageRows = 1000
	// minNames is the number of names that are needed to accept a word such as null.
	minNames = 100
)

// typedNumber matches the numbers of fastjson and Python 2. The lengths are those of Java's types, which spares most
// hexadecimal IDs.
var typedNumber = regexp.MustCompile(`^-?(?:\d{1,20}L|\d{1,7}(?:\.0)?[DF]|\d{1,5}S|\d{1,3}B)$`)

func isTypedNumber(id string) bool {
	// Most IDs need no regular expression.
	return id != "" && strings.IndexByte("LDFSB", id[len(id)-1]) >= 0 && typedNumber.MatchString(id)
}

// idCensus describes the string IDs in the first rows of a source. It does not change once take has returned, so
// a row is judged in the same way wherever it is read.
type idCensus struct {
	byType map[string]*idCounts
	// isOpen is true while take is counting.
	isOpen bool
}

// idCounts describes the IDs of one vertex type.
type idCounts struct {
	// rows holds the number of occurrences of each ID, and total is their sum.
	rows  map[string]int
	total int
	// These count distinct IDs. numbers have a type or a fraction, as 19D and 2.0 do. Other IDs are lettered if they
	// have a letter, and are also names unless they could be hexadecimal.
	numbers, lettered, names int
}

// take reads the first rows of each part, unless the schema has only integer IDs.
func (c *idCensus) take(ctx context.Context, schema *graph.Schema, parts []sourcePart) error {
	c.byType = make(map[string]*idCounts)
	c.isOpen = true
	defer func() { c.isOpen = false }()

	if !slices.ContainsFunc(schema.VertexTypes(), func(def *graph.VertexTypeDef) bool { return def.StringIDs }) {
		return nil
	}
	for _, part := range parts {
		rows := part.rows(ctx, censusPageRows)
		for n := 0; n < maxSampleRows && (n < censusPageRows || len(c.byType) > 0); n++ {
			r, err := rows.Next(ctx) // It parses the ID of a counter.
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil && !IsRowError(err) {
				return err
			}
			if err == nil && r.Counter == nil && !r.Vanished {
				_ = r.Mapping.vertices.apply(new(lianav1.Mutation), r.Fields) // An invalid row is rejected later.
			}
		}
	}
	return nil
}

// add counts one occurrence of a string ID.
func (c *idCensus) add(vertexType, id string) {
	counts := c.byType[vertexType]
	if counts == nil {
		counts = &idCounts{rows: make(map[string]int)}
		c.byType[vertexType] = counts
	}

	counts.total++
	counts.rows[id]++
	switch {
	case counts.rows[id] > 1:
	case isTypedNumber(id) || wholeFloat.MatchString(id):
		counts.numbers++
	case strings.ContainsFunc(strings.Trim(id, "0123456789abcdefABCDEF-"), unicode.IsLetter):
		counts.lettered++
		counts.names++
	case strings.ContainsFunc(id, unicode.IsLetter):
		counts.lettered++
	}
}

// isData reports whether the other IDs of a vertex type show that id only resembles a wrapped or a damaged value.
func (c *idCensus) isData(vertexType, id string) bool {
	counts := c.byType[vertexType]
	if counts == nil {
		return false
	}

	distinct := len(counts.rows)
	if isTypedNumber(id) || wholeFloat.MatchString(id) { // Most IDs must have letters, and few may be such numbers.
		return 2*counts.lettered > distinct && 10*(counts.numbers-1) < distinct
	}

	// Missing values collect under one word, which then has more rows than a typical ID. If the census has not seen
	// the word, any number of later rows may have it.
	rows := counts.rows[id]
	isWord := slices.Contains([]string{"null", "None", "undefined", "NaN"}, id)
	isTypical := rows > 0 && rows*distinct <= 2*counts.total
	return isWord && isTypical && counts.names >= minNames && 2*counts.names > distinct
}
