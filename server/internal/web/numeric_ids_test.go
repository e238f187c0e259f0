package web

import (
	"cmp"
	"testing"
)

func TestQuoteNumericIDs(t *testing.T) {
	for body, want := range map[string]string{ // An empty value means that the body is unchanged.
		`{"src": {"id": 18446744073709551613}, "time": 5}`:   `{"src": {"id": "18446744073709551613"}, "time": 5}`,
		`{"dstIds": [0, "a\"1", -2], "packed_src_ids": [3]}`: `{"dstIds": ["0", "a\"1", "-2"], "packed_src_ids": [3]}`,
		`{"properties": {"id": 1}, "src_id": 2}`:             `{"properties": {"id": 1}, "src_id": "2"}`,
		`{"key": "\"id\": 1"}`:                               "",
		`{"id": 1e21}`:                                       "",
		`{"id": 07}`:                                         "",
		`{"id": "\`:                                          "",
	} {
		if got := string(quoteNumericIDs([]byte(body))); got != cmp.Or(want, body) {
			t.Errorf("got %s, want %s", got, cmp.Or(want, body))
		}
	}
}
