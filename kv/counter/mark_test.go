package counter

import "testing"

// Each field of a row is marked separately, and a new batch resets the marks.
func TestGetAndMarkReportsFirstOncePerEpoch(t *testing.T) {
	r := newHarness(t, testConfig())
	for field := range uint16(3) {
		if _, err := add(r.State, Edit{Ref: ref(1, field), Value: int64(field) + 5}, 1); err != nil {
			t.Fatal(err)
		}
	}
	for batch := uint64(1); batch < 4; batch++ {
		for call := range 2 {
			for field := range uint16(3) {
				c, first, err := r.GetAndMark(ref(1, field), 1, batch)
				if err != nil || first != (call == 0) || c.Value != int64(field)+5 {
					t.Errorf("epoch %d, field %d, call %d: GetAndMark = %+v, %v, %v", batch, field, call, c, first, err)
				}
			}
		}
	}
}
