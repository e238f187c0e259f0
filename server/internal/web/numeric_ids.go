package web

import (
	"bytes"
	"encoding/json"
	"strings"
)

// isIDField reports whether a JSON key names a request field that holds vertex IDs.
func isIDField(key string) bool {
	switch key {
	case "id", "ids", "src_id", "srcId", "dst_id", "dstId", "src_ids", "srcIds", "dst_ids", "dstIds":
		return true
	}
	return false
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

// quoteNumericIDs converts JSON numbers in vertex ID fields to strings, as the protobuf fields
// require. It copies the digits verbatim, so large IDs lose no precision. Syntax errors are left
// for the JSON decoder to report.
func quoteNumericIDs(body []byte) []byte {
	var out, lastString, key []byte
	copied, inProperties := 0, false // Property keys are chosen by the caller and are never IDs.
	for i := 0; i < len(body); i++ {
		start := i
		switch c := body[i]; {
		case c == '"':
			for i++; i < len(body) && body[i] != '"'; i++ {
				if body[i] == '\\' {
					i++
				}
			}
			lastString = body[start+1 : min(i, len(body))]
		case c == ':':
			key = lastString
		case c == '{' || c == '}':
			inProperties = c == '{' && string(key) == "properties"
			key = nil
		case c == '-' || isDigit(c):
			for i+1 < len(body) && strings.IndexByte("0123456789+-.eE", body[i+1]) >= 0 {
				i++
			}

			// Leave a number with a fraction or exponent unquoted, so that it is rejected. The client has
			// probably rounded the ID.
			number := body[start : i+1]
			if !inProperties && isIDField(string(key)) && !bytes.ContainsAny(number, ".eE") && json.Valid(number) {
				out = append(append(out, body[copied:start]...), '"')
				out = append(append(out, number...), '"')
				copied = i + 1
			}
		}
	}

	if out == nil {
		return body
	}
	return append(out, body[copied:]...)
}
