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
	if len(req.GetTargets()) == 0 {
		return nil, graph.Invalidf("targets", "at least one edge type", "is empty")
	}

	err := s.editSchema(ctx, func(current *graph.Schema) (*graph.Schema, error) {
		return schemaCodec{Schema: current}.afterCutoverStep(req, s.now().UnixMicro())
	})
	if err != nil {
		return nil, err
	}
	return new(pb.SetCutoverResponse), nil
}

// afterCutoverStep returns the schema that results from req.
func (sc schemaCodec) afterCutoverStep(req *pb.SetCutoverRequest, now int64) (*graph.Schema, error) {
	changes := map[graph.EdgeType]graph.Cutover{}
	for i, target := range req.GetTargets() {
		path := elementPath("targets", i)
		variants, err := sc.decodeCutoverTarget(path, target)
		if err != nil {
			return nil, err
		}

		position := target.GetAuditPosition()
		isValid := position != "" && len(position) <= graph.MaxAuditPosition
		if req.GetStep() == pb.CutoverStep_CUTOVER_SWITCH && !isValid {
			return nil, graph.Invalidf(path+".audit_position", fmt.Sprintf("1 to %d bytes", graph.MaxAuditPosition),
				"has %d bytes", len(position))
		}

		for _, def := range variants {
			changes[def.ID], err = sc.nextCutover(def, req, position, now)
			if err != nil {
				return nil, err
			}
		}
	}

	return sc.WithCutovers(changes), nil
}

// nextCutover returns the cutover of one variant after the step of req. The zero value means none.
func (sc schemaCodec) nextCutover(
	def *graph.EdgeTypeDef, req *pb.SetCutoverRequest, auditPosition string, now int64,
) (graph.Cutover, error) {
	c, _ := sc.Cutover(def.ID)
	isOwn := c.Attempt == req.GetAttempt()

	switch step := req.GetStep(); step {
	case pb.CutoverStep_CUTOVER_BEGIN:
		if c.Switched() {
			return graph.Cutover{}, sc.CheckMigration(def.ID)
		}
		if isOwn {
			return c, nil
		}
		return graph.Cutover{Attempt: req.GetAttempt(), Time: now}, nil

	case pb.CutoverStep_CUTOVER_SWITCH, pb.CutoverStep_CUTOVER_COMPLETE:
		if !isOwn {
			return graph.Cutover{}, fmt.Errorf("%w: another command has replaced or reverted this cutover of %s; "+
				"see `liana cutover status`", graph.ErrCutOver, def.Name)
		}
		if step == pb.CutoverStep_CUTOVER_COMPLETE {
			c.AuditPosition = ""
			c.Complete = true
		} else if !c.Switched() {
			c.AuditPosition = auditPosition
		}
		return c, nil

	case pb.CutoverStep_CUTOVER_ABORT:
		if isOwn && !c.Switched() {
			return graph.Cutover{}, nil
		}
		return c, nil

	case pb.CutoverStep_CUTOVER_REVERT:
		return graph.Cutover{}, nil

	default:
		return graph.Cutover{}, graph.Invalidf("step",
			"CUTOVER_BEGIN, CUTOVER_SWITCH, CUTOVER_COMPLETE, CUTOVER_ABORT or CUTOVER_REVERT", "is %v", step)
	}
}

func (sc schemaCodec) decodeCutoverTarget(path string, target *pb.CutoverTarget) ([]*graph.EdgeTypeDef, error) {
	def, err := sc.decodeEdgeType(path+".type", target.GetType())
	if err != nil {
		return nil, err
	}
	if len(target.GetDstTypes()) == 0 {
		return def.Variants(), nil
	}

	var variants []*graph.EdgeTypeDef
	for i, name := range target.GetDstTypes() {
		variant, err := sc.decodeVariant(elementPath(path+".dst_types", i), def, name)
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
				Type:          def.Name,
				DstType:       schema.VertexTypeName(def.To),
				Time:          c.Time,
				Complete:      c.Complete,
				Attempt:       c.Attempt,
				AuditPosition: c.AuditPosition,
			})
		}
	}
	return all
}

// checkMigration returns an error if the type of a mutation refuses migration writes. attempt is 0 unless a cutover
// makes the writes.
func (sc schemaCodec) checkMigration(ms []graph.Mutation, attempt uint64) error {
	check := sc.CheckMigration
	if attempt != 0 {
		check = func(t graph.EdgeType) error { return sc.CheckAttempt(t, attempt) }
	}

	for i := range ms {
		if err := check(ms[i].Type); err != nil {
			return err
		}
	}
	return nil
}
