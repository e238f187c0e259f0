package api

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// maxSourceName limits the server and the name of a source table, in bytes.
const maxSourceName = 1024

func (s *adminService) EditSource(ctx context.Context, req *pb.EditSourceRequest) (*pb.EditSourceResponse, error) {
	add, err := decodeSourceTables("add", req.GetAdd())
	if err != nil {
		return nil, err
	}
	remove, err := decodeSourceTables("remove", req.GetRemove())
	if err != nil {
		return nil, err
	}

	err = s.editSchema(ctx, func(current *graph.Schema) (*graph.Schema, error) {
		sc := schemaCodec{Schema: current}
		def, err := sc.decodeEdgeType("type", req.GetType())
		if err != nil {
			return nil, err
		}
		variant, err := sc.decodeVariant("dst_type", def, req.GetDstType())
		if err != nil {
			return nil, err
		}

		next, err := current.WithSourceTables(variant.ID, add, remove)
		if err != nil {
			return nil, err
		}
		if next != current && req.GetIfVersion() != current.Version {
			return nil, versionConflict(current.Version, req.GetIfVersion(), "read the schema again")
		}
		return next, nil
	})
	if err != nil {
		return nil, err
	}
	return new(pb.EditSourceResponse), nil
}

// versionConflict returns the error for an outdated if_version. Its metadata names the field, so that a client can
// tell it from other schema errors.
func versionConflict(current, want uint64, remedy string) error {
	err := fmt.Errorf("%w: if_version: the cluster has version %d, not %d; %s", graph.ErrSchema, current, want, remedy)
	return rpcerr.WithMetadata(err, "field", "if_version")
}

// editSchema changes the current schema, and waits until every shard has applied the result.
func (s *adminService) editSchema(ctx context.Context, edit func(*graph.Schema) (*graph.Schema, error)) error {
	// Another node may have handled the previous change.
	if err := s.schemas.SyncSchema(ctx); err != nil {
		return err
	}

	var applied *graph.Schema
	err := s.cluster.EditSchema(ctx, func(current *graph.Schema) (_ *graph.Schema, err error) {
		applied, err = edit(current)
		return applied, err
	})
	if err != nil {
		return err
	}

	if err := s.schemas.AwaitSchema(ctx, applied.Revision()); err != nil {
		return err
	}
	if s.schema().Restores != applied.Restores {
		return graph.ErrSchemaChanged
	}
	return nil
}

func decodeSourceTables(field string, list []*pb.SourceTable) (tables []graph.SourceTable, _ error) {
	for i, t := range list {
		for _, text := range []string{t.GetServer(), t.GetName()} {
			if text == "" || len(text) > maxSourceName {
				return nil, graph.Invalidf(elementPath(field, i), "a server and a name of 1 to 1024 bytes",
					"has a server or a name of %d bytes", len(text))
			}
		}
		tables = append(tables, graph.SourceTable{Server: t.GetServer(), Name: t.GetName()})
	}
	return tables, nil
}

func encodeSources(schema *graph.Schema) (all []*pb.Source) {
	for _, def := range schema.EdgeTypes() {
		var tables []*pb.SourceTable
		for _, t := range schema.SourceTables(def.ID) {
			tables = append(tables, &pb.SourceTable{Server: t.Server, Name: t.Name})
		}
		if len(tables) > 0 {
			all = append(all, &pb.Source{Type: def.Name, DstType: schema.VertexTypeName(def.To), Tables: tables})
		}
	}
	return all
}
