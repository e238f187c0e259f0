package datasource

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// ReadOptions resolve the ambiguities that every kind of source can raise.
type ReadOptions struct {
	// IDWrappers lists the wrappers to remove from IDs. See WrapperNames.
	IDWrappers []string `json:",omitempty"`
	// IgnoreColumns lists columns that are neither imported nor used in a condition. It does not change how a
	// row is read, so a checkpoint does not depend on it.
	IgnoreColumns []string `json:"-"`
}

func (o *ReadOptions) ignores(column string) bool {
	return slices.ContainsFunc(o.IgnoreColumns, func(name string) bool { return strings.EqualFold(name, column) })
}

// maxWrappers bounds the cost of a lookup, which tries each wrapper.
const maxWrappers = 8

// idFormat describes how a source writes IDs. An ID may have any one of the wrappers, or none, because one
// source often has several forms: a Redis key has a plain ID, and its members have passed through a serializer.
type idFormat struct {
	wrappers []wrapper
	// keepOthers accepts an ID that appears to have another wrapper.
	keepOthers bool
	syntax     optionSyntax
	// census is shared by all copies of the format.
	census *idCensus
}

// parseIDFormat parses the values of --id-wrapper.
func parseIDFormat(names []string, s optionSyntax) (f idFormat, err error) {
	f.syntax = s
	f.census = new(idCensus)
	if len(names) > maxWrappers {
		return f, cli.Usagef("%s: want at most %d wrappers, got %d; give the IDs fewer forms in the source",
			s.name("id-wrapper"), maxWrappers, len(names))
	}

	for _, name := range names {
		if name == "none" {
			f.keepOthers = true
			continue
		}
		w, ok := parseWrapper(name)
		if !ok {
			return f, cli.Usagef("%s: want none, %s; got %q", s.name("id-wrapper"), WrapperNames, name)
		}
		f.wrappers = append(f.wrappers, w)
	}
	return f, nil
}

// wrappedIDError rejects an ID that has a wrapper that --id-wrapper does not name. Storing it as a string would
// create a second vertex beside the one that the application uses.
type wrappedIDError struct{ error }

func (e *wrappedIDError) Unwrap() error { return e.error }

// IsWrappedID reports whether err rejects a row because an ID has an unknown wrapper.
func IsWrappedID(err error) bool {
	_, ok := errors.AsType[*wrappedIDError](err)
	return ok
}

// rejectID returns a *rowError for an invalid ID. Unlike rejectf, it preserves a *wrappedIDError.
func rejectID(role string, err error) error {
	rejection := rejectf("%s: %v", role, err)
	if IsWrappedID(err) {
		return &wrappedIDError{rejection}
	}
	return rejection
}

// unwrap removes a wrapper that --id-wrapper names from text.
func (f idFormat) unwrap(text string) string {
	for _, w := range f.wrappers {
		if id, ok := w.unwrap(text); ok && (f.keepOthers || !looksWrapped(id)) {
			return id
		}
	}
	return text
}

// wrapperError returns the *wrappedIDError for text. It does not choose a wrapper, because removing the wrong one
// would change valid IDs.
func (f idFormat) wrapperError(text string) error {
	advice := fmt.Sprintf("if the application uses these exact IDs, keep them with %s; otherwise correct the source, "+
		"or name the wrapper in %s (%s)",
		f.syntax.setting("id-wrapper", "none"), f.syntax.mention("id-wrapper"), WrapperNames)
	return &wrappedIDError{fmt.Errorf("id %.80q appears to have a wrapper of a serializer or an exporter; %s",
		text, advice)}
}

// prefixError is like wrapperError for a string ID that starts with its own vertex type, as in user:ann.
func (f idFormat) prefixError() error {
	return &wrappedIDError{rejectf(`an ID starts with its vertex type, as in "user:ann"; remove that prefix as in %s, `+
		"or keep it with %s", f.syntax.setting("id-wrapper", "'user:{id}'"), f.syntax.setting("id-wrapper", "none"))}
}

// encodings returns the forms in which the source may store id: bare, and in each of its wrappers.
func (f idFormat) encodings(id string) []string {
	texts := []string{id}
	for _, w := range f.wrappers {
		if text := w.wrap(id); text != "" && !slices.Contains(texts, text) {
			texts = append(texts, text)
		}
	}
	return texts
}

// isEncodedAs reports whether a lookup of an ID finds a row that has text.
func (f idFormat) isEncodedAs(id, text string) bool {
	return id == text || slices.Contains(f.encodings(id), text)
}

// wrapsNumber reports whether text may be a number in a wrapper, even in one that --id-wrapper does not name.
func (f idFormat) wrapsNumber(text string) bool {
	id := f.unwrap(text)
	if looksWrapped(id) || isTypedNumber(id) {
		return !f.keepOthers
	}
	return id != "" && strings.Trim(id, "0123456789") == ""
}

// parse returns the canonical form of the ID in text.
func (f idFormat) parse(text, vertexType string, stringIDs bool) (string, error) {
	return f.parseUnwrapped(f.unwrap(text), vertexType, stringIDs)
}

var groupedDigits = regexp.MustCompile(`^\d{1,3}(,\d{3})+$`)

// parseUnwrapped is like cli.CanonicalID, but it rejects an ID that still has a wrapper. It also does not simply
// recommend string IDs for text that stands for an integer or for a missing value. That text would become a vertex
// that the application never asks for.
func (f idFormat) parseUnwrapped(text, vertexType string, stringIDs bool) (string, error) {
	if f.census.isOpen && stringIDs {
		f.census.add(vertexType, text)
		return text, nil
	}

	hasTypeSuffix := isTypedNumber(text) && !f.census.isData(vertexType, text)
	if !f.keepOthers && (hasTypeSuffix || looksWrapped(text)) {
		return "", f.wrapperError(text)
	}

	id, err := cli.CanonicalID(text, stringIDs)
	if err == nil {
		return id, nil
	}
	if damage := idDamage(text); damage != "" {
		return "", fmt.Errorf("id %.80q %s", text, damage)
	}

	switch {
	case stringIDs:
		return "", err
	case slices.Contains([]string{"null", "nil", "none", "undefined", `\n`}, strings.ToLower(text)):
		return "", fmt.Errorf("id %q %s", text, missingDamage)
	case groupedDigits.MatchString(text):
		return "", fmt.Errorf("id %q has thousands separators; export the column from the original data without them",
			text)
	case strings.ContainsAny(text, "0123456789") && !isNumber(strings.TrimPrefix(text, "-")):
		return "", fmt.Errorf("%w; if only a number inside the text is the ID, describe the rest in %s instead",
			err, f.syntax.mention("id-wrapper"))
	}
	return "", err
}
