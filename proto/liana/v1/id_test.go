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
		"99999999999999999999", "184467440737095516140", "12345678", "9876543210123456", "1234567890123456789",
		"1234567:", "/2345678", "123?5678", "123456781234567\xff", "1234 678", "550e8400-e29b-41d4-a716-446655440000",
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
