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

// WrapperNames lists the values of --id-wrapper other than "none", for help and error messages.
const WrapperNames = `json, php, java-string, java-long, java-int, rpad:WIDTH, lpad:WIDTH, nulpad:WIDTH, ` +
	`or a template such as 'ObjectId({id})'`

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

// unescapeTemplate expands the escape sequences for characters that are hard to type.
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

// wrappedForms matches the text that serializers and exporters make of an ID. The forms are narrow, because a string
// ID such as Mercury_(planet) must not match.
var wrappedForms = regexp.MustCompile(`^(?s:` + strings.Join([]string{
	// The strings of JSON and Python, and a formula for a spreadsheet.
	`".*"|(?:[bu]?'|=").+['"]`,
	// A mark that makes a spreadsheet read a number as text.
	"['`]\\d+",
	// PHP's strings, numbers, arrays and objects.
	`s:\d+:".+";|[id]:-?\d+;|[aO]:\d+:.*\}`,
	// A JSON string that was escaped once more.
	`(?:\\"|&quot;).+(?:\\"|&quot;)`,
	// Go's formatting of a nullable number, or of a number as a string.
	`(?:\{|%!s\(u?int\d*=)-?\d+(?: true\}|\))`,
	// An object or a list of JSON or Python, or the default text of a Java array.
	`\{\s*["'].*:.*\}|(?:Set)?\[.*[,"'].*\]|\[[BC]@[[:xdigit:]]+`,
	// The text forms of MongoDB's, Python's, Scala's and Swift's types.
	`(?:ObjectI[dD]|Number(?:Long|Int)|Long|Int64|UUID|Decimal|np\.\w+|bytearray|Some|Optional)\([^,]+\)`,
	// A container with one element, or a hash tag of Redis Cluster.
	`(?:(?:Optional|Set)\[|[\[({])(?:\d+L?|[bu]?["'][^,]+["']),?[\])}]`,
	// A GUID.
	`\{[[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){4}[[:xdigit:]]+\}`,
}, "|") + `)$`)

// looksWrapped reports whether text appears to have a wrapper, whatever the other IDs are. See also isTypedNumber.
func looksWrapped(text string) bool {
	isAlphanumeric := func(c byte) bool { return c-'0' < 10 || (c|0x20)-'a' < 26 }
	if len(text) < 2 {
		return false
	}
	if isAlphanumeric(text[0]) && isAlphanumeric(text[len(text)-1]) { // Most IDs need no further test.
		return false
	}

	id := strings.Trim(strings.TrimRight(text, "\x00"), blanks)
	isPadded := id != text && id != ""
	return isPadded || strings.HasPrefix(text, javaMagic) || wrappedForms.MatchString(text)
}
