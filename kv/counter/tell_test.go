package counter

import "testing"

// Tell names a counter once under a number, whatever else of its row is told, and again under
// the next.
func TestEachCounterIsToldOnceUnderANumber(t *testing.T) {
	r := newRig(t, testConfig())
	for field := range uint16(3) {
		if _, err := r.Incr(Increment{Ref: ref(1, field), Delta: int64(field) + 5}, at(1)); err != nil {
			t.Fatal(err)
		}
	}
	for number := uint64(1); number < 4; number++ {
		for again := range 2 {
			for field := range uint16(3) {
				c, first, err := r.GetAndMark(ref(1, field), 1, number)
				if err != nil || first != (again == 0) || c.Value != int64(field)+5 {
					t.Errorf("number %d, field %d, time %d: %+v, first %v, %v", number, field, again, c, first, err)
				}
			}
		}
	}
}
