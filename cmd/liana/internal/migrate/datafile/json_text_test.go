package datafile

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestCheckJSONTextRejectsWhatPackageJSONReplaces(t *testing.T) {
	pieces := []string{"", "é", "\xe9", `\\`, `\"`, `ud83d`, `\ud83d`, `\uDE00`, `\u0041`}
	for _, a := range pieces {
		for _, b := range pieces {
			for _, c := range pieces {
				text := []byte(`"` + a + b + c + `"`)
				var decoded string
				if err := json.Unmarshal(text, &decoded); err != nil {
					t.Fatal(err)
				}
				if err := CheckJSONText(text); (err != nil) != strings.Contains(decoded, "\ufffd") {
					t.Errorf("%s decodes as %q, but the error is %v", text, decoded, err)
				}
				for end := range text {
					_ = CheckJSONText(text[:end:end]) // Truncated text must not cause a panic.
				}
			}
		}
	}
}
