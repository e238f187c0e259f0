package cli

import (
	"encoding/json"
	"strings"
	"testing"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestEscapedJSONKeepsItsMeaning(t *testing.T) {
	const value = "赞\\\u009b\x7f\u202e\U000e0041\n"
	text := FormatProperties(map[string]string{"a": value})
	if want := `{"a":"赞\\\u009b\u007f\u202e\udb40\udc41\n"}`; text != want {
		t.Errorf("got %s, want %s", text, want)
	}

	var decoded map[string]string
	if err := json.Unmarshal([]byte(text), &decoded); err != nil || decoded["a"] != value {
		t.Errorf("got %q and the error %v, want %q", decoded, err, value)
	}
}

func TestEscapingWriterJoinsCharacters(t *testing.T) {
	var out strings.Builder
	w := &escapingWriter{w: &out}
	for _, b := range []byte("赞\u202e\x1b\n") {
		if _, err := w.Write([]byte{b}); err != nil {
			t.Fatal(err)
		}
	}
	if want := `赞\u202e\u001b` + "\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}

func TestShellVertexIsOneWord(t *testing.T) {
	got := ShellVertex(&lianav1.Vertex{Type: "user", Id: "x;touch${IFS}ran"})
	if want := "'user:x;touch${IFS}ran'"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
