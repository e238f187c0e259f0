package shellword

import (
	"os/exec"
	"strconv"
	"strings"
	"testing"
)

func TestShellReadsQuotedText(t *testing.T) {
	for _, text := range []string{
		"user:42", "", "a b", "x;echo${IFS}ran", "$(echo ran)", "`echo ran`", "it's", `a\b`, "*", "~", "#", "赞",
		"a\nb", "\x1b[2J1", "\u202e';echo ran;'", "\xff\\",
	} {
		word := Quote(text)
		if strings.ContainsFunc(word, func(r rune) bool { return !strconv.IsPrint(r) }) {
			t.Errorf("Quote(%q) = %q, which is not printable", text, word)
		}

		got, err := exec.Command("bash", "-c", "printf '[%s]' "+word).Output()
		if err != nil || string(got) != "["+text+"]" {
			t.Errorf("the shell reads %s as %q with the error %v, want %q", word, got, err, text)
		}
	}
}

func TestPlainWordNeedsNoQuotes(t *testing.T) {
	for _, text := range []string{"user:42", "db1:7400,db2:7400", "./dir/file.csv"} {
		if got := Quote(text); got != text {
			t.Errorf("Quote(%q) = %s", text, got)
		}
	}
}
