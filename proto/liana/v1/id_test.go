package lianav1_test

import (
	"math"
	"strconv"
	"testing"

	. "github.com/lianadb/liana/proto/liana/v1"
)

func FuzzIntID(f *testing.F) {
	for _, id := range []string{
		"", "0", "7", "007", "+7", "-7", "7 ", "1_0", "/", ":", "x", "\u0667", "000000000000000000000007",
		"18446744073709551614", "18446744073709551615", "18446744073709551616", "18446744073709551620",
		"99999999999999999999", "184467440737095516140",
	} {
		f.Add(id)
	}

	f.Fuzz(func(t *testing.T, id string) {
		want, err := strconv.ParseUint(id, 10, 64)
		if err != nil {
			want = math.MaxUint64
		}
		if got := IntID(id); got != want {
			t.Errorf("IntID(%q) = %d, want %d", id, got, want)
		}
	})
}
