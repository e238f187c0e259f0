package api

import (
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// Loader runs bulk loads. See store.Loader for the meaning of its methods.
type Loader interface {
	Begin(ctx context.Context, def *graph.EdgeTypeDef, source uint64) ([]graph.LoadShard, error)
	Ingest(ctx context.Context, id uint64, part graph.LoadPart) error
	Commit(ctx context.Context, id, digest uint64) error
	Abort(ctx context.Context, id uint64) error
	Status(ctx context.Context) ([]graph.LoadShard, error)
}

// loadPartHeadroom is the space that a request needs beyond the target size of a part. A part can
// exceed its target by one page, and the request has other fields.
const loadPartHeadroom = 32 << 10

// loadService implements liana.v1.BulkLoad.
type loadService struct {
	pb.UnimplementedBulkLoadServer
	schema          schemaFunc
	schemas         schemaSyncer
	ids             idCodec
	loader          Loader
	maxMessageBytes int
}

func (s *loadService) BeginLoad(ctx context.Context, req *pb.BeginLoadRequest) (*pb.BeginLoadResponse, error) {
	if req.GetFormat() != graph.LoadFormat {
		return nil, fmt.Errorf("%w: the client writes format %d, but the server requires format %d; use a client of the same version",
			graph.ErrLoadRejected, req.GetFormat(), graph.LoadFormat)
	}
	if err := s.schemas.SyncSchema(ctx); err != nil {
		return nil, err
	}
	sc := s.schema.codec()
	def, err := sc.decodeEdgeType("type", req.GetType())
	if err != nil {
		return nil, err
	}
	shards, err := s.loader.Begin(ctx, def, req.GetSource())
	if err != nil {
		return nil, err
	}
	return &pb.BeginLoadResponse{
		Load: shards[0].ID, Shards: s.encodeShards(shards), Schema: sc.Encode(), StartTime: shards[0].Time, Now: time.Now().UnixMicro(),
		PartBytes: uint32(min(s.maxMessageBytes, graph.MaxLoadPartBytes) - loadPartHeadroom),
	}, nil
}

func (s *loadService) InternLoadIds(ctx context.Context, req *pb.InternLoadIdsRequest) (*pb.InternLoadIdsResponse, error) {
	if err := graph.ValidateBatchSize("ids", len(req.GetIds())); err != nil {
		return nil, err
	}
	res := new(pb.InternLoadIdsResponse)
	_, err := s.ids.write(ctx, func(sc schemaCodec) error {
		t, err := sc.decodeVertexType("vertex_type", req.GetVertexType())
		if err == nil {
			res.Integers, err = sc.creating(true).decodeIDs("ids", t, req.GetIds(), nil)
		}
		return err
	}, nil)
	return res, err
}

func (s *loadService) IngestLoad(ctx context.Context, req *pb.IngestLoadRequest) (*pb.IngestLoadResponse, error) {
	part := graph.LoadPart{Shard: req.GetShard(), Index: req.GetPart(), Last: req.GetLast(), Digest: req.GetDigest(), Rows: req.GetRows()}
	return &pb.IngestLoadResponse{}, s.loader.Ingest(ctx, req.GetLoad(), part)
}

func (s *loadService) CommitLoad(ctx context.Context, req *pb.CommitLoadRequest) (*pb.CommitLoadResponse, error) {
	return &pb.CommitLoadResponse{}, s.loader.Commit(ctx, req.GetLoad(), req.GetDigest())
}

func (s *loadService) AbortLoad(ctx context.Context, req *pb.AbortLoadRequest) (*pb.AbortLoadResponse, error) {
	return &pb.AbortLoadResponse{}, s.loader.Abort(ctx, req.GetLoad())
}

func (s *loadService) GetLoad(ctx context.Context, _ *pb.GetLoadRequest) (*pb.GetLoadResponse, error) {
	shards, err := s.loader.Status(ctx)
	return &pb.GetLoadResponse{Shards: s.encodeShards(shards)}, err
}

func (s *loadService) encodeShards(shards []graph.LoadShard) []*pb.LoadShard {
	out := make([]*pb.LoadShard, len(shards))
	for i, sh := range shards {
		out[i] = &pb.LoadShard{
			Id: sh.Shard, FirstSlot: uint32(sh.First), LastSlot: uint32(sh.Last), Load: sh.ID, Active: sh.Active,
			Phase: sh.Phase.String(), Parts: sh.Parts, Digest: sh.Digest, Backfilling: sh.Backfilling,
		}
		for _, t := range sh.Types {
			if def, ok := s.schema().EdgeTypeByID(t); ok {
				out[i].Type = def.Name
			}
		}
	}
	return out
}
