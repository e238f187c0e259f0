package api

import (
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// edgeValues is a *pb.Edge or a *pb.Mutation.
type edgeValues interface {
	GetTime() int64
	GetProperties() map[string]string
	GetLabels() []string
	GetExpireAt() int64
}

// populatedFields returns the fields of an edge that are neither zero nor empty.
func populatedFields(edge edgeValues) (fields []pb.EdgeField) {
	if edge.GetTime() != 0 {
		fields = append(fields, pb.EdgeField_TIME)
	}
	if len(edge.GetProperties()) > 0 {
		fields = append(fields, pb.EdgeField_PROPERTIES)
	}
	if len(edge.GetLabels()) > 0 {
		fields = append(fields, pb.EdgeField_LABELS)
	}
	if edge.GetExpireAt() != 0 {
		fields = append(fields, pb.EdgeField_EXPIRE_AT)
	}
	return fields
}

// decodeAttributes returns the value for graph.Mutation.Props.
func decodeAttributes(m edgeValues) ([]byte, error) {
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

// encodeDetails returns the details of the edge that a lookup has found.
func encodeDetails(r *graph.LookupResult) (*pb.EdgeDetails, error) {
	a, err := graph.DecodeAttributes(r.Props)
	if err != nil {
		return nil, err
	}
	return &pb.EdgeDetails{Time: r.Time, Properties: a.Properties, Labels: a.Labels, ExpireAt: a.ExpireAt}, nil
}
