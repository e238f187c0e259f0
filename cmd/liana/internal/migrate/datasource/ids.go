package datasource

import (
	"cmp"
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
	// IgnoreColumns lists columns that do not decide which rows count. It does not change how a row is
	// read, so a checkpoint does not depend on it.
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
}

// parseIDFormat parses the values of --id-wrapper.
func parseIDFormat(names []string, s optionSyntax) (f idFormat, err error) {
	f.syntax = s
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
			return f, cli.Usagef("%s: want %s; got %q", s.name("id-wrapper"), WrapperNames, name)
		}
		f.wrappers = append(f.wrappers, w)
	}
	return f, nil
}

// wrappedIDError rejects an ID that has a wrapper that --id-wrapper does not name. Storing it as a string would
// create a second vertex beside the one that the application uses.
type wrappedIDError struct {
	error
	text string
}

func (e *wrappedIDError) Unwrap() error { return e.error }

// IsWrappedID reports whether err rejects a row because an ID has an unknown wrapper.
func IsWrappedID(err error) bool {
	_, ok := errors.AsType[*wrappedIDError](err)
	return ok
}

// rejectID returns a *rowError for an invalid ID. Unlike rejectf, it preserves a *wrappedIDError.
func rejectID(role string, err error) error {
	rejection := rejectf("%s: %v", role, err)
	if wrapped, ok := errors.AsType[*wrappedIDError](err); ok {
		return &wrappedIDError{rejection, wrapped.text}
	}
	return rejection
}

// unwrap returns the ID in text. The error is a *wrappedIDError.
func (f idFormat) unwrap(text string) (string, error) {
	for _, w := range f.wrappers {
		if id, ok := w.unwrap(text); ok && (f.keepOthers || outerWrapper(id) == "") {
			return id, nil
		}
	}
	if f.keepOthers || outerWrapper(text) == "" {
		return text, nil
	}

	advice := "it cannot be removed exactly, so correct the ID in the source"
	if name, id := findWrapper(text); name != "" {
		advice = fmt.Sprintf("to read it as %.80s, add %s", printable(id), f.wrapperSetting(name))
	}
	err := fmt.Errorf("id %.80q has a wrapper of a serializer or an exporter; %s; "+
		"only if the application uses these exact IDs, keep them with %s", text, advice, f.wrapperSetting("none"))
	return "", &wrappedIDError{err, text}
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

// wrapsNumber reports whether text is a number in a wrapper, even in one that --id-wrapper does not name.
func (f idFormat) wrapsNumber(text string) bool {
	id, err := f.unwrap(text)
	if err != nil {
		_, id = findWrapper(text)
	}
	return id != "" && strings.Trim(id, "0123456789") == ""
}

// parse returns the canonical form of the ID in text.
func (f idFormat) parse(text string, stringIDs bool) (string, error) {
	id, err := f.unwrap(text)
	if err != nil {
		return "", err
	}
	return f.parseUnwrapped(id, stringIDs)
}

var (
	groupedDigits = regexp.MustCompile(`^\d{1,3}(,\d{3})+$`)
	// decoratedNumber matches one number amid other text, as in u_7. A minus sign belongs to the ID.
	decoratedNumber = regexp.MustCompile(`^([^\d-]*)(\d+)(\D*)$`)
)

// parseUnwrapped is like cli.CanonicalID, but it does not simply recommend string IDs for text that stands for an
// integer or for a missing value. That text would become a vertex that the application never asks for.
func (f idFormat) parseUnwrapped(text string, stringIDs bool) (string, error) {
	id, err := cli.CanonicalID(text, stringIDs)
	if err == nil {
		return id, nil
	}
	if damage := idDamage(text); damage != "" {
		return "", fmt.Errorf("id %.80q %s", text, damage)
	}
	if stringIDs {
		return "", err
	}

	parts := decoratedNumber.FindStringSubmatch(text)
	switch {
	case slices.Contains([]string{"null", "nil", "none", "undefined", `\n`}, strings.ToLower(text)):
		return "", fmt.Errorf("id %q %s", text, missingDamage)
	case groupedDigits.MatchString(text):
		return "", fmt.Errorf("id %q has thousands separators; export the column from the original data without them",
			text)
	case parts != nil && parts[2] != text && printable(text) == text:
		return "", fmt.Errorf("%w; but if the application calls this vertex %s, add %s instead",
			err, parts[2], f.wrapperSetting(parts[1]+idPlaceholder+parts[3]))
	}
	return "", err
}

// wrapperSetting returns the setting that names a wrapper.
func (f idFormat) wrapperSetting(name string) string { return f.syntax.setting("id-wrapper", name) }

// wrapperAmbiguity returns the ambiguity about IDs that were rejected with a *wrappedIDError.
func wrapperAmbiguity(texts []string) Ambiguity {
	ambiguity := Ambiguity{Reason: "the IDs have a wrapper of a serializer or an exporter"}
	if r := chooseWrappers(texts); len(r.Settings) > 0 && len(r.Settings) <= maxWrappers {
		ambiguity.Remedies = []Remedy{r}
	} else {
		ambiguity.Reason += fmt.Sprintf("; wrappers such as that of %.80q cannot be removed exactly, "+
			"so correct the IDs in the source", texts[0])
	}

	keep := remedy("the application uses the IDs with their wrappers", "id-wrapper", "none")
	ambiguity.Remedies = append(ambiguity.Remedies, keep.unlikely())
	return ambiguity
}

// chooseWrappers returns a remedy that removes the wrappers of as many texts as possible. It gives up once it has
// more than maxWrappers settings.
func chooseWrappers(texts []string) (r Remedy) {
	// A single space may be the rest of a fixed width, which an ID with more padding reveals.
	texts = slices.Clone(texts)
	padding := func(text string) int { return len(text) - len(strings.Trim(text, " ")) }
	slices.SortStableFunc(texts, func(a, b string) int { return cmp.Compare(padding(b), padding(a)) })

	var chosen idFormat
	for _, text := range texts {
		if _, err := chosen.unwrap(text); err == nil || len(r.Settings) > maxWrappers {
			continue
		}

		name, id := findWrapper(text)
		if strings.HasPrefix(name, "lpad:") || strings.HasPrefix(name, "rpad:") {
			// Indentation is not padding: it has the same length for every ID.
			template := strings.Replace(text, id, idPlaceholder, 1)
			if countWrapped(template, texts) > countWrapped(name, texts) {
				name = template
			}
		}

		setting := Setting{"id-wrapper", name}
		if w, ok := parseWrapper(name); ok && !slices.Contains(r.Settings, setting) {
			chosen.wrappers = append(chosen.wrappers, w)
			r.Settings = append(r.Settings, setting)
			r.If = cmp.Or(r.If, fmt.Sprintf("%.80q stands for the ID %.80s", text, printable(id)))
		}
	}
	return r
}

// countWrapped returns the number of texts from which a wrapper removes everything around the ID.
func countWrapped(name string, texts []string) (count int) {
	format, _ := parseIDFormat([]string{name}, asFlags) // An invalid name removes nothing.
	for _, text := range texts {
		if _, err := format.unwrap(text); err == nil {
			count++
		}
	}
	return count
}
