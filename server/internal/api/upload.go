package api

import (
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/backend"
)

// Uploader runs restores and bulk loads. See store.Uploader for the meaning of its methods.
type Uploader interface {
	BeginLoad(ctx context.Context, def *graph.EdgeTypeDef, source uint64) ([]graph.UploadShard, error)
	Stage(ctx context.Context, id graph.UploadID, part graph.UploadPart) error
	Commit(ctx context.Context, id graph.UploadID, digest uint64) error
	Abort(ctx context.Context, id graph.UploadID) error
	Status(ctx context.Context, kind graph.UploadKind) ([]graph.UploadShard, error)
}

// partHeadroom is the space that a request needs beyond the target size of a part. A part can
// exceed its target by one page, and the request has other fields.
const partHeadroom = 32 << 10

// uploadService implements liana.tools.v1.Uploads.
type uploadService struct {
	toolsv1.UnimplementedUploadsServer
	schema          schemaFunc
	schemas         schemaSyncer
	ids             idCodec
	uploader        Uploader
	backup          backend.Backup
	cluster         backend.Cluster
	maxMessageBytes int
	now             func() time.Time // returns the cluster time
}

func (s *uploadService) BeginRestore(
	ctx context.Context, req *toolsv1.BeginRestoreRequest,
) (*toolsv1.BeginRestoreResponse, error) {
	keys, err := auth.ParseSet(req.GetKeys())
	if err != nil {
		return nil, graph.Invalidf("keys", "keys that RecordBackup has returned", "%v", err)
	}

	// The shards come first, because they refuse a cluster that is in use.
	shards, err := s.backup.BeginRestore(ctx, req)
	if err != nil {
		return nil, err
	}
	if err := s.restoreKeys(ctx, keys, req.GetSchema()); err != nil {
		return nil, err
	}

	var report string // An empty report clears that of an earlier attempt.
	if req.GetExpectBackups() {
		report = "nothing since the restore; start `liana backup run`, " +
			"or run `liana backup retire` if you no longer want backups"
	}
	if err := s.cluster.RecordArchive(ctx, 0, 0, report); err != nil {
		return nil, err
	}

	return &toolsv1.BeginRestoreResponse{
		Upload:    &toolsv1.UploadId{Kind: toolsv1.UploadKind_UPLOAD_RESTORE, Id: shards[0].ID},
		Shards:    s.encodeShards(shards),
		PartBytes: s.partBytes(),
	}, nil
}

// restoreKeys merges the API keys from a backup location into those with which the cluster was created.
func (s *uploadService) restoreKeys(ctx context.Context, saved auth.KeySet, encodedSchema []byte) error {
	schema, err := graph.DecodeSchema(encodedSchema)
	if err != nil {
		return err
	}

	return s.cluster.EditKeys(ctx, func(current auth.KeySet) (auth.KeySet, error) {
		next := current.Restore(saved, schema.EdgeNameByIdentity)
		if len(next.Keys) == 0 && len(current.Keys) > 0 {
			return next, fmt.Errorf("%w: the cluster requires API keys, but this backup would leave it none",
				graph.ErrRestore)
		}
		if _, err := next.Encode(); err != nil {
			return next, fmt.Errorf("%w: %v", graph.ErrRestore, err)
		}
		return next, nil
	})
}

// partBytes returns the largest target size of a part.
func (s *uploadService) partBytes() uint32 {
	return uint32(min(s.maxMessageBytes, graph.MaxUploadPartBytes) - partHeadroom)
}

