package api

import (
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// decodeAttributes returns the value for graph.Mutation.Props.
func decodeAttributes(m interface {
	GetProperties() map[string]string
	GetLabels() []string
	GetExpireAt() int64
},
) ([]byte, error) {
	return graph.Attributes{Properties: m.GetProperties(), Labels: m.GetLabels(), ExpireAt: m.GetExpireAt()}.Encode()
}

// setAttributes sets the properties, labels and expiry of e from their stored form.
func setAttributes(e *pb.Edge, props []byte) error {
	a, err := graph.DecodeAttributes(props)
	e.Properties = a.Properties
	e.Labels = a.Labels
	e.ExpireAt = a.ExpireAt
	return err
}
