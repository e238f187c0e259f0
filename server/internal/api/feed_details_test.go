package api

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestAppendEdgeDetails(t *testing.T) {
	properties := map[string]string{"empty": "", "long": strings.Repeat("é", 200)}
	for _, want := range []*pb.EdgeDetails{
		{},
		{Labels: []string{"a", "🔥"}},
		{Properties: properties},
		{Properties: properties, Labels: []string{"a"}, ExpireAt: 4e15},
	} {
		attributes := graph.Attributes{Properties: want.Properties, Labels: want.Labels, ExpireAt: want.ExpireAt}
		props, err := attributes.Encode()
		if err != nil {
			t.Fatal(err)
		}
		encoded, err := appendEdgeDetails(nil, props)
		if err != nil {
			t.Fatal(err)
		}

		got := new(pb.EdgeDetails)
		if err := proto.Unmarshal(encoded, got); err != nil || !proto.Equal(got, want) {
			t.Errorf("decoded %v and %v, want %v", got, err, want)
		}
	}
}
