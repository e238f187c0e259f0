package counter

import "testing"

// Each field of a row is marked separately, and a new epoch resets the marks.
func TestGetAndMarkReportsFirstOncePerEpoch(t *testing.T) {
	r := newHarness(t, testConfig())
	for field := range uint16(3) {
		if _, err := add(r.State, Edit{Ref: ref(1, field), Value: int64(field) + 5}, 1); err != nil {
			t.Fatal(err)
		}
	}
	for epoch := uint64(1); epoch < 4; epoch++ {
		for call := range 2 {
			for field := range uint16(3) {
				c, first, err := r.GetAndMark(ref(1, field), 1, epoch)
				if err != nil || first != (call == 0) || c.Value != int64(field)+5 {
					t.Errorf("epoch %d, field %d, call %d: GetAndMark = %+v, %v, %v", epoch, field, call, c, first, err)
				}
			}
		}
	}
}
