package graph

import (
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/edgelist"
)

// FuzzTopLabels checks that whatever TopLabels accepts has the same meaning after it has been encoded again.
func FuzzTopLabels(f *testing.F) {
	top := []edgelist.LabelCount{{Label: strings.Repeat("a", MaxLabelBytes), Count: 1 << 40}, {Label: "b", Count: 1}}
	valid := new(LookupResult).SetTopLabels(nil, top, 300)
	for n := range len(valid) + 1 {
		f.Add(valid[:n])
	}
	f.Add(append(slices.Clone(valid), 0))

	decode := func(r *LookupResult) (top []edgelist.LabelCount, other uint64, err error) {
		other, err = r.TopLabels(func(label []byte, count uint64) {
			top = append(top, edgelist.LabelCount{Label: string(label), Count: count})
		})
		return top, other, err
	}

	f.Fuzz(func(t *testing.T, props []byte) {
		r := &LookupResult{Props: props}
		top, other, err := decode(r)
		if isPrefix := len(props) <= len(valid) && slices.Equal(props, valid[:len(props)]); isPrefix {
			if isWhole := len(props) == len(valid); isWhole != (err == nil) {
				t.Fatalf("decoding %d of %d bytes returned %v", len(props), len(valid), err)
			}
		}
		if err != nil {
			return
		}

		r.SetTopLabels(nil, top, other)
		if again, otherAgain, err := decode(r); err != nil || !slices.Equal(again, top) || otherAgain != other {
			t.Fatalf("%v and %d became %v and %d, with the error %v", top, other, again, otherAgain, err)
		}
	})
}
