package api

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func (s *adminService) SetCutover(ctx context.Context, req *pb.SetCutoverRequest) (*pb.SetCutoverResponse, error) {
	if req.GetAttempt() == 0 && req.GetStep() != pb.CutoverStep_CUTOVER_REVERT {
		return nil, graph.Invalidf("attempt", "a random number other than 0", "is missing")
	}

	// Another node may have handled the previous step.
	if err := s.schemas.SyncSchema(ctx); err != nil {
		return nil, err
	}

	var applied *graph.Schema
	err := s.cluster.EditSchema(ctx, func(current *graph.Schema) (_ *graph.Schema, err error) {
		applied, err = schemaCodec{Schema: current}.afterCutoverStep(req, s.now().UnixMicro())
		return applied, err
	})
	if err != nil {
		return nil, err
	}

	if err := s.schemas.AwaitSchema(ctx, applied.Revision()); err != nil {
		return nil, err
	}
	if s.schema().Restores != applied.Restores {
		return nil, graph.ErrSchemaChanged
	}
	return new(pb.SetCutoverResponse), nil
}

// afterCutoverStep returns the schema that results from req.
func (sc schemaCodec) afterCutoverStep(req *pb.SetCutoverRequest, now int64) (*graph.Schema, error) {
	variants, err := sc.decodeCutoverVariants(req)
	if err != nil {
		return nil, err
	}

	changes := map[graph.EdgeType]graph.Cutover{}
	for _, def := range variants {
		c, _ := sc.Cutover(def.ID)
		isOwn := c.Attempt == req.GetAttempt()
		switch req.GetStep() {
		case pb.CutoverStep_CUTOVER_BEGIN:
			if c.Complete {
				return nil, sc.CheckMigration(def.ID)
			}
			if !isOwn {
				c = graph.Cutover{Attempt: req.GetAttempt(), Time: now}
			}
		case pb.CutoverStep_CUTOVER_COMPLETE:
			if !isOwn {
				return nil, fmt.Errorf("%w: another command has replaced or reverted this cutover of %s; "+
					"see `liana cutover status`", graph.ErrCutOver, def.Name)
			}
			c.Complete = true
		case pb.CutoverStep_CUTOVER_ABORT:
			if isOwn && !c.Complete {
				c = graph.Cutover{}
			}
		case pb.CutoverStep_CUTOVER_REVERT:
			c = graph.Cutover{}
		default:
			return nil, graph.Invalidf("step", "CUTOVER_BEGIN, CUTOVER_COMPLETE, CUTOVER_ABORT or CUTOVER_REVERT",
				"is %v", req.GetStep())
		}
		changes[def.ID] = c
	}

	return sc.WithCutovers(changes), nil
}

func (sc schemaCodec) decodeCutoverVariants(req *pb.SetCutoverRequest) (variants []*graph.EdgeTypeDef, _ error) {
	def, err := sc.decodeEdgeType("type", req.GetType())
	if err != nil {
		return nil, err
	}
	if len(req.GetDstTypes()) == 0 {
		return def.Variants(), nil
	}
	for i, name := range req.GetDstTypes() {
		variant, err := sc.decodeVariant(elementPath("dst_types", i), def, name)
		if err != nil {
			return nil, err
		}
		variants = append(variants, variant)
	}
	return variants, nil
}

func encodeCutovers(schema *graph.Schema) (all []*pb.Cutover) {
	for _, def := range schema.EdgeTypes() {
		if c, ok := schema.Cutover(def.ID); ok {
			all = append(all, &pb.Cutover{
				Type:     def.Name,
				DstType:  schema.VertexTypeName(def.To),
				Time:     c.Time,
				Complete: c.Complete,
			})
		}
	}
	return all
}

// checkMigration returns an error if the type of a mutation refuses migration writes.
func (sc schemaCodec) checkMigration(ms []graph.Mutation) error {
	for i := range ms {
		if err := sc.CheckMigration(ms[i].Type); err != nil {
			return err
		}
	}
	return nil
}
