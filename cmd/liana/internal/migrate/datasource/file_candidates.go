package datasource

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datafile"
)

// If the names of the columns do not determine their roles, the import proposes the likeliest columns. It never uses
// one of them until the user has chosen it.

const (
	// candidateRows is the number of rows by which candidates are judged.
	candidateRows = 10_000
	// maxProposals is the largest number of ways to assign the roles that an ambiguity offers.
	maxProposals = 16
)

// candidate is a column that may get a role.
type candidate struct {
	ignoredColumn
	position int
	// word is the normalized name without a type, such as the one in user_id:token. It is empty without a header.
	word string
}

// undecided returns the error for columns whose roles are unclear for the given reason.
func (c *fileColumns) undecided(file *datafile.File, kind recordKind, reason string) error {
	if len(kind.required) != 2 {
		return cli.Usagef("%s; choose with --columns %s", reason, kind.example)
	}
	if c.mayBeHeader { // The proposals depend on it.
		return &AmbiguityError{Ambiguities: []Ambiguity{headerAmbiguity(file)}}
	}

	candidates, err := readCandidates(file, c.selection.Header)
	if err != nil {
		return err
	}

	ambiguity := Ambiguity{Reason: reason}
	best := math.MinInt
	for _, a := range candidates {
		for _, b := range candidates {
			score := kind.score(kind.required[0], a) + kind.score(kind.required[1], b)
			if a == b || score < best {
				continue
			}
			if score > best {
				best, ambiguity.Remedies = score, nil
			}
			if len(ambiguity.Remedies) < maxProposals {
				ambiguity.Remedies = append(ambiguity.Remedies, kind.propose(file, candidates, a, b))
			}
		}
	}
	return &AmbiguityError{Ambiguities: []Ambiguity{ambiguity}}
}

func readCandidates(file *datafile.File, header bool) (candidates []*candidate, _ error) {
	selection := datafile.Selection{Width: len(file.Names), Header: header}
	hasNames := header || file.Format != datafile.Delimited
	for i, name := range file.Names {
		isParent := slices.ContainsFunc(file.Names, func(other string) bool { return isNested(other, name) })
		if isParent && file.Format == datafile.JSONLines {
			continue
		}

		column := &candidate{position: i}
		if hasNames {
			word, _, _ := strings.Cut(name, ":")
			column.name, column.word, column.mayBeKey = name, normalizeName(word), i == 0
		}
		candidates = append(candidates, column)
		selection.Columns = append(selection.Columns, datafile.Column{Name: name, Index: i, Unchecked: true})
	}

	reader, err := file.Sample(selection)
	if err != nil {
		return nil, err
	}

	var record datafile.Record
	for range candidateRows {
		if err := reader.Next(&record); IsRowError(err) {
			continue
		} else if err != nil {
			break // The import reports a read error.
		}
		for i, column := range candidates {
			column.add(record.Fields[i])
		}
	}
	return candidates, nil
}

func isCount(value []byte) bool {
	return len(value) == 0 || isNumber(strings.TrimPrefix(string(value), "-"))
}

// score returns how well a column suits a role. Only the order of the scores has a meaning.
func (k recordKind) score(role string, c *candidate) (score int) {
	named := k.roleOf(c.word)
	switch {
	case named == role, c.word != "" && slices.Contains(k.hints[role], c.word):
		return 4
	case role == "value" && !allValues(c.values, isCount):
		return -1
	case role != "value" && c.word != "id" && strings.HasSuffix(c.word, "id"):
		score = 2
	case named != "" || c.timeRole() != "":
		return -1
	}

	isVaried := len(c.values) > shownValues || !c.repeats()
	if isVaried && !c.numbersRows() {
		score++
	}
	return score
}

// propose returns the remedy that gives the required roles to a and b. The other columns get the roles that their
// names suggest, and the first one that holds times becomes the time.
func (k recordKind) propose(file *datafile.File, candidates []*candidate, a, b *candidate) Remedy {
	roles := slices.Repeat([]string{"-"}, len(file.Names))
	var entries, clauses []string
	byPosition := false
	assign := func(role string, column *candidate) {
		roles[column.position] = role
		entries = append(entries, role+"="+column.name)
		name := strconv.Quote(column.name)
		if column.name == "" {
			name = strconv.Itoa(column.position + 1)
		}
		clauses = append(clauses, fmt.Sprintf("column %s is %s", name, role))

		_, err := findColumn(file.Names, column.name)
		byPosition = byPosition || column.name == "" || strings.Contains(column.name, ",") || err != nil
	}

	assign(k.required[0], a)
	assign(k.required[1], b)
	for _, column := range candidates {
		role := k.roleOf(column.word)
		if k.aliases["time"] != nil && (role == "" || role == "time") {
			role = cmp.Or(column.timeRole(), role)
		}

		isTaken := slices.ContainsFunc(roles, func(other string) bool { return setSameField(role, other) })
		if column != a && column != b && role != "" && role != "type" && !isTaken { // Many columns are named type.
			assign(role, column)
		}
	}

	if byPosition {
		entries = roles
	}
	return remedy(strings.Join(clauses, ", "), "columns", strings.Join(entries, ","))
}

// headerAmbiguity returns the ambiguity about a first row that has only words.
func headerAmbiguity(file *datafile.File) Ambiguity {
	isData := remedy("the first row is data", "header", "false")
	candidates, _ := readCandidates(file, true) // The import reports an error.
	isData.Unlikely = slices.ContainsFunc(candidates, func(c *candidate) bool {
		return len(c.values) > 0 && allValues(c.values, isCount)
	})

	return Ambiguity{
		Reason:   fmt.Sprintf("the first row, %s, could be a header or data", quoteAll(file.Names)),
		Remedies: []Remedy{remedy("the first row is a header", "header", "true"), isData},
	}
}
