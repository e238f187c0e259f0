package datasource

import "strings"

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

// setting formats an option with a value that needs no quotes.
func (s optionSyntax) setting(option, value string) string {
	if s == asKeys {
		return s.name(option) + ": " + value
	}
	return s.name(option) + " " + value
}

// enable formats a Boolean option that is true.
func (s optionSyntax) enable(option string) string {
	if s == asKeys {
		return s.setting(option, "true")
	}
	return s.name(option)
}
