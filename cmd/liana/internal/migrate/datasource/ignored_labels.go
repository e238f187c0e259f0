package datasource

import (
	"fmt"
	"strings"
)

// offerLabels adapts the ambiguity of selectorAmbiguities to an edge type whose labels the mapping does not
// provide. asLabel returns the setting that gives one of the columns the role label.
func (a *Ambiguity) offerLabels(columns []*ignoredColumn, s optionSyntax, asLabel func(column int) Setting) {
	a.warnOfNoLabel(fmt.Sprintf("give a column the role label in %s, and translate any codes as in %s",
		s.mention("columns"), s.setting("label", "LABEL=VALUE,LABEL=VALUE")))

	var remedies []Remedy
	for i, c := range columns {
		if !c.selectsRows() || c.others > 0 {
			continue
		}

		if c.holdsVotes() {
			remedies = append(remedies, c.voteRemedy(asLabel(i)))
			a.Remedies = nil // Without labels, a downvote would count as an upvote.
		}
		remedies = append(remedies, Remedy{
			If:       fmt.Sprintf("column %q is label", c.name),
			Settings: []Setting{asLabel(i)},
		})
	}
	a.Remedies = append(remedies, a.Remedies...)
}

// warnOfNoLabel makes each remedy say that it stores no labels, and adds advice on how to keep them.
func (a *Ambiguity) warnOfNoLabel(advice string) {
	a.Reason += "\n  the edge type has labels; to store them, " + advice
	for i := range a.Remedies {
		a.Remedies[i].If += ", and no edge needs a label"
	}
}

// holdsVotes reports whether the column has the values 1 and -1, and no other value than 0.
func (c *ignoredColumn) holdsVotes() bool {
	want := 2
	if c.index["0"] != nil {
		want++
	}
	return len(c.values) == want && c.index["1"] != nil && c.index["-1"] != nil
}

// voteRemedy returns the remedy that translates a column of votes to labels.
func (c *ignoredColumn) voteRemedy(asLabel Setting) Remedy {
	r := Remedy{
		If:       fmt.Sprintf("column %q is label, with 1 for up and -1 for down", c.name),
		Settings: []Setting{asLabel, {"label", "up=1,down=-1"}},
	}

	if c.index["0"] != nil {
		isZero := c.condition([]byte("0"))
		operator := strings.LastIndexByte(isZero, '=')
		r.If += ", and 0 is no vote"
		r.Settings = append(r.Settings, Setting{"where", isZero[:operator] + "!" + isZero[operator:]})
	}
	return r
}
