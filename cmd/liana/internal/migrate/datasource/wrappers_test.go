package datasource

import (
	"encoding/base64"
	"slices"
	"testing"
)

// These are the results of Java's ObjectOutputStream for 7L, -7 and "7".
const (
	javaLongSample = "rO0ABXNyAA5qYXZhLmxhbmcuTG9uZzuL5JDMjyPfAgABSgAFdmFsdWV4cgAQ" +
		"amF2YS5sYW5nLk51bWJlcoaslR0LlOCLAgAAeHAAAAAAAAAABw=="
	javaIntSample = "rO0ABXNyABFqYXZhLmxhbmcuSW50ZWdlchLioKT3gYc4AgABSQAFdmFsdWV4" +
		"cgAQamF2YS5sYW5nLk51bWJlcoaslR0LlOCLAgAAeHD////5"
	javaStringSample = "rO0ABXQAATc="
)

// A wrapped ID is rejected until its wrapper is named. A lookup of the ID must then find the text again.
func TestWrappersRoundTrip(t *testing.T) {
	decode := func(text string) string {
		data, err := base64.StdEncoding.DecodeString(text)
		if err != nil {
			t.Fatal(err)
		}
		return string(data)
	}
	const guid = "3f2b8c1e-0000-4000-8000-00000000a001"

	for _, c := range []struct{ text, name, id string }{
		{`"7"`, "json", "7"},
		{`"a\"b\\"`, "json", `a"b\`},
		{`"\"7\""`, `"\"{id}\""`, "7"},
		{`"7"  `, `"{id}"  `, "7"},
		{`["java.lang.Long",7]`, `["java.lang.Long",{id}]`, "7"},
		{decode(javaLongSample), "java-long", "7"},
		{decode(javaIntSample), "java-int", "-7"},
		{decode(javaStringSample), "java-string", "7"},
		{`s:2:"é";`, "php", "é"},
		{`i:7;`, "i:{id};", "7"},
		{`b'7'`, "b'{id}'", "7"},
		{`7L`, "{id}L", "7"},
		{`-7L`, "{id}L", "-7"},
		{`7D`, "{id}D", "7"},
		{`7.0F`, "{id}.0F", "7"},
		{`7S`, "{id}S", "7"},
		{`7B`, "{id}B", "7"},
		{`(7L,)`, "({id}L,)", "7"},
		{`Set[7L]`, "Set[{id}L]", "7"},
		{`{"@type":"java.lang.Long","val":7L}`, `{"@type":"java.lang.Long","val":{id}L}`, "7"},
		{`np.int64(7)`, "np.int64({id})", "7"},
		{`Decimal('7')`, "Decimal('{id}')", "7"},
		{`\"7\"`, `\"{id}\"`, "7"},
		{`%!s(int64=7)`, "%!s(int64={id})", "7"},
		{`{7 true}`, "{{id} true}", "7"},
		{`(7,)`, "({id},)", "7"},
		{`="007"`, `="{id}"`, "007"},
		{`'7`, "'{id}", "7"},
		{`ObjectId("64b0")`, `ObjectId("{id}")`, "64b0"},
		{`{"$oid": "64b0"}`, `{"$oid": "{id}"}`, "64b0"},
		{"{" + guid + "}", "{{id}}", guid},
		{"é7   ", "rpad:5", "é7"},
		{"   7", "lpad:4", "7"},
		{"7 ", "{id} ", "7"},
		{"7\t", `{id}\t`, "7"},
		{"\ufeff7", `\ufeff{id}`, "7"},
		{"é\x00\x00", "nulpad:4", "é"},
	} {
		if _, err := newIDFormat(t).parse(c.text, "user", true); !IsWrappedID(err) {
			t.Errorf("%q is accepted without a flag: %v", c.text, err)
		}

		format := newIDFormat(t, c.name)
		id, err := format.parse(c.text, "user", true)
		if id != c.id || err != nil || !slices.Contains(format.encodings(id), c.text) {
			t.Errorf("%q: got %q, %v and the encodings %q, want %q", c.text, id, err, format.encodings(id), c.id)
		}
	}
}

func newIDFormat(t *testing.T, wrappers ...string) idFormat {
	t.Helper()
	format, err := parseIDFormat(wrappers, asFlags)
	if err != nil {
		t.Fatal(err)
	}
	return format
}

func TestUnwrapKeepsOrRejectsOtherIDs(t *testing.T) {
	format := newIDFormat(t, "json", "rpad:4")
	for _, id := range []string{
		"7", "-7", "Mercury_(planet)", "Up_(2009)", "O'Neil", "a b", "小红", "aGk=", " ", "[deleted]", "7A7L",
		"64000000000000000000001F",
	} {
		if got, err := format.parse(id, "user", true); got != id || err != nil {
			t.Errorf("%q: got %q, %v", id, got, err)
		}
	}

	// A lookup could not find these texts.
	for _, text := range []string{
		`"\u00e9"`, `"a"b"`, "7  ", `"\"7\""`, `""`, javaMagic + "sr\x00", `{"@type":"shop.User","id":7,"name":"a"}`,
		`{'id': 7}`, `[7,8]`, `a:1:{i:0;i:7;}`, "[B@1b6d3586",
	} {
		if got, err := format.parse(text, "user", true); !IsWrappedID(err) {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
}
