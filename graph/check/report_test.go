package check

import (
	"testing"

	"github.com/lianadb/liana/graph"
)

func TestFindingsNameTheVariant(t *testing.T) {
	s := graph.DefaultSchema()
	like, _ := s.EdgeType("like")
	follow, _ := s.EdgeType("follow")
	toComment := like.Variants()[1]
	for _, c := range [][2]string{
		{listName(s, toComment.ForwardList(1)), "list of outgoing like edges of user:1 (to comment)"},
		{listName(s, toComment.InverseList(1)), "list of incoming like edges of comment:1"},
		{listName(s, follow.ForwardList(1)), "list of outgoing follow edges of user:1"},
		{
			describeTotals(s, like.ID, [4]int64{graph.In: 1}),
			"the stored total of incoming like edges (to note) is too low by 1",
		},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}
