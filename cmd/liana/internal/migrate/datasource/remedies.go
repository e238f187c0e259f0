package datasource

import (
	"regexp"
	"strconv"
	"strings"
)

// An Ambiguity is a reason to believe that a source would be misread. An import and a repair stop before they write
// if there is any ambiguity.
type Ambiguity struct {
	// Reason is a clause that can follow "because". It may have further lines, which are indented.
	Reason string
	// Remedies are the alternatives that resolve the ambiguity, with the unlikely ones last. There are none if the user
	// must correct the source or its description.
	Remedies []Remedy
}

// A Remedy is one way to resolve an Ambiguity.
type Remedy struct {
	// If is the condition under which the remedy is right, as a clause that can follow "if".
	If       string
	Settings []Setting
	// Unlikely is true if the condition rarely holds.
	Unlikely bool
}

// A Setting is a value for an option, such as ignore-columns. It extends the options id-wrapper and
// ignore-columns, and the conditions in where. It replaces the value of any other option.
type Setting struct{ Name, Value string }

// optionSyntax is the way in which the user writes the options of a source. Messages about any kind of source need it.
type optionSyntax int

const (
	// asFlags is the syntax for a file, as in --id-wrapper json.
	asFlags optionSyntax = iota
	// asKeys is the syntax of a migration file, as in id_wrapper: json.
	asKeys
)

// name spells an option as the user writes it: --id-wrapper as a flag, or id_wrapper as a key in a file.
func (s optionSyntax) name(option string) string {
	if s == asKeys {
		return strings.ReplaceAll(option, "-", "_")
	}
	return "--" + option
}

// mention is like name, but it is unambiguous within a sentence.
func (s optionSyntax) mention(option string) string {
	if s == asKeys {
		return "the key " + s.name(option)
	}
	return s.name(option)
}

// setting formats an option with its value.
func (s optionSyntax) setting(option, value string) string {
	if s == asKeys {
		return s.name(option) + ": " + YAMLWord(value)
	}
	return FormatFlags([]Setting{{option, value}})
}

// enable formats a Boolean option that is true.
func (s optionSyntax) enable(option string) string {
	if s == asKeys {
		return s.setting(option, "true")
	}
	return s.name(option)
}

// YAMLWord quotes text for YAML, unless it needs no quotes.
func YAMLWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return strconv.Quote(text)
}

// remedy returns a Remedy that has one setting.
func remedy(condition, name, value string) Remedy {
	return Remedy{If: condition, Settings: []Setting{{name, value}}}
}

func (r Remedy) unlikely() Remedy {
	r.Unlikely = true
	return r
}

// AmbiguityError reports that nothing was written because of ambiguities.
type AmbiguityError struct {
	Ambiguities []Ambiguity
	// Rows shows the first rows of the source. It is empty, or starts with a line break.
	Rows string
}

func (e *AmbiguityError) Error() string { return e.Describe(FormatFlags) }

// Describe returns the text of the error. format writes the settings of a remedy as the user would give them.
func (e *AmbiguityError) Describe(format func([]Setting) string) string {
	var texts []string
	for _, ambiguity := range e.Ambiguities {
		text := ambiguity.Reason
		for _, r := range ambiguity.Remedies {
			text += "\n  if " + r.If + ", use " + format(r.Settings)
		}
		texts = append(texts, text)
	}
	return "nothing was written, because " + strings.Join(texts, "\nand because ") + e.Rows
}

// FormatFlags returns settings as flags for a POSIX shell.
func FormatFlags(settings []Setting) string {
	var flags []string
	for _, s := range settings {
		separator := " "
		if s.Value == "true" || s.Value == "false" { // A Boolean flag accepts no other form.
			separator = "="
		}
		flags = append(flags, "--"+s.Name+separator+ShellWord(s.Value))
	}
	return strings.Join(flags, " ")
}

var plainWord = regexp.MustCompile(`^[\w./-][\w./:,=+@-]*$`)

// ShellWord quotes text for a POSIX shell, unless it needs no quotes.
func ShellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
