package datasource

import (
	"encoding/binary"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

// wrapper is text that a serializer or an exporter adds to an ID, such as the quotes in "7".
type wrapper struct {
	// wrap returns the text that the source has for an ID, or "" if the wrapper cannot hold that ID.
	wrap func(id string) string
	// cut returns the ID that text would have. Its result is arbitrary if text does not have the wrapper.
	cut func(text string) string
}

// unwrap returns the ID in text. It succeeds only if wrapping that ID gives the same text again. A lookup by ID
// therefore finds every row that a scan accepts, and a repair cannot mistake such a row for a deleted one.
func (w wrapper) unwrap(text string) (id string, ok bool) {
	id = w.cut(text)
	return id, id != "" && id != text && w.wrap(id) == text
}

// WrapperNames lists the valid values of --id-wrapper, for help and error messages.
const WrapperNames = `json, php, java-string, java-long, java-int, rpad:WIDTH, lpad:WIDTH, nulpad:WIDTH, ` +
	`a template such as 'ObjectId({id})', or none`

const (
	idPlaceholder = "{id}"
	// maxPadWidth is the largest width of padded IDs.
	maxPadWidth = 1024
)

// These are the starts of streams that hold one String, Long or Integer. See "Object Serialization Stream
// Protocol" in the Java Object Serialization Specification.
const (
	javaMagic  = "\xac\xed\x00\x05"
	javaString = javaMagic + "t"
	javaNumber = "\x00\x05valuexr\x00\x10java.lang.Number\x86\xac\x95\x1d\x0b\x94\xe0\x8b\x02\x00\x00xp"
	javaLong   = javaMagic + "sr\x00\x0ejava.lang.Long\x3b\x8b\xe4\x90\xcc\x8f\x23\xdf\x02\x00\x01J" + javaNumber
	javaInt    = javaMagic + "sr\x00\x11java.lang.Integer\x12\xe2\xa0\xa4\xf7\x81\x87\x38\x02\x00\x01I" + javaNumber
)

// escapeTemplate writes the characters that are hard to type as escape sequences.
func escapeTemplate(text string) string {
	return strings.NewReplacer("\t", `\t`, "\r", `\r`, "\n", `\n`, "\u00a0", `\u00a0`, "\ufeff", `\ufeff`).Replace(text)
}

func unescapeTemplate(text string) string {
	return strings.NewReplacer(`\t`, "\t", `\r`, "\r", `\n`, "\n", `\u00a0`, "\u00a0", `\ufeff`, "\ufeff").Replace(text)
}

var namedWrappers = map[string]wrapper{
	"json": {
		wrap: func(id string) string {
			id = strings.ReplaceAll(id, `\`, `\\`)
			return `"` + strings.ReplaceAll(id, `"`, `\"`) + `"`
		},
		cut: func(text string) string {
			id := strings.ReplaceAll(trimAffixes(text, `"`, `"`), `\"`, `"`)
			return strings.ReplaceAll(id, `\\`, `\`)
		},
	},
	"php": {
		wrap: func(id string) string { return fmt.Sprintf(`s:%d:"%s";`, len(id), id) },
		cut: func(text string) string {
			_, rest, _ := strings.Cut(text, `"`)
			return strings.TrimSuffix(rest, `";`)
		},
	},
	"java-string": {
		wrap: func(id string) string {
			return string(binary.BigEndian.AppendUint16([]byte(javaString), uint16(len(id)))) + id
		},
		cut: func(text string) string { return text[min(len(javaString)+2, len(text)):] },
	},
	"java-long": javaNumberWrapper(javaLong, 8),
	"java-int":  javaNumberWrapper(javaInt, 4),
}

func trimAffixes(text, prefix, suffix string) string {
	return strings.TrimSuffix(strings.TrimPrefix(text, prefix), suffix)
}

// javaNumberWrapper returns the wrapper for a signed big-endian number of size bytes after a prefix.
func javaNumberWrapper(prefix string, size int) wrapper {
	return wrapper{
		wrap: func(id string) string {
			n, err := strconv.ParseInt(id, 10, 8*size)
			if err != nil {
				return ""
			}
			return prefix + string(binary.BigEndian.AppendUint64(nil, uint64(n))[8-size:])
		},
		cut: func(text string) string {
			if len(text) != len(prefix)+size {
				return ""
			}
			var number [8]byte
			copy(number[:], text[len(prefix):])
			return strconv.FormatInt(int64(binary.BigEndian.Uint64(number[:]))>>(64-8*size), 10)
		},
	}
}

// parseWrapper parses one value of --id-wrapper other than "none".
func parseWrapper(name string) (_ wrapper, ok bool) {
	if w, ok := namedWrappers[name]; ok {
		return w, true
	}
	if strings.Count(name, idPlaceholder) == 1 {
		prefix, suffix, _ := strings.Cut(unescapeTemplate(name), idPlaceholder)
		return templateWrapper(prefix, suffix), name != idPlaceholder
	}

	kind, number, _ := strings.Cut(name, ":")
	width, err := strconv.Atoi(number)
	if err != nil || width < 2 || width > maxPadWidth {
		return wrapper{}, false
	}
	return padWrapper(kind, width)
}

func templateWrapper(prefix, suffix string) wrapper {
	isQuoted := strings.ContainsAny(suffix, `"'`)
	return wrapper{
		wrap: func(id string) string { return prefix + id + suffix },
		cut: func(text string) string {
			id := trimAffixes(text, prefix, suffix)
			if isQuoted && strings.ContainsAny(id, `\"'`) { // The text has escape sequences, or several values.
				return ""
			}
			return id
		},
	}
}

// padWrapper returns the wrapper for IDs of a fixed width. Spaces fill characters, and NULs fill bytes.
func padWrapper(kind string, width int) (_ wrapper, ok bool) {
	spaces := func(id string) string { return strings.Repeat(" ", max(width-utf8.RuneCountInString(id), 0)) }
	switch kind {
	case "rpad":
		return wrapper{
			wrap: func(id string) string { return id + spaces(id) },
			cut:  func(text string) string { return strings.TrimRight(text, " ") },
		}, true
	case "lpad":
		return wrapper{
			wrap: func(id string) string { return spaces(id) + id },
			cut:  func(text string) string { return strings.TrimLeft(text, " ") },
		}, true
	case "nulpad":
		return wrapper{
			wrap: func(id string) string { return id + strings.Repeat("\x00", max(width-len(id), 0)) },
			cut:  func(text string) string { return strings.TrimRight(text, "\x00") },
		}, true
	}
	return wrapper{}, false
}

// blanks are the characters that exporters put around an ID.
const blanks = " \t\r\n\u00a0\ufeff"

var (
	phpString = regexp.MustCompile(`^s:\d+:".+";$`)
	// serializedObject matches an object of JSON, Python or PHP, a list, or the default text of a Java object.
	serializedObject = regexp.MustCompile(
		`^(?s:\{\s*["'].*:.*\}|(?:Set)?\[.*[,"'].*\]|[aO]:\d+:.*\}|\[[BC]@[[:xdigit:]]+)$`)
)

// opaqueWrapper is the name of the wrappers that cannot be removed. parseWrapper rejects it.
const opaqueWrapper = "object"

// templateForms match the wrappers that are templates. The group is the ID. The forms are narrow, because a
// string ID such as Mercury_(planet) must not match.
var templateForms = []*regexp.Regexp{
	// Python's strings, and a formula for a spreadsheet.
	regexp.MustCompile(`^(?:[bu]?'|=")(.+)['"]$`),
	// A mark that makes a spreadsheet read a number as text.
	regexp.MustCompile("^['`](\\d+)$"),
	// PHP's numbers.
	regexp.MustCompile(`^[id]:(-?\d+);$`),
	// The typed numbers of fastjson and Python 2. The lengths are those of Java's types, which spares most
	// hexadecimal IDs.
	regexp.MustCompile(`^(-?\d{1,20})L$`),
	regexp.MustCompile(`^(-?\d{1,7})(?:\.0)?[DF]$`),
	regexp.MustCompile(`^(-?\d{1,5})S$`),
	regexp.MustCompile(`^(-?\d{1,3})B$`),
	// A JSON string that was escaped once more.
	regexp.MustCompile(`^(?:\\"|&quot;)(.+)(?:\\"|&quot;)$`),
	// Go's formatting of a nullable number, or of a number as a string.
	regexp.MustCompile(`^(?:\{|%!s\(u?int\d*=)(-?\d+)(?: true\}|\))$`),
	// Jackson with default typing.
	regexp.MustCompile(`^\["java\.[\w.]+", ?(.+)\]$`),
	// A JSON object with one key, as MongoDB exports it. fastjson and Jackson add the class.
	regexp.MustCompile(`^\{(?:"@(?:type|class)": ?"[\w.$]+", ?)?"[\w$]+": ?([^,]+)\}$`),
	// The text forms of MongoDB's, Python's, Scala's and Swift's types.
	regexp.MustCompile(`^(?:ObjectI[dD]|Number(?:Long|Int)|Long|Int64|UUID|Decimal|np\.\w+|bytearray|Some|Optional)` +
		`\(([^,]+)\)$`),
	// A container with one element, or a hash tag of Redis Cluster.
	regexp.MustCompile(`^(?:(?:Optional|Set)\[|[\[({])(\d+L?|[bu]?["'][^,]+["']),?[\])}]$`),
	// A GUID.
	regexp.MustCompile(`^\{([[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){4}[[:xdigit:]]+)\}$`),
}

// outerWrapper returns the name of the outermost wrapper that text appears to have, or "".
func outerWrapper(text string) string {
	isAlphanumeric := func(c byte) bool { return c-'0' < 10 || (c|0x20)-'a' < 26 }
	if len(text) < 2 {
		return ""
	}

	first, last := text[0], text[len(text)-1]
	mayBeTypedNumber := first-'0' < 10 && strings.IndexByte("LDFSB", last) >= 0
	if isAlphanumeric(first) && isAlphanumeric(last) && !mayBeTypedNumber { // Most IDs need no further test.
		return ""
	}

	switch {
	case strings.HasPrefix(text, javaLong):
		return "java-long"
	case strings.HasPrefix(text, javaInt):
		return "java-int"
	case strings.HasPrefix(text, javaMagic):
		return "java-string"
	case first == '"' && last == '"':
		return "json"
	case strings.Trim(text, blanks+"\x00") != text:
		return padding(text)
	case phpString.MatchString(text):
		return "php"
	}

	for _, form := range templateForms {
		if at := form.FindStringSubmatchIndex(text); at != nil {
			return text[:at[2]] + idPlaceholder + text[at[3]:]
		}
	}
	if serializedObject.MatchString(text) {
		return opaqueWrapper
	}
	return ""
}

// padding returns the name of the wrapper that describes the blanks or NULs around an ID, or "".
func padding(text string) string {
	if id := strings.TrimRight(text, "\x00"); id != text && id != "" {
		return fmt.Sprint("nulpad:", len(text))
	}

	id := strings.Trim(text, blanks)
	if id == "" || id == text {
		return ""
	}

	before, after, _ := strings.Cut(text, id)
	isFill := func(text string) bool { return len(text) > 1 && strings.Trim(text, " ") == "" }
	switch {
	case before == "" && isFill(after):
		return fmt.Sprint("rpad:", utf8.RuneCountInString(text))
	case after == "" && isFill(before):
		return fmt.Sprint("lpad:", utf8.RuneCountInString(text))
	}
	return escapeTemplate(before + idPlaceholder + after)
}

// findWrapper returns the value of --id-wrapper that removes everything around the ID in text, and that ID.
// Both are empty if text has no wrapper, or if no value removes it.
func findWrapper(text string) (name, id string) {
	id = text
	for layer := outerWrapper(id); layer != ""; layer = outerWrapper(id) {
		w, ok := parseWrapper(layer)
		if !ok {
			return "", ""
		}

		inner, ok := w.unwrap(id)
		if !ok {
			return "", ""
		}

		at := strings.LastIndex(text, inner)
		switch {
		case id == text:
			name = layer
		case at < 0 || strings.ContainsRune(text, 0):
			return "", ""
		default: // Several layers form one template.
			name = escapeTemplate(text[:at] + idPlaceholder + text[at+len(inner):])
		}
		id = inner
	}

	if name == "" {
		return "", ""
	}
	return name, id
}
