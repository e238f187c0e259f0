package dedupe

import (
	"fmt"
	"strings"
	"testing"
)

func FuzzUUIDV7Time(f *testing.F) {
	f.Add(uuidAt(1_700_000_000 * sec))
	f.Fuzz(func(t *testing.T, id string) {
		if micros, ok := uuidV7Time(id); ok && uuidAt(micros)[:15] != strings.ToLower(id[:15]) {
			t.Fatalf("%q has time %d, which is %q", id, micros, uuidAt(micros))
		}
	})
}

func TestUUIDV7Time(t *testing.T) {
	const id = "018bcfe5-6800-7abc-8def-0123456789ab"
	if micros, ok := uuidV7Time(id); !ok || micros != 1_700_000_000*sec {
		t.Errorf("%s: %d %v", id, micros, ok)
	}
	if _, ok := uuidV7Time(strings.ToUpper(id)); !ok {
		t.Error("an uppercase UUID was not recognized")
	}
	for _, other := range []string{
		"", "a", id + "0", id[:35], strings.ReplaceAll(id, "-", ""),
		"018bcfe5-6800-4abc-8def-0123456789ab", // version 4
		"018bcfe5-6800-7abc-cdef-0123456789ab", // wrong variant
		"018bcfe5-6800-7abc-8def-0123456789ag",
		"018bcfe5-6800-7abc-8def-012345678-ab",
		"018bcfe5x6800-7abc-8def-0123456789ab",
	} {
		if _, ok := uuidV7Time(other); ok {
			t.Errorf("%q was accepted as a UUIDv7", other)
		}
	}
}

func uuidAt(micros int64) string {
	ms := uint64(micros / 1000)
	return fmt.Sprintf("%08x-%04x-7abc-8def-0123456789ab", ms>>16, ms&0xffff)
}