func (s *uploadService) BeginLoad(
	ctx context.Context, req *toolsv1.BeginLoadRequest,
) (*toolsv1.BeginLoadResponse, error) {
	if req.GetFormat() != graph.LoadFormat {
		return nil, fmt.Errorf(
			"%w: the client writes format %d, but the server requires format %d; use a client of the same version",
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

	// The commit repeats this check, but a rejection then would waste the upload.
	var types []graph.EdgeType
	for _, variant := range def.Variants() {
		types = append(types, variant.ID)
	}
	if _, err := s.recomputedByLoad(ctx, sc.Schema, types); err != nil {
		return nil, err
	}

	shards, err := s.uploader.BeginLoad(ctx, def, req.GetSource())
	if err != nil {
		return nil, err
	}
	return &toolsv1.BeginLoadResponse{
		Upload:    &toolsv1.UploadId{Kind: toolsv1.UploadKind_UPLOAD_BULK_LOAD, Id: shards[0].ID},
		Shards:    s.encodeShards(shards),
		Schema:    sc.Encode(),
		StartTime: shards[0].Time,
		Now:       s.now().UnixMicro(),
		PartBytes: s.partBytes(),
	}, nil
}

func (s *uploadService) InternLoadIds(
	ctx context.Context, req *toolsv1.InternLoadIdsRequest,
) (*toolsv1.InternLoadIdsResponse, error) {
	if err := graph.ValidateBatchSize("ids", len(req.GetIds())); err != nil {
		return nil, err
	}
	res := new(toolsv1.InternLoadIdsResponse)
	_, err := s.ids.write(ctx, func(sc schemaCodec) error {
		t, err := sc.decodeVertexType("vertex_type", req.GetVertexType())
		if err == nil {
			res.Integers, err = sc.creating(true).decodeIDs("ids", t, req.GetIds(), nil)
		}
		return err
	}, nil)
	return res, err
}

func (s *uploadService) StageUpload(
	ctx context.Context, req *toolsv1.StageUploadRequest,
) (*toolsv1.StageUploadResponse, error) {
	id, err := decodeUploadID(req.GetUpload())
	if err != nil {
		return nil, err
	}
	return &toolsv1.StageUploadResponse{}, s.uploader.Stage(ctx, id, graph.UploadPart{
		Shard:  req.GetShard(),
		Index:  req.GetPart(),
		Last:   req.GetLast(),
		Digest: req.GetDigest(),
		Rows:   req.GetRows(),
	})
}

func (s *uploadService) CommitUpload(
	ctx context.Context, req *toolsv1.CommitUploadRequest,
) (*toolsv1.CommitUploadResponse, error) {
	id, err := decodeUploadID(req.GetUpload())
	if err != nil {
		return nil, err
	}
	if id.Kind == graph.UploadLoad {
		if err := s.markRecomputed(ctx, id); err != nil {
			return nil, err
		}
	}
	return &toolsv1.CommitUploadResponse{}, s.uploader.Commit(ctx, id, req.GetDigest())
}

func (s *uploadService) AbortUpload(
	ctx context.Context, req *toolsv1.AbortUploadRequest,
) (*toolsv1.AbortUploadResponse, error) {
	id, err := decodeUploadID(req.GetUpload())
	if err != nil {
		return nil, err
	}
	return &toolsv1.AbortUploadResponse{}, s.uploader.Abort(ctx, id)
}

func (s *uploadService) GetUpload(
	ctx context.Context, req *toolsv1.GetUploadRequest,
) (*toolsv1.GetUploadResponse, error) {
	kind, err := decodeUploadKind("kind", req.GetKind())
	if err != nil {
		return nil, err
	}
	shards, err := s.uploader.Status(ctx, kind)
	return &toolsv1.GetUploadResponse{Shards: s.encodeShards(shards)}, err
}

func decodeUploadKind(field string, kind toolsv1.UploadKind) (graph.UploadKind, error) {
	switch kind {
	case toolsv1.UploadKind_UPLOAD_RESTORE:
		return graph.UploadRestore, nil
	case toolsv1.UploadKind_UPLOAD_BULK_LOAD:
		return graph.UploadLoad, nil
	}
	return 0, graph.Invalidf(field, "UPLOAD_RESTORE or UPLOAD_BULK_LOAD", "got %v", kind)
}

func decodeUploadID(id *toolsv1.UploadId) (graph.UploadID, error) {
	if id.GetId() == 0 {
		return graph.UploadID{}, graph.Invalidf("upload.id", "an ID from BeginRestore or BeginLoad", "is missing")
	}
	kind, err := decodeUploadKind("upload.kind", id.GetKind())
	return graph.UploadID{Kind: kind, ID: id.GetId()}, err
}

func (s *uploadService) encodeShards(shards []graph.UploadShard) []*toolsv1.UploadShard {
	out := make([]*toolsv1.UploadShard, len(shards))
	for i, sh := range shards {
		out[i] = &toolsv1.UploadShard{
			Id:          sh.Shard,
			FirstSlot:   uint32(sh.First),
			LastSlot:    uint32(sh.Last),
			Upload:      sh.ID,
			Active:      sh.Active,
			Phase:       sh.Phase.String(),
			Parts:       sh.Parts,
			Digest:      sh.Digest,
			Backfilling: sh.Backfilling,
		}

		// The client waits until the derived counters of its load can be read.
		schema := s.schema()
		for _, d := range schema.DerivedCounters() {
			if d.DependsOn(sh.Types) && schema.IsIncomplete(d.Vertex, d.Metric) {
				out[i].Backfilling = true
			}
		}

		for _, t := range sh.Types {
			if def, ok := schema.EdgeTypeByID(t); ok {
				out[i].Type = def.Name
			}
		}
	}
	return out
}
